//! Included files and scripts are searched only in the configuration's directory and below `--root`.
#![allow(clippy::unwrap_used)] // Helpers outside #[test].

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use vipward_import::{
    ConfReadError, DiskResolver, FileResolver as _, ImportError, ImportOptions, ImportOutput,
    NodeConf, NoteKind, import, read_conf,
};

/// A folder that is gone after the test.
struct Folder(PathBuf);

impl Folder {
    fn new(name: &str) -> Self {
        let path =
            std::env::temp_dir().join(format!("vipward-import-{}-{name}", std::process::id()));
        fs::create_dir_all(&path).unwrap();
        Self(path)
    }

    fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.0.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, text).unwrap();
        path
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

const INSTANCE: &str = "vrrp_instance a {\nvirtual_ipaddress {\n10.0.0.1\n}\n}\n";

fn made(file: &Path, root: Option<&Path>) -> Result<ImportOutput, ImportError> {
    let source = NodeConf { node: Some("lb-a".to_owned()), text: read_conf(file).unwrap() };
    import(
        &[source],
        &DiskResolver::new(root.map(Path::to_owned), [file]),
        &ImportOptions::default(),
    )
}

#[test]
fn included_files_are_found_beside_the_file_and_below_the_root() {
    let folder = Folder::new("beside");
    folder.write("conf.d/b.conf", "include ../more/c.conf\n");
    folder.write("conf.d/.hidden.conf", "{{ no }}\n");
    folder.write("more/c.conf", INSTANCE);

    for line in [
        "include conf.d/*.conf",
        "include /etc/keepalived/conf.d/*.conf",
        "include conf.d/{x,b}.conf",
    ] {
        let file = folder.write("keepalived.conf", &format!("{line}\n"));
        let toml = made(&file, None).unwrap().toml;
        assert!(toml.contains("10.0.0.1") && toml.contains("c.conf:1-5"), "{line}: {toml}");
    }

    let root = Folder::new("root");
    root.write("srv/vrrp.conf", INSTANCE);
    let file = folder.write("keepalived.conf", "include /srv/*.conf\n");
    assert!(made(&file, Some(&root.0)).unwrap().toml.contains("10.0.0.1"));
    let why = made(&file, None).unwrap_err().to_string();
    assert!(why.contains(":1: include \"/srv/*.conf\"") && why.contains("--root"), "{why}");
}

#[test]
fn each_node_reads_its_own_files_and_a_shared_one_is_reported() {
    let folder = Folder::new("nodes");
    let text =
        INSTANCE.replace("a {", "a {\ninclude /etc/keepalived/own.conf\ninclude /srv/x.conf");
    let files = [("a", 150), ("b", 100)].map(|(node, priority)| {
        folder.write(&format!("{node}/etc/keepalived/own.conf"), &format!("priority {priority}\n"));
        folder.write(&format!("{node}/srv/x.conf"), "virtual_router_id 1\n");
        (node, folder.write(&format!("{node}/etc/keepalived/keepalived.conf"), &text))
    });
    let sources = files.each_ref().map(|(node, file)| NodeConf {
        node: Some((*node).to_owned()),
        text: read_conf(file).unwrap(),
    });

    for (roots, is_shared) in [(vec!["a"], true), (vec!["a", "b"], false)] {
        let roots = roots.into_iter().map(|root| folder.0.join(root));
        let resolver = DiskResolver::new(roots, files.iter().map(|(_, file)| file.as_path()));
        let made = import(&sources, &resolver, &ImportOptions::default()).unwrap();
        assert!(made.toml.contains("{ a = 150, b = 100 }"), "{}", made.toml);
        let warnings = made.findings.iter().filter(|it| it.kind == NoteKind::Warning);
        let mut places = warnings.filter_map(|it| it.at.as_ref());
        assert_eq!(places.any(|at| at.file.ends_with("a/srv/x.conf")), is_shared);
    }
}

#[test]
fn nothing_outside_is_read() {
    let (folder, outside) = (Folder::new("inside"), Folder::new("outside"));
    let secret = outside.write("secret.conf", INSTANCE);
    symlink(&secret, folder.0.join("link.conf")).unwrap();
    let name = outside.0.file_name().unwrap().to_str().unwrap();
    for pattern in
        ["link.conf".to_owned(), format!("../{name}/secret.conf"), secret.display().to_string()]
    {
        let file = folder.write("keepalived.conf", &format!("include {pattern}\n"));
        assert!(made(&file, None).is_err(), "{pattern}");
        assert!(made(&file, Some(&folder.0)).is_err(), "{pattern}");
        let resolver = DiskResolver::new(Vec::new(), [file.as_path()]);
        assert_eq!(resolver.script(file.to_str().unwrap(), &pattern), None);
    }
    let file = folder.write("keepalived.conf", "include keepalived.conf\n");
    assert!(made(&file, None).unwrap_err().text.contains("include loop"));
}

#[test]
fn moved_addresses_are_read_from_a_hooks_script() {
    let folder = Folder::new("hook");
    let hook = "vrrp_instance a {\nnotify_master /etc/keepalived/up.sh\n}\n";
    let file = folder.write("etc/keepalived/keepalived.conf", hook);
    let findings = made(&file, None).unwrap().findings;
    let mut gaps = findings.iter().filter(|it| matches!(it.kind, NoteKind::Gap(_)));
    assert!(gaps.any(|it| it.text.contains("/etc/keepalived/up.sh")), "{findings:#?}");
    folder
        .write("etc/keepalived/up.sh", "aws ec2 associate-address --allocation-id eipalloc-0abc\n");
    for root in [None, Some(folder.0.as_path())] {
        let toml = made(&file, root).unwrap().toml;
        assert!(
            toml.contains("allocation_id = \"eipalloc-0abc\"") && !toml.contains("[hooks]"),
            "{toml}"
        );
    }
}

#[test]
fn unreadable_files_are_rejected_with_their_cause() {
    let folder = Folder::new("text");
    let why = |bytes: &[u8]| {
        fs::write(folder.0.join("x"), bytes).unwrap();
        read_conf(&folder.0.join("x")).unwrap_err()
    };
    assert!(matches!(why(&vec![b'#'; 2 << 20]), ConfReadError::TooLarge));
    assert!(matches!(read_conf(&folder.0), Err(ConfReadError::Directory)));
    assert!(matches!(read_conf(&folder.0.join("none")), Err(ConfReadError::Io(_))));
    fs::write(folder.0.join("x"), b"# caf\xe9\n").unwrap();
    assert!(read_conf(&folder.0.join("x")).is_ok());
}

#[test]
fn a_file_that_is_not_text_is_rejected_with_its_line() {
    let folder = Folder::new("not-text");
    let including = folder.write("keepalived.conf", &format!("{INSTANCE}\ninclude x.conf\n"));
    let file = folder.0.join("x.conf");

    for (bytes, line) in [(&b"\xff\xfev\0r\0"[..], 1), (b"\x7fELF\0", 1), (b"# cut\n\0\0\0", 2)] {
        fs::write(&file, bytes).unwrap();
        for main in [&file, &including] {
            let error = made(main, None).unwrap_err().to_string();
            let expected =
                format!("x.conf:{line}: unexpected NUL character; save the file as UTF-8");
            assert!(error.ends_with(&expected), "{error}");
        }
    }
}

#[test]
fn cr_only_line_ends_are_named_as_the_cause() {
    let folder = Folder::new("line-ends");
    let cr_only = INSTANCE.replace('\n', "\r");
    for text in [format!("# comment\r{cr_only}"), format!("{cr_only}\n"), cr_only] {
        let file = folder.write("cr.conf", &text);
        let including = folder.write("keepalived.conf", "\ninclude cr.conf\n");
        for file in [file, including] {
            let error = made(&file, None).unwrap_err();
            assert!(error.text.contains("CR-only"), "{error}");
            assert!(error.at.is_some_and(|at| at.file.ends_with("cr.conf") && at.line == 1));
        }
    }
    folder.write("crlf.conf", &INSTANCE.replace('\n', "\r\n"));
    assert!(made(&folder.write("keepalived.conf", "include crlf.conf\r\n"), None).is_ok());
}

#[test]
fn a_wildcard_needs_no_match_if_its_directory_was_copied() {
    let folder = Folder::new("empty");
    folder.write("conf.d/README", "");
    symlink("/absent", folder.0.join("conf.d/broken.link")).unwrap();

    for (pattern, is_accepted) in [
        ("/etc/keepalived/conf.d/*.conf", true),
        ("conf.d/*.conf", true),
        ("conf.d/absent.conf", false),
        ("conf.d/*.link", false),
        ("absent.d/*.conf", false),
        ("*.vrrp", false),
    ] {
        let file = folder.write("keepalived.conf", &format!("{INSTANCE}include {pattern}\n"));
        assert_eq!(made(&file, None).is_ok(), is_accepted, "{pattern}");
    }
}
