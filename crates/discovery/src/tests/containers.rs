//! A container's files, under the host's paths.

use std::os::unix::fs::symlink;

use vipward_manifest::{
    ExternalInputs, Locator, Patterns, RawScanSettings, Scanner, Settings, Variables,
};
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

#[test]
fn only_the_permissions_within_a_mount_make_a_file_private() {
    let names = ["secret.conf", "unused", "closed/site.conf", ".env", "compose.yaml"]
        .map(|name| format!("home/edge/{name}"));
    let mut files = vec![
        ("home/edge/nginx.conf", "include secret.conf; include closed/*;"),
        ("home/templates/a.conf.template", ""),
    ];
    files.extend(names.iter().map(|name| (name.as_str(), "")));

    let tree = Tree::new(&files);
    for name in ["home", "home/edge/secret.conf", "home/edge/unused", "home/edge/closed"] {
        tree.set_mode(name, 0o700);
    }

    let home = tree.path("home").display().to_string();
    let table = format!(
        "3 2 0:9 / / rw - overlay a rw\n4 3 8:1 {home}/edge /etc/nginx ro - ext4 a rw\n\
         5 4 8:1 {home}/templates /etc/nginx/templates ro - ext4 a rw"
    );
    let mut reader = Reader::new(View(Some(Mounts::parse(&table, "1 0 8:1 / / rw - ext4 a rw"))));
    crate::nginx::directives::read("/".as_ref(), "/etc/nginx/nginx.conf".as_ref(), "", &mut reader);
    let files = reader.view.translate(reader.files);

    let discovered = files.recommendation(Proxy::Nginx).unwrap();
    assert!(discovered.compared.contains(&format!("{home}/templates/**/*template")));

    for chosen in [discovered, files.recommendation_for(Proxy::Nginx, &tree.path("home/edge"))] {
        assert_eq!(
            chosen.digest_only,
            ["closed/**", "secret.conf", "unused"].map(|name| format!("{home}/edge/{name}"))
        );

        let compared = Patterns::parse(&chosen.patterns()).unwrap();
        assert!(compared.excludes(&tree.path("home/edge/.env")));
        assert!(compared.excludes(&tree.path("home/edge/compose.yaml")));
    }
}
