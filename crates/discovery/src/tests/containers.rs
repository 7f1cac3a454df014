//! A container's files, under the host's paths.

use std::os::unix::fs::symlink;

use vipward_manifest::{ExternalInputs, Locator, RawScanSettings, Scanner, Settings, Variables};
use vipward_sys::mounts::Mounts;

use super::Tree;
use crate::Proxy;
use crate::reader::Reader;
use crate::view::View;

#[test]
fn neither_discovery_nor_a_scan_follows_a_link_out_of_the_mounts() {
    let tree = Tree::new(&[
        (
            "edge/nginx.conf",
            "http { include /etc/nginx/enabled/*; include /usr/share/mime.types; }",
        ),
        ("edge/available/shop", "server { listen 80; }"),
        ("edge/enabled/.keep", ""),
        ("host/site", "server { listen 81; }"),
    ]);
    symlink("/etc/nginx/available/shop", tree.path("edge/enabled/shop")).unwrap();
    symlink(tree.path("host/site"), tree.path("edge/enabled/outside")).unwrap();
    symlink("../host", tree.path("edge/parent")).unwrap();

    let table = format!(
        "3 2 0:9 / / rw - overlay a rw\n4 3 8:1 {} /etc/nginx ro - ext4 a rw",
        tree.path("edge").display()
    );
    let mut reader = Reader::new(View(Some(Mounts::parse(&table, "1 0 8:1 / / rw - ext4 a rw"))));
    crate::nginx::directives::read("/".as_ref(), "/etc/nginx/nginx.conf".as_ref(), "", &mut reader);

    let files = reader.view.translate(reader.files);
    assert_eq!(reader.declared.len(), 1);
    assert_eq!(
        files.parsed,
        ["edge/nginx.conf", "edge/available/shop"].map(|name| tree.path(name)).into()
    );
    assert_eq!(files.unmounted, ["/etc/nginx/enabled/outside".into()].into());

    let settings = RawScanSettings {
        files: files.recommendation(Proxy::Nginx).unwrap().patterns(),
        ignore: Vec::new(),
        digest_only: Vec::new(),
        applied: Some(Locator::Container { mount: tree.path("edge") }),
        variables: Variables { node: "lb-a".to_owned(), links: Vec::new() },
    };
    let scan =
        || Scanner::new(Settings::parse(&settings).unwrap()).scan(&ExternalInputs::default());
    let before = scan();
    assert_eq!(before.problems().count(), 0);

    std::fs::write(tree.path("host/site"), "changed").unwrap();
    assert_eq!(scan().digest(), before.digest());
    std::fs::remove_file(tree.path("edge/enabled/shop")).unwrap();
    assert_ne!(scan().digest(), before.digest());
}
