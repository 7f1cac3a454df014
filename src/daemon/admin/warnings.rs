//! Gathers the warnings of the core and of the subsystems into the list that the status and the metrics show.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use vipward_core::{Status, Warning, WarningName};

use super::handler::AdminHandler;
use crate::daemon::reload::unloaded_file;
use crate::site;

/// An examination that is too slow to repeat for each status.
#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum Examination {
    Discovery,
    Requests,
    Certificates,
    Network,
}

/// The latest warnings of each examination.
#[derive(Default)]
pub(crate) struct StoredWarnings(Mutex<BTreeMap<Examination, Vec<Warning>>>);

impl StoredWarnings {
    pub(crate) fn replace(&self, examination: Examination, warnings: Vec<Warning>) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(examination, warnings);
    }

    fn all(&self) -> Vec<Warning> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).values().flatten().cloned().collect()
    }
}

impl AdminHandler {
    /// All active warnings, sorted by kind.
    pub(crate) fn warnings(&self, status: &Status) -> Vec<Warning> {
        let config = Arc::clone(&self.config.borrow());
        let mut warnings = status.warnings.clone();
        warnings.extend(self.stored_warnings.all());
        warnings.extend(unloaded_file::warning(self));
        warnings.extend(site::limited_checks_warning(&config, self.me, &self.reasons));
        warnings.extend(self.cloud.provider().preflight_warnings());

        let scan = self.consistency.snapshot();
        let remarks = scan.iter().flat_map(|scan| &scan.remarks);
        warnings.extend(remarks.map(|remark| WarningName::ConsistencyUnmatched.with(remark)));
        let defects = config.lvs.iter().flat_map(|lvs| &lvs.defects);
        warnings.extend(defects.map(|defect| WarningName::LvsUnservable.with(defect)));

        warnings.sort_by_key(|warning| warning.name);
        warnings
    }
}
