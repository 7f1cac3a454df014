//! The core's modules are layered: a file may import only from its own module and from lower layers.

#![allow(clippy::expect_used)] // A panic is how a test fails.

use std::fs;
use std::path::Path;

/// The core's top-level modules, lowest layer first. Each may use those listed before it.
const MODULES: [&str; 7] =
    ["protocol", "site", "bridge", "cluster", "addresses", "election", "node"];

/// The module that each `crate::` path in `source` names. Comments are ignored.
fn used(source: &str) -> impl Iterator<Item = &str> {
    let code = source.lines().filter(|line| !line.trim_start().starts_with("//"));
    code.flat_map(|line| line.split("crate::").skip(1)).map(|rest| {
        let end = rest.find(|it: char| !it.is_alphanumeric() && it != '_').unwrap_or(rest.len());
        &rest[..end]
    })
}

fn wrong_imports(folder: &Path, module: usize, wrong: &mut Vec<String>) {
    for entry in fs::read_dir(folder).expect("a module is a folder") {
        let path = entry.expect("readable").path();
        if path.is_dir() {
            wrong_imports(&path, module, wrong);
            continue;
        }
        let text = fs::read_to_string(&path).expect("source is text");
        // Every module may use `mutation`, which exists only for mutation tests.
        let later =
            used(&text).filter(|name| !MODULES[..=module].contains(name) && *name != "mutation");
        wrong.extend(later.map(|name| format!("{} uses {name}", path.display())));
    }
}

#[test]
fn modules_use_only_lower_layers() {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let mut wrong = Vec::new();
    for (index, module) in MODULES.iter().enumerate() {
        wrong_imports(&source.join(module), index, &mut wrong);
    }
    assert!(wrong.is_empty(), "the modules are {MODULES:?}, in this order:\n{}", wrong.join("\n"));
}

#[test]
fn only_lib_and_mutation_files_are_outside_layered_modules() {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let outside = fs::read_dir(source).expect("readable").map(|entry| entry.expect("readable"));
    let outside = outside.map(|entry| entry.file_name().into_string().expect("a plain name"));
    let mut outside: Vec<String> =
        outside.filter(|name| !MODULES.contains(&name.as_str())).collect();
    outside.sort();
    assert_eq!(outside, ["lib.rs", "mutation.rs"]);
}
