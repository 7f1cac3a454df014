//! The keywords of `virtual_server`, and what happens to those that vipward has no key for.

use crate::tree::{Keyword, Syntax};

/// Settings that a checker inherits from its real server, and a real server from its virtual server.
const TIMING: &[&str] =
    &["alpha", "connect_timeout", "delay_before_retry", "delay_loop", "retry", "warmup"];
/// Settings that a real server inherits from its virtual server.
const FORWARDING: &[&str] =
    &["inhibit_on_failure", "lvs_method", "smtp_alert", "snmp_name", "virtualhost"];
const CONNECTION: &[&str] =
    &["bind_if", "bind_port", "bindto", "connect_ip", "connect_port", "fwmark", "log_all_failures"];

const URL: &[Keyword] = &[(
    &[
        "digest",
        "path",
        "regex",
        "regex_max_offset",
        "regex_min_offset",
        "regex_no_match",
        "regex_options",
        "regex_stack",
        "status_code",
        "tls_compliant",
        "virtualhost",
    ],
    Syntax::Values,
)];

const HTTP_GET: &[Keyword] = &[
    (TIMING, Syntax::Values),
    (CONNECTION, Syntax::Values),
    (
        &[
            "enable_sni",
            "fast_recovery",
            "http_protocol",
            "nb_get_retry",
            "tls_compliant",
            "virtualhost",
        ],
        Syntax::Values,
    ),
    (&["url"], Syntax::Block(URL)),
];

const TCP_CHECK: &[Keyword] = &[(TIMING, Syntax::Values), (CONNECTION, Syntax::Values)];

const MISC_CHECK: &[Keyword] = &[
    (TIMING, Syntax::Values),
    (&["log_all_failures", "misc_dynamic", "misc_path", "misc_timeout", "user"], Syntax::Values),
];

const REAL_SERVER: &[Keyword] = &[
    (TIMING, Syntax::Values),
    (FORWARDING, Syntax::Values),
    (&["lthreshold", "notify_down", "notify_up", "uthreshold", "weight"], Syntax::Values),
    (&["HTTP_GET", "SSL_GET"], Syntax::Block(HTTP_GET)),
    (&["TCP_CHECK"], Syntax::Block(TCP_CHECK)),
    (&["MISC_CHECK"], Syntax::Block(MISC_CHECK)),
    (
        &["BFD_CHECK", "DNS_CHECK", "FILE_CHECK", "PING_CHECK", "SMTP_CHECK", "UDP_CHECK"],
        Syntax::Other,
    ),
];

pub(crate) const VIRTUAL_SERVER: &[Keyword] = &[
    (TIMING, Syntax::Values),
    (FORWARDING, Syntax::Values),
    (
        &[
            "flag-1",
            "flag-2",
            "flag-3",
            "ha_suspend",
            "hashed",
            "hysteresis",
            "ip_family",
            "lb_algo",
            "lb_kind",
            "lvs_sched",
            "mh-fallback",
            "mh-port",
            "omega",
            "ops",
            "persistence_engine",
            "persistence_granularity",
            "persistence_timeout",
            "protocol",
            "quorum",
            "quorum_down",
            "quorum_up",
            "sh-fallback",
            "sh-port",
            "sorry_server",
            "sorry_server_inhibit",
            "sorry_server_lvs_method",
            "weight",
        ],
        Syntax::Values,
    ),
    (&["real_server"], Syntax::Block(REAL_SERVER)),
];

/// The blocks that may occur several times in their parent.
pub(super) const REPEATABLE: &[&str] =
    &["real_server", "url", "HTTP_GET", "MISC_CHECK", "SSL_GET", "TCP_CHECK"];

/// The current name of a keyword that has two.
pub(super) fn canonical(keyword: &str) -> &str {
    match keyword {
        "lb_algo" => "lvs_sched",
        "lb_kind" => "lvs_method",
        "nb_get_retry" => "retry",
        other => other,
    }
}

/// The remedy for a directive that prevents the conversion of its virtual server.
pub(super) fn unsupported(words: &[String]) -> Option<&'static str> {
    let is_zero = words.get(1).is_some_and(|value| value == "0");
    Some(match words.first()?.as_str() {
        "BFD_CHECK" | "DNS_CHECK" | "FILE_CHECK" | "PING_CHECK" | "SMTP_CHECK" | "UDP_CHECK" => {
            "vipward has no such check; replace it with a MISC_CHECK that runs an equivalent program"
        }
        "misc_dynamic" => {
            "vipward has no dynamic weights; remove it if the program only exits with 0 or 1"
        }
        "digest" => {
            "vipward does not compare digests; replace it with status_code, or a regex of plain text"
        }
        "regex_max_offset" | "regex_min_offset" | "regex_no_match" | "regex_options" => {
            "vipward only searches the response for plain text; use a MISC_CHECK"
        }
        "bind_if" | "bind_port" | "bindto" | "fwmark" => {
            "vipward's checks cannot select their source or mark their packets; remove it, or use a MISC_CHECK"
        }
        "lthreshold" | "uthreshold" if !is_zero => {
            "vipward sets no connection thresholds; remove it"
        }
        "hysteresis" if !is_zero => "min_servers has no hysteresis; remove it",
        "persistence_engine" => "vipward sets no persistence engine; remove it",
        _ => return None,
    })
}

/// The explanation for a directive that is dropped, but does not change which servers get connections.
pub(super) fn dropped(keyword: &str) -> Option<&'static str> {
    Some(match keyword {
        "alpha" => "vipward always waits for a new server's first check",
        "warmup" => "vipward spreads the first checks over at most one second",
        "ha_suspend" => "every director checks the servers, so that a standby is ready",
        "http_protocol" => "vipward uses HTTP/1.1",
        "enable_sni" => "vipward always sends `host` as the TLS server name",
        "fast_recovery" => "vipward checks each URL independently",
        "hashed" | "log_all_failures" | "regex_stack" | "snmp_name" | "tls_compliant" => {
            "vipward has no such setting"
        }
        _ => return None,
    })
}

/// The remedy for a directive of `global_defs` that concerns LVS and is not converted.
pub(crate) fn global(keyword: &str) -> Option<&'static str> {
    Some(match keyword {
        "lvs_timeouts" => "set the timeouts at boot with `ipvsadm --set TCP TCPFIN UDP`",
        "lvs_flush" | "lvs_flush_on_stop" | "lvs_flush_onstop" => {
            "vipward never flushes the table. Remove it before you restart or stop keepalived, \
             which would otherwise delete vipward's services"
        }
        "lvs_notify_fifo" | "lvs_notify_fifo_script" => {
            "use on_server_up, on_server_down, on_service_up and on_service_down in [[lvs.services]]"
        }
        _ => return None,
    })
}
