//! Files of keepalived 2.4 and later: the import converts them, marks what it does not know, and quotes no secret.
#![allow(clippy::unwrap_used)] // Helpers outside #[test].

use vipward_import::{
    ConfFile, ImportOptions, ImportOutput, ImportProvider, NodeConf, NoteKind, NullResolver, import,
};

/// Further lines for a node's file.
#[derive(Clone, Copy, Default)]
struct Additions<'a> {
    global: &'a str,
    /// Precedes the instance's priority and VIP, so that a misread block loses them.
    instance: &'a str,
    top: &'a str,
}

fn global(global: &str) -> Additions<'_> {
    Additions { global, ..Additions::default() }
}

fn instance(instance: &str) -> Additions<'_> {
    Additions { instance, ..Additions::default() }
}

fn top(top: &str) -> Additions<'_> {
    Additions { top, ..Additions::default() }
}

fn try_convert(additions: [Additions<'_>; 2]) -> Result<ImportOutput, String> {
    let nodes = [("lb-a", 11, additions[0]), ("lb-b", 10, additions[1])];
    let sources = nodes.map(|(node, host, Additions { global, instance, top })| {
        let text = format!(
            "global_defs {{\n{global}\n}}\nvrrp_instance web {{\ninterface eth0\n\
             virtual_router_id 7\nunicast_src_ip 10.0.1.{host}\n{instance}\npriority 1{host}\n\
             virtual_ipaddress {{\n10.0.1.50\n}}\n}}\n{top}\n"
        );
        NodeConf {
            node: Some(node.to_owned()),
            text: ConfFile { name: format!("{node}.conf"), text },
        }
    });

    let options = ImportOptions {
        witness: Some("10.0.1.12".parse().unwrap()),
        provider: Some(ImportProvider::Announced),
        ..ImportOptions::default()
    };
    import(&sources, &NullResolver, &options).map_err(|error| error.to_string())
}

/// Imports two nodes with the same additions.
#[track_caller]
fn convert(additions: Additions<'_>) -> ImportOutput {
    try_convert([additions; 2]).unwrap()
}

fn values(output: &ImportOutput) -> toml::Table {
    output.toml.parse().unwrap()
}

/// The notes about a line of lb-a's file.
fn notes_at(output: &ImportOutput, line: usize) -> Vec<(NoteKind, &str)> {
    let notes = output.findings.iter().filter(|note| {
        note.at.as_ref().is_some_and(|at| &*at.file == "lb-a.conf" && at.line == line)
    });
    notes.map(|note| (note.kind, note.text.as_str())).collect()
}

/// The first line of `Additions::instance`, if `Additions::global` has one line.
const INSTANCE_LINE: usize = 8;

#[test]
fn signed_adverts_are_replaced_by_the_cluster_key() {
    let output = convert(instance(
        "auth_hmac {\nkey 1 hex:00112233\nkey 2 file:${_ENV CREDENTIALS_DIRECTORY}/vrrp\n\
         active_key 2\nanti_replay time\ntime_window 5\nmode enforce\n}",
    ));
    let plain = convert(Additions::default());

    assert_eq!(values(&output), values(&plain));
    assert_eq!(output.findings.len(), plain.findings.len(), "{:#?}", output.findings);
    assert!(output.toml.contains("replaces auth_hmac"), "{}", output.toml);
}

#[test]
fn keywords_that_only_tune_keepalived_need_no_action() {
    let instances = [
        "no_virtual_ipaddress",
        "owner_ignore_adverts",
        "thread_timer_expired",
        "timer_expired_backup 120",
        "unicast_fault_no_peer",
        "v3_checksum_as_v2",
        "vmac_garp_intvl 100",
    ];
    let globals = [
        "bfd_rlimit_rttime 20000",
        "lvs_netlink_cmd_rcv_bufs_force on",
        "reload_check_config",
        "state_dump_file /run/state",
        "v3_checksum_as_v2",
        "vrrp_cpu_affinity 1",
        "vrrp_owner_ignore_adverts",
    ];

    let instances = instances.map(|line| (instance(line), INSTANCE_LINE));
    for (additions, line) in instances.into_iter().chain(globals.map(|line| (global(line), 2))) {
        let output = convert(additions);
        let notes = notes_at(&output, line);
        assert!(
            matches!(notes[..], [(NoteKind::Info, text)] if text.contains("is not converted")),
            "{notes:?}"
        );
    }
}

#[test]
fn a_startup_delay_is_a_warning() {
    for line in ["vrrp_delay_after_boot 15", "vrrp_startup_delay 5"] {
        let output = convert(global(line));
        assert!(matches!(notes_at(&output, 2)[..], [(NoteKind::Warning, _)]), "{}", output.toml);
    }
}

#[test]
fn the_global_down_timer_is_the_default_of_an_instance() {
    let inherited = convert(global("vrrp_down_timer_adverts 5"));
    assert_eq!(inherited.gaps, 0, "{}", inherited.toml);
    assert_eq!(values(&inherited), values(&convert(instance("down_timer_adverts 5"))));

    let own = instance("down_timer_adverts 7");
    let overridden = convert(Additions { global: "vrrp_down_timer_adverts 5", ..own });
    assert_eq!(values(&overridden), values(&convert(own)));
}

fn virtual_server(settings: &str, real_server: &str) -> String {
    format!(
        "virtual_server 10.0.1.50 80 {{\nprotocol TCP\nlvs_sched wrr\n{settings}\n\
         real_server 10.0.2.1 80 {{\n{real_server}\n}}\n}}"
    )
}

#[test]
fn the_weight_of_a_virtual_server_is_the_default_of_its_real_servers() {
    let inherited = convert(top(&virtual_server("weight 4", "")));
    assert_eq!(values(&inherited), values(&convert(top(&virtual_server("", "weight 4")))));

    // keepalived ignores this value, which would disable every server.
    let zero = convert(top(&virtual_server("weight 0", "")));
    assert!(zero.toml.contains("stays with keepalived"), "{}", zero.toml);
}

#[test]
fn an_unknown_block_is_a_gap_and_the_lines_after_it_are_converted() {
    let plain = values(&convert(Additions::default()));

    for block in ["future {\npriority 5\ninner {\na b\n}\n}", "track_scripts {\nup\n}"] {
        let output = convert(instance(block));
        assert_eq!(values(&output), plain);

        let notes = notes_at(&output, INSTANCE_LINE);
        assert!(
            matches!(notes[..], [(NoteKind::Gap(_), text)]
                if text.contains("misspelt") && !text.contains("remove")),
            "{notes:?}"
        );
    }

    let output = convert(global("future {\ninner {\na b\n}\nc d\n}\nvrrp_down_timer_adverts 5"));
    assert_eq!(values(&output), values(&convert(instance("down_timer_adverts 5"))));
    assert_eq!(output.gaps, 1, "{}", output.toml);
}

#[test]
fn a_virtual_server_with_an_unknown_checker_stays_with_keepalived() {
    let output = convert(top(&virtual_server("", "FUTURE_CHECK {\nservice a\n}")));
    assert!(!output.toml.contains("[[lvs.services]]"), "{}", output.toml);
    assert!(output.toml.contains("stays with keepalived"), "{}", output.toml);
}

#[test]
fn an_unknown_keyword_in_a_block_is_a_warning() {
    let output = convert(instance("future 1"));
    let notes = notes_at(&output, INSTANCE_LINE);
    assert!(
        matches!(notes[..], [(NoteKind::Warning, text)] if text.contains("newer")),
        "{notes:?}"
    );
}

#[test]
fn a_missing_brace_is_not_mistaken_for_an_unknown_block() {
    let error = try_convert([instance("auth_hmac {\nactive_key 1"); 2]).unwrap_err();
    assert!(error.contains("virtual_ipaddress") && error.contains("missing }"), "{error}");
}

#[test]
fn a_value_from_the_environment_is_a_gap() {
    for line in [
        "preempt_delay ${_ENV DELAY}",
        "advert_int ${_RANDOM 1 3}",
        "virtual_ipaddress_excluded { ${_ENV VIP}/24 }",
        "notify_master \"/bin/echo ${_ENV ZONE}\"",
    ] {
        let output = convert(instance(line));
        let notes = notes_at(&output, INSTANCE_LINE);
        let is_marked = |(kind, text): &(NoteKind, &str)| {
            matches!(kind, NoteKind::Gap(_)) && text.contains("when it starts")
        };
        assert!(notes.iter().any(is_marked), "{notes:?}");
        assert!(!notes.iter().any(|(_, text)| text.contains("keepalived ignores")), "{notes:?}");
    }

    let error = try_convert([top("include ${_ENV DIRECTORY}/*.conf"); 2]).unwrap_err();
    assert!(error.contains("when it starts"), "{error}");
}

#[test]
fn a_secret_may_look_like_a_placeholder() {
    for block in [
        "auth_hmac {\nkey 1 pass$word\n}",
        "auth_hmac { key 1 <password> }",
        "authentication {\nauth_pass a${_HASH}b${_BANG}\n}",
        "authentication {\nauth_pass ${_ENV PASSWORD}\n}",
    ] {
        assert_eq!(convert(instance(block)).gaps, 0, "{block}");
    }
}

#[test]
fn no_message_quotes_a_secret() {
    for block in [
        "auth_hmac {\nkey 1 SECRET\n}",
        "auth_hmac { key 1 SECRET active_key 1 }",
        "auth_hmac { active_key 1 key 1 SECRET }",
        "auth_hmac {\nkey 1\nSECRET\n}",
        "auth_hmac {\nkey 1 \"SECRET\n}",
        "auth_hmac {\nkey 1 a$SECRET\n}",
        "auth_hmac {\n~SEQ(ID,1,2) key ${ID} SECRET\n}",
        "auth_hmac key 1 SECRET\n}",
        "authentication { auth_type \"PASS\" auth_pass SECRET }",
        "auth_pass=SECRET",
        "future_authentication {\nSECRET\ntoken SECRET\n}",
    ] {
        let (one, other) = (block.replace("SECRET", "hunter1"), block.replace("SECRET", "hunter2"));
        let result = try_convert([instance(&one), instance(&other)]);
        assert!(!format!("{result:?}").contains("hunter"), "{block}: {result:#?}");
    }
}
