//! The files that `init` selects, and those that the daemon compares although they are not listed.

use super::{LAN, Node, on_node};
use crate::fixture::wait_until;

#[test]
fn the_daemon_compares_a_later_file_unless_the_operator_has_excluded_it() {
    on_node(|node| {
        node.start_nginx("server { listen 80; return 200; }");
        let (_, file) = node.init(LAN);

        // The status names a compared file only if it cannot be hashed.
        node.shell("mkdir ROOT/conf/ssl; cd ROOT/conf/ssl; truncate -s 17M users local");
        node.start_nginx(
            "server { listen 80; auth_basic_user_file ssl/users; location /a { auth_basic_user_file ssl/local; } }",
        );
        let file = file.replace("files = [", "files = ['!ROOT/conf/ssl/local',");
        node.configure(&file);

        let status = node.wait_for_status("ssl/users");
        node.assert_has(
            &status,
            &["the daemon on lb-a cannot read ROOT/conf/ssl/users, so it is unknown"],
        );

        let warnings = node.check(&file).stderr;
        assert_eq!(warnings.matches("does not compare").count(), 1, "{warnings}");
        node.assert_has(&warnings, &["uses ROOT/conf/ssl/local,"]);
    });
}

#[test]
fn init_names_the_limits_that_a_site_exceeds() {
    on_node(|node| {
        node.write("conf/large", &"# A comment.\n".repeat(1_400_000));
        let includes: String =
            (10..50).map(|number| format!("include ROOT/{number}/*.conf;")).collect();
        node.start_nginx(&format!("{includes} include large; server {{ listen 80; return 200; }}"));

        let (output, _) = node.init(LAN);
        node.assert_has(
            &output,
            &["too many directories, so ROOT/42/*.conf", "16 MiB", "\"!ROOT/conf/large\""],
        );
        assert!(!output.contains("read-files.conf"), "{output}");
    });
}

#[test]
fn init_excludes_a_link_to_a_directory_but_not_the_files_below_it() {
    on_node(|node| {
        node.write("releases/1/site.conf", "server { listen 81; return 200; }");
        node.shell("mkdir -p ROOT/conf; ln -s ROOT/releases/1 ROOT/conf/current");
        node.start_nginx("server { listen 80; return 200; } include ROOT/conf/current/*.conf;");
        let (_, file) = node.init(LAN);
        node.assert_has(&file, &["\"!ROOT/conf/current\""]);
        node.configure(&file);

        // Until the first scan has finished, the status has the digest of the settings alone.
        let config = vipward_config::load(node.expand("ROOT/vipward.toml").as_ref()).unwrap();
        let settings = config.digest.to_string();
        let digest = |node: &Node| {
            let _daemon = node.start_daemon();
            let mut digest = serde_json::Value::Null;
            wait_until("the first scan", || {
                let status = node.run("status --json --socket ROOT/socket").stdout;
                digest = serde_json::from_str::<serde_json::Value>(&status).unwrap_or_default()["digest"].clone();
                digest.is_string() && digest != settings
            });
            digest
        };
        let first = digest(node);

        node.shell(
            "cp -a ROOT/releases/1 ROOT/releases/2; ln -sfT ROOT/releases/2 ROOT/conf/current",
        );
        node.start_nginx("server { listen 80; return 200; } include ROOT/conf/current/*.conf;");
        assert_eq!(digest(node), first, "only the link's target has changed");

        node.write("releases/2/site.conf", "server { listen 82; return 200; }");
        node.start_nginx("server { listen 80; return 200; } include ROOT/conf/current/*.conf;");
        assert_ne!(digest(node), first, "a file below the link has changed");
    });
}
