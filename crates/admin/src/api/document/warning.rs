//! The status's list of warnings, and the older keys that repeat its parts.

use std::fmt;

use serde::{Deserialize, Serialize};
use vipward_core::{Warning, WarningName};

use super::StatusDocument;
use crate::names::Names;

/// An active warning.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct WarningDocument {
    /// The warning's name, which is also its heading in the runbook.
    pub name: String,
    /// The affected node, or the reporting node if the warning concerns several.
    pub node: String,
    /// The problem and its fix.
    pub message: String,
    /// Whether a healthy cluster can have the warning permanently. Only `status --long` and `check` print such a warning.
    pub minor: bool,
}

/// A load balancer that its next reboot would quarantine.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RebootWarningDocument {
    /// The node's name.
    pub node: String,
    /// Why a reboot would quarantine the node.
    pub message: String,
}

impl WarningDocument {
    /// The kind of warning; `None` if this release does not know the name.
    #[must_use]
    pub fn kind(&self) -> Option<WarningName> {
        self.name.parse().ok()
    }
}

impl fmt::Display for WarningDocument {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.name, self.message)
    }
}

impl StatusDocument {
    /// Adds a warning to `warnings`, and to the one other key that has warnings of its kind.
    pub(super) fn add_warning(&mut self, Warning { name, node, message }: Warning, names: &Names) {
        let node = names.node(node.unwrap_or(names.me)).to_owned();
        self.warnings.push(WarningDocument {
            name: name.as_str().to_owned(),
            node: node.clone(),
            message: message.clone(),
            minor: name.is_minor(),
        });

        match name {
            WarningName::RebootQuarantine | WarningName::SettingsUnloaded => {
                self.reboot_warnings.push(RebootWarningDocument { node, message });
            }
            WarningName::ConsistencyUnmatched => self.remarks.push(message),
            WarningName::PermissionUnproven => self.preflight.unproven.push(message),
            WarningName::CloudSetup | WarningName::VipRouting => {
                self.preflight.warnings.push(message);
            }
            WarningName::ConsistencyIneffective
            | WarningName::FilesUncompared
            | WarningName::FilesUnreadable
            | WarningName::FilesWritten
            | WarningName::ReloadIneffective
            | WarningName::BackendUntested
            | WarningName::CheckLimited
            | WarningName::ListenerUnresolved
            | WarningName::CertificateUnmonitored
            | WarningName::CertificatesDiffer
            | WarningName::PortUnbridged
            | WarningName::VipInUse
            | WarningName::LvsUnservable => self.site_warnings.push(message),
        }
    }

    /// Only for 0.6.0 peers: a daemon of that release sends only the older keys, whose warnings have no names.
    pub(in crate::api) fn with_unnamed_warnings(mut self) -> Self {
        if self.warnings.is_empty() {
            let reboot = self.reboot_warnings.iter().map(|warning| &warning.message);
            let major = reboot.chain(&self.site_warnings).chain(&self.preflight.warnings);
            let minor = self.remarks.iter().chain(&self.preflight.unproven);

            let all = major.map(|text| (text, false)).chain(minor.map(|text| (text, true)));
            self.warnings.extend(all.map(|(message, minor)| WarningDocument {
                name: "unnamed".to_owned(),
                node: self.node.clone(),
                message: message.clone(),
                minor,
            }));
        }
        self
    }
}
