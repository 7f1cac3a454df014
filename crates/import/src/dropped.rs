//! Reports the directives that are not converted. A directive is a gap unless it is listed here as harmless.

use std::collections::BTreeSet;

use crate::node::{Dropped, Node};
use crate::note::Note;
use crate::plan::{Gaps, LineRange};

const MAIL: &str = "to send mail, use the on_alarm hook in docs/notifications.md#mail";

/// Directives that only tune VRRP or the keepalived process.
const UNNEEDED: &str = "state virtual_router_id router_id lvs_id accept debug native_ipv6 \
    check_unicast_src skip_check_adv_addr old_unicast_checksum unicast_ttl mcast_dst_ip \
    higher_prio_send_advert lower_prio_no_advert kernel_rx_buf_size promote_secondaries \
    linkbeat_use_polling linkbeat_interfaces vmac_xmit_base init_fail use_pid_dir child_wait_time \
    include_check random_seed max_auto_priority min_auto_priority_delay dynamic_interfaces \
    process_names vrrp_skip_check_adv_addr vrrp_check_unicast_src vrrp_mcast_group4 \
    vrrp_mcast_group6 vrrp_gna_interval vrrp_higher_prio_send_advert vrrp_lower_prio_no_advert \
    vrrp_iptables vrrp_ipsets nftables nftables_priority nftables_counters nftables_ifindex \
    no_virtual_ipaddress unicast_fault_no_peer v3_checksum_as_v2 owner_ignore_adverts \
    vrrp_owner_ignore_adverts timer_expired_backup thread_timer_expired log_unknown_vrids \
    vrrp_rx_bufs_policy vrrp_rx_bufs_multiplier disable_local_igmp vmac_prefix vmac_addr_prefix \
    process_name use_symlink_paths startup_script_timeout shutdown_script_timeout \
    checker_log_all_failures rs_init_notifies dbus_service_name dbus_no_interface_name \
    reload_check_config reload_time_file reload_repeat reload_file config_save_dir \
    tmp_config_directory data_use_instance json_version state_dump_file stats_dump_file \
    json_dump_file state_file_location stats_file_location json_file_location iproute_usr_dir \
    iproute_etc_dir process_monitor_rcv_bufs process_monitor_rcv_bufs_force";

/// The prefixes of [`PROCESS_SETTINGS`], one for each of keepalived's processes.
const PROCESSES: [&str; 4] = ["vrrp_", "checker_", "lvs_", "bfd_"];
/// Directives that tune one process.
const PROCESS_SETTINGS: &str = "process_name priority rt_priority no_swap cpu_affinity \
    rlimit_rttime rlimit_rtime netlink_cmd_rcv_bufs netlink_cmd_rcv_bufs_force \
    netlink_monitor_rcv_bufs netlink_monitor_rcv_bufs_force";

enum Impact {
    /// Another part of the generated file mentions the directive.
    Elsewhere,
    Harmless(Option<&'static str>),
    /// Behaviour changes, but failover still works.
    Changed(&'static str),
    Missing(&'static str),
}

/// Adds gaps and warnings to `notes`, and returns the harmless directives in the order of the files.
pub(crate) fn dropped(
    nodes: &[Node],
    notes: &mut Vec<Note>,
    gaps: &mut Gaps,
) -> Vec<(String, LineRange, Option<&'static str>)> {
    // A directive that several nodes have is reported for the first.
    let mut reported: BTreeSet<&str> = BTreeSet::new();
    let mut harmless = Vec::new();
    for node in nodes {
        for Dropped { keyword, at, end } in &node.dropped {
            if reported.contains(keyword.as_str()) {
                continue;
            }
            let text = |why: &str| format!("{keyword} is not converted: {why}");
            match impact(keyword) {
                Impact::Elsewhere => {}
                Impact::Harmless(why) => harmless.push((keyword.clone(), (at.clone(), *end), why)),
                Impact::Changed(why) => notes.push(Note::warning(at, text(why))),
                Impact::Missing(why) => notes.push(Note::new(gaps.next(), Some(at), text(why))),
            }
        }
        reported.extend(node.dropped.iter().map(|it| it.keyword.as_str()));
    }

    harmless.sort_by(|a, b| a.1.cmp(&b.1));
    harmless
}

fn impact(keyword: &str) -> Impact {
    match keyword {
        "authentication" | "auth_hmac" => Impact::Elsewhere,
        "virtual_routes" | "virtual_rules" => {
            Impact::Missing("add the routes and rules with a command in [hooks]")
        }
        "use_vmac" | "use_vmac_addr" | "use_ipvlan" => Impact::Missing(
            "vipward adds VIPs directly to the interface, and uses the interface's MAC address",
        ),
        "track_file" | "vrrp_track_file" => {
            Impact::Missing("add a command check that reads the file")
        }
        "track_bfd" | "bfd_instance" => Impact::Missing(
            "vipward does not support BFD; it detects failed nodes with its own heartbeats",
        ),
        "static_ipaddress" | "static_routes" | "static_rules" => Impact::Missing(
            "move static addresses, routes and rules to the host's network configuration",
        ),
        "param_match" | "full_command" | "quorum_max" => Impact::Missing(
            "a process check matches only a name; use a command check with pgrep instead",
        ),
        "startup_script" | "shutdown_script" => {
            Impact::Missing("run it with ExecStartPre or ExecStopPost in vipward's systemd unit")
        }
        _ if keyword.contains("notify_fifo") => {
            Impact::Missing("vipward writes no FIFO; use [hooks], or read `vipward events --json`")
        }
        "vrrp_strict" | "strict_mode" | "no_accept" => {
            Impact::Changed("vipward does not block traffic to the master's VIPs")
        }
        "dont_track_primary" => {
            Impact::Changed("a node whose VIP interface fails cannot be master")
        }
        "vrrp_startup_delay" | "vrrp_delay_after_boot" => Impact::Changed(
            "vipward has no startup delay, but a node cannot become master without a quorum",
        ),
        "enable_traps" | "enable_dbus" => Impact::Changed("use vipward's metrics and events"),
        _ if keyword.contains("snmp") => Impact::Changed("use vipward's metrics and events"),
        "smtp_alert" | "smtp_alert_vrrp" | "smtp_alert_checker" => Impact::Changed(MAIL),
        _ if keyword.starts_with("smtp_") || keyword.contains("email") => {
            Impact::Harmless(Some(MAIL))
        }
        "script_user" | "user" | "enable_script_security" => {
            Impact::Harmless(Some("vipward runs commands as its own user, not as root"))
        }
        _ if keyword.contains("garp") => {
            Impact::Harmless(Some("vipward sends gratuitous ARP automatically"))
        }
        _ if is_unneeded(keyword) => Impact::Harmless(None),
        _ => Impact::Missing("vipward has no equivalent; confirm that you do not need it"),
    }
}

fn is_unneeded(keyword: &str) -> bool {
    let contains = |list: &str, word: &str| list.split_whitespace().any(|listed| listed == word);
    let setting = PROCESSES.iter().find_map(|process| keyword.strip_prefix(process));

    contains(UNNEEDED, keyword) || setting.is_some_and(|name| contains(PROCESS_SETTINGS, name))
}
