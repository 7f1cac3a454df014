//! The classification of a load balancer's files.

use std::fs;
use std::os::unix::fs::symlink;

use super::Tree;

/// Resolving the links again for each file would take quadratic time.
#[test]
fn the_test_for_reloads_resolves_the_loaded_links_only_once() {
    let tree = Tree::new(&[("main", "include enabled;"), ("site", ""), ("unused", "")]);
    symlink("site", tree.path("enabled")).unwrap();

    let needs_reload = tree.read_nginx("main").files.needs_reload();
    fs::remove_file(tree.path("enabled")).unwrap();

    assert!(needs_reload(&tree.path("site")) && needs_reload(&tree.path("enabled")));
    assert!(!needs_reload(&tree.path("unused")));
}
