//! Keeps an existing certbot renewing on every node. The CA's challenge goes to the VIP, and so would miss a standby.

use std::path::Path;

use vipward_config::Config;
use vipward_core::{CHALLENGE_PORT, NodeId};

use super::files::{self, NewFile};
use crate::site::certbot::{Authenticator, DIRECTORY, Renewals};

const HOOKS: [(&str, &str); 2] = [
    ("renewal-hooks/pre/vipward", include_str!("../../../config/certbot-pre-hook")),
    ("renewal-hooks/post/vipward", include_str!("../../../config/certbot-post-hook")),
];

/// What `init` does about certbot on this node.
#[derive(Default)]
pub(super) struct Certbot {
    pub(super) hooks: Vec<NewFile>,
    /// The next step for the operator.
    pub(super) step: Option<String>,
}

/// Finds the renewals that need the challenge to reach the node `me`.
pub(super) fn examine(config: &Config, me: NodeId) -> Certbot {
    let mut renewals = Renewals::read(Path::new(DIRECTORY)).known;
    renewals.retain(|renewal| renewal.authenticator != Authenticator::NotHttp);

    let mut groups = config.groups.iter().filter(|group| group.includes(me)).peekable();
    if renewals.is_empty() || groups.peek().is_none() {
        return Certbot::default();
    }

    let mut bridges = groups.filter_map(|group| group.seamless.as_ref());
    let on_balancers_port = Authenticator::Standalone(CHALLENGE_PORT);
    let step = if renewals.iter().any(|renewal| renewal.authenticator == on_balancers_port) {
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
