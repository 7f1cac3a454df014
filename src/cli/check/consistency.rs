//! The part of `vipward check --cloud` that tests the consistency check while the daemon is not running.

use std::path::Path;

use vipward_core::WarningName;
use vipward_host::consistency::{PULL_DROP_IN_ADVICE, Settings, scan_once};
use vipward_manifest::EntryName;
use vipward_sys::accounts::Accounts;

use super::super::print::err;
use super::Findings;
use crate::daemon::NodeIdentity;
use crate::site::service_unit::{
    SERVICE_USER, ServiceUnit, is_denied, needs_access, read_access_command, unreadable_advice,
};

/// The file with which the systemd unit starts the daemon.
const SERVICE_CONFIG: &str = "/etc/vipward/vipward.toml";

/// Reports what is compared, and fails if the daemon could not read or repair it.
pub(super) async fn check(identified: &NodeIdentity, path: &Path, findings: &mut Findings) {
    let settings = Settings::new(&identified.config, identified.me);
    let scan = match scan_once(&settings).await {
        Ok(scan) => scan,
        Err(why) => return findings.problem(&format!("consistency: {why}")),
    };

    findings.good(match scan.entries {
        1 => "consistency: only vipward's own file is compared".to_owned(),
        entries => format!("consistency: {entries} entries are compared"),
    });
    for remark in scan.remarks {
        findings.warning(WarningName::ConsistencyUnmatched.with(remark));
    }

    let accounts = Accounts::read();
    let is_service = path == Path::new(SERVICE_CONFIG) && accounts.uid(SERVICE_USER).is_some();
    let unit = is_service.then(ServiceUnit::read);
    let user = rustix::process::geteuid();

    let mut problems = scan.problems;
    match &unit {
        Some(unit) if user.is_root() => match unit.unreadable_files(&settings) {
            Ok(files) => {
                let name = |path: &Path| EntryName::File(path.display().to_string());
                problems.retain(|(known, _)| files.iter().all(|(path, _)| name(path) != *known));
                problems.extend(files.into_iter().map(|(path, message)| (name(&path), message)));
            }
            Err(why) => err(format_args!("warning: consistency: {why}")),
        },
        Some(unit)
            if unit.reads_all_files() || accounts.uid(unit.user()) != Some(user.as_raw()) =>
        {
            for (_, message) in problems.drain(..) {
                err(format_args!(
                    "warning: consistency: {message}; the service has different access, so run this command as root"
                ));
            }
        }
        Some(_) | None => {}
    }

    for (name, message) in problems {
        let advice = match &name {
            EntryName::File(path)
                if is_denied(&message) && needs_access(&settings, Path::new(path)) =>
            {
                format!("; let the service read it: `{}`", read_access_command())
            }
            EntryName::File(path)
                if identified.config.consistency.pid_file() != Some(Path::new(path)) =>
            {
                format!("; {}", unreadable_advice(&[(path.into(), message.clone())]))
            }
            EntryName::File(_)
            | EntryName::Shared
            | EntryName::Command(_)
            | EntryName::Package(_)
            | EntryName::Unmounted(_) => String::new(),
        };
        findings.problem(&format!("consistency: {message}{advice}"));
    }

    if settings.pulls {
        check_repair(&settings, unit.as_ref(), findings);
    }
}

fn check_repair(settings: &Settings, unit: Option<&ServiceUnit>, findings: &mut Findings) {
    for directory in settings.directories() {
        if unit.is_some_and(|unit| !unit.may_write(&directory)) {
            let shown = directory.display();
            findings.problem(&format!(
                "repair: the service cannot write to {shown}; {PULL_DROP_IN_ADVICE}"
            ));
        }
    }

    err(
        "warning: repair: only the daemon can test pull_test in its sandbox; repeat this command while it is running",
    );
}
