//! Finds the certificates that the load balancer's last reload has made worse.

use vipward_core::{CertificateState, Handshakes};
use vipward_manifest::Load;

use crate::site::file_list;

/// Compares the first survey after each reload with the last one before it.
#[derive(Default)]
pub(super) struct CertificateChange {
    /// The load balancer's latest start or reload during the last survey.
    load: Option<Load>,
    latest: Handshakes,
    /// The earlier results of the certificates that are still worse.
    worsened: Handshakes,
}

impl CertificateChange {
    /// Records a survey during which the load balancer has not reloaded.
    pub(super) fn record(&mut self, load: Option<Load>, results: &Handshakes) {
        let has_reloaded = std::mem::replace(&mut self.load, load) != load;
        self.compare(has_reloaded, results);
    }

    fn compare(&mut self, has_reloaded: bool, results: &Handshakes) {
        let previous = std::mem::replace(&mut self.latest, results.clone());
        if has_reloaded {
            self.worsened = previous;
        }
        self.worsened.retain(|name, earlier| {
            results.get(name).is_some_and(|state| state.is_worse_than(*earlier))
        });
    }

    /// Describes the certificates that have become worse, if there are any.
    pub(super) fn problem(&self) -> Option<String> {
        let worsened = self.worsened.keys().map(|name| {
            let problem = match self.latest.get(name) {
                Some(CertificateState::Expired) => "expired",
                Some(CertificateState::Untrusted) => "untrusted",
                _ => "wrong or missing",
            };
            format!("{name} ({problem})")
        });
        let names = file_list(worsened)?;
        Some(format!("the last reload has made the certificate worse {names}"))
    }
}

#[cfg(test)]
mod tests {
    use CertificateState::{Expired, Untrusted, Valid, Wrong};

    use super::*;

    #[test]
    fn only_a_reload_makes_a_certificate_worse_and_a_repair_ends_that() {
        let (reload, no_reload) = (true, false);
        for (surveys, is_worse) in [
            (&[(reload, Valid), (reload, Wrong)][..], true),
            (&[(reload, Valid), (reload, Untrusted)], true),
            (&[(reload, Untrusted), (reload, Expired), (no_reload, Expired)], true),
            (&[(reload, Valid), (reload, Wrong), (no_reload, Valid)], false),
            (&[(reload, Valid), (reload, Wrong), (reload, Valid)], false),
            (&[(reload, Valid), (reload, Valid), (no_reload, Expired)], false),
            (&[(reload, Expired), (reload, Expired)], false),
            (&[(reload, Untrusted), (reload, Untrusted)], false),
            (&[(reload, Wrong)], false),
        ] {
            let mut change = CertificateChange::default();
            for (has_reloaded, state) in surveys {
                change.compare(*has_reloaded, &[("on port 443".into(), *state)].into());
            }
            assert_eq!(change.problem().is_some(), is_worse, "{surveys:?}");
        }
    }
}
