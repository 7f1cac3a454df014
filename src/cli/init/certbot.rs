//! Keeps an existing certbot renewing on every node. The CA's challenge goes to the VIP, and so would miss a standby.

use std::path::Path;

use vipward_config::Config;
use vipward_core::{CHALLENGE_PORT, NodeId};

use super::files::{self, NewFile};

const DIRECTORY: &str = "/etc/letsencrypt";
const HOOKS: [(&str, &str); 2] = [
    ("renewal-hooks/pre/vipward", include_str!("../../../config/certbot-pre-hook")),
    ("renewal-hooks/post/vipward", include_str!("../../../config/certbot-post-hook")),
];
const HTTP_AUTHENTICATORS: [&str; 4] = ["nginx", "webroot", "standalone", "apache"];

/// How certbot renews one certificate.
#[derive(Debug, Eq, PartialEq)]
struct Renewal {
    uses_http: bool,
    /// Whether certbot itself listens on port 80, for which the load balancer has to stop.
    needs_port: bool,
}

impl Renewal {
    fn parse(text: &str) -> Self {
        let value = |key: &str| {
            let mut settings = text.lines().filter_map(|line| line.split_once('='));
            settings.find(|(name, _)| name.trim() == key).map(|(_, value)| value.trim())
        };
        let authenticator = value("authenticator").unwrap_or_default();
        let is_manual_http =
            authenticator == "manual" && !value("pref_challs").is_some_and(|it| it.contains("dns"));

        Self {
            uses_http: HTTP_AUTHENTICATORS.contains(&authenticator) || is_manual_http,
            needs_port: authenticator == "standalone"
                && value("http01_port").is_none_or(|port| port.parse() == Ok(CHALLENGE_PORT)),
        }
    }
}

/// What `init` does about certbot on this node.
#[derive(Default)]
pub(super) struct Certbot {
    pub(super) hooks: Vec<NewFile>,
    /// The next step for the operator.
    pub(super) step: Option<String>,
}

/// Finds the renewals that need the challenge to reach the node `me`.
pub(super) fn examine(config: &Config, me: NodeId) -> Certbot {
    let entries = Path::new(DIRECTORY).join("renewal").read_dir().into_iter().flatten().flatten();
    let paths = entries.map(|entry| entry.path());
    let renewals: Vec<_> = paths
        .filter(|path| path.extension().is_some_and(|extension| extension == "conf"))
        .filter_map(|path| vipward_sys::file::read_to_string(path).ok())
        .map(|text| Renewal::parse(&text))
        .filter(|renewal| renewal.uses_http)
        .collect();

    let mut groups = config.groups.iter().filter(|group| group.includes(me)).peekable();
    if renewals.is_empty() || groups.peek().is_none() {
        return Certbot::default();
    }

    let mut bridges = groups.filter_map(|group| group.seamless.as_ref());
    let step = if renewals.iter().any(|renewal| renewal.needs_port) {
        "certbot's `standalone` mode stops the load balancer to renew, which a standby cannot do while it serves the \
         challenge. Switch to `nginx` or `webroot`, or give certbot its own port (docs/certificates.md, Without the bridge)."
    } else if bridges.any(|bridge| bridge.ports.contains(&CHALLENGE_PORT)) {
        "certbot now has hooks that let every node renew. Once the cluster is running, test them on the standby with \
         `sudo certbot renew --dry-run`."
    } else {
        "Port 80 is not bridged, so certbot cannot renew on a standby. Forward its challenge as in docs/certificates.md, \
         Without the bridge."
    };

    // A hook that the operator has edited stays.
    let hooks = HOOKS.into_iter().map(|(path, text)| NewFile {
        mode: 0o755,
        ..NewFile::public(Path::new(DIRECTORY).join(path), text.to_owned())
    });
    Certbot {
        hooks: hooks.filter(|hook| !files::exists(&hook.path)).collect(),
        step: Some(step.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_http_challenge_needs_the_hooks() {
        for (parameters, uses_http, needs_port) in [
            ("authenticator = nginx\r\ninstaller = nginx", true, false),
            ("authenticator=webroot", true, false),
            ("authenticator = standalone\npre_hook = systemctl stop nginx", true, true),
            ("authenticator = standalone\nhttp01_port = 8402", true, false),
            ("authenticator = manual", true, false),
            ("authenticator = manual\npref_challs = dns-01,", false, false),
            (
                "# authenticator = nginx\nauthenticator = dns-route53\ninstaller = nginx",
                false,
                false,
            ),
        ] {
            let renewal = Renewal::parse(&format!("[renewalparams]\n{parameters}\n"));
            assert_eq!(renewal, Renewal { uses_http, needs_port }, "{parameters}");
        }
    }
}
