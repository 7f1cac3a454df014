//! Warnings: gaps in the protection that change no level and notify no one. Their names are a stable interface.
//!
//! Unlike an alarm, a warning is neither an event nor a part of the heartbeat. `status`, `wait`, `check` and the metrics
//! all filter one list of them.

use strum::IntoEnumIterator as _;

use crate::protocol::types::NodeId;

/// One active warning.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Warning {
    /// The kind of problem.
    pub name: WarningName,
    /// The affected node; `None` for the reporting node, or for the whole cluster.
    pub node: Option<NodeId>,
    /// The problem and its fix.
    pub message: String,
}

/// The kind of a warning. Each has an entry in the runbook.
#[derive(
    Clone,
    Copy,
    Debug,
    Eq,
    Ord,
    PartialEq,
    PartialOrd,
    strum::EnumIter,
    strum::EnumString,
    strum::IntoStaticStr,
)]
#[strum(serialize_all = "kebab-case")]
pub enum WarningName {
    /// A load balancer is eligible now, but its next reboot would quarantine it.
    RebootQuarantine,
    /// `vipward.toml` has changed on disk without a reload.
    SettingsUnloaded,
    /// `[consistency]` does not refer to the running load balancer.
    ConsistencyIneffective,
    /// A pattern of `[consistency]` matches no file, or `applied` finds no process.
    ConsistencyUnmatched,
    /// A part of the load balancer's configuration is not compared.
    FilesUncompared,
    /// The daemon cannot read a discovered file outside `consistency.files`.
    FilesUnreadable,
    /// The load balancer writes to a compared file.
    FilesWritten,
    /// A reload cannot load a change into the load balancer's container.
    ReloadIneffective,
    /// A comparative check or a probe passes without reaching a backend.
    BackendUntested,
    /// The load balancer's limit for each client rejects a health check.
    CheckLimited,
    /// The address of one of HAProxy's listeners is unknown.
    ListenerUnresolved,
    /// A certificate of the load balancer has not been read.
    CertificateUnmonitored,
    /// The load balancers have certificates for different names, and no standby counts as worse for that.
    CertificatesDiffer,
    /// The bridge does not cover a TCP port of the load balancer.
    PortUnbridged,
    /// A different host answers for a layer 2 VIP.
    VipInUse,
    /// This host's addresses or routes would lose the replies to a VIP's clients.
    VipRouting,
    /// The preflight has skipped a test, or has found a harmful side effect of a move.
    CloudSetup,
    /// The preflight can neither prove nor disprove a permission that a failover requires.
    PermissionUnproven,
    /// The kernel cannot serve an LVS service as it is declared.
    LvsUnservable,
}

impl WarningName {
    /// Every kind.
    pub fn all() -> impl Iterator<Item = Self> {
        Self::iter()
    }

    /// The name used in the status, the metrics and the runbook.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        self.into()
    }

    /// A warning of this kind about the reporting node.
    pub fn with(self, message: impl Into<String>) -> Warning {
        Warning { name: self, node: None, message: message.into() }
    }

    /// A warning of this kind about `node`.
    pub(crate) fn about(self, node: NodeId, message: String) -> Warning {
        Warning { name: self, node: Some(node), message }
    }

    /// Whether a healthy cluster can have the warning permanently, so that the summary of `vipward status` omits it.
    #[must_use]
    pub fn is_minor(self) -> bool {
        matches!(self, Self::ConsistencyUnmatched | Self::PermissionUnproven)
    }

    /// Whether the warning limits what `vipward wait` can prove about a change, so that the command prints it.
    #[must_use]
    pub fn concerns_wait(self) -> bool {
        matches!(
            self,
            Self::FilesUnreadable
                | Self::BackendUntested
                | Self::CheckLimited
                | Self::CertificateUnmonitored
                | Self::CertificatesDiffer
        )
    }

    /// Whether `vipward check --cloud` fails if it finds the problem.
    #[must_use]
    pub fn fails_check(self) -> bool {
        self == Self::ConsistencyIneffective
    }
}
