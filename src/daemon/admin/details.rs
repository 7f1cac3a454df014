//! Adds the output of commands to the status that the admin socket serves. The read-only port never gets it.

use vipward_admin::api::StatusDocument;
use vipward_core::CheckId;

use super::handler::AdminHandler;

impl AdminHandler {
    pub(super) fn add_details(&self, document: &mut StatusDocument) {
        for (id, check) in (0..=u8::MAX).map(CheckId).zip(&mut document.checks) {
            if let Some((reason, full)) = check.reason.as_mut().zip(self.reasons.describe(id)) {
                full.full().clone_into(reason);
            }
        }

        let preflight = &mut document.preflight;
        let listed = document.warnings.iter_mut().map(|warning| &mut warning.message);
        for message in preflight.problems.iter_mut().chain(&mut preflight.unproven).chain(listed) {
            *message = self.cloud.provider().preflight_details(message);
        }
    }
}
