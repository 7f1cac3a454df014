//! The part of `vipward check --cloud` that tests the consistency check while the daemon is not running.

use std::path::Path;

use vipward_core::WarningName;
use vipward_host::consistency::{PULL_DROP_IN_ADVICE, Settings, scan_once};
use vipward_sys::accounts::Accounts;

use super::super::print::err;
use super::Findings;
use crate::daemon::NodeIdentity;
use crate::site::service_unit::{
    SERVICE_USER, ServiceUnit, needs_access, read_access_command, unreadable_advice,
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

    let (mut unreadable, mut failures) = (scan.unreadable, scan.failures);
    match &unit {
        Some(unit) if user.is_root() => match unit.unreadable_files(&settings) {
            Ok(files) => {
                unreadable.retain(|known| files.iter().all(|file| file.path != known.path));
                unreadable.extend(files);
            }
            Err(why) => err(format_args!("warning: consistency: {why}")),
        },
        Some(unit)
            if unit.reads_all_files() || accounts.uid(unit.user()) != Some(user.as_raw()) =>
        {
            for message in unreadable.drain(..).map(|file| file.message).chain(failures.drain(..)) {
                err(format_args!(
                    "warning: consistency: {message}; the service has different access, so run this command as root"
                ));
            }
        }
        Some(_) | None => {}
    }

    for file in &unreadable {
        let advice = if file.is_denied && needs_access(&settings, &file.path) {
            format!("; let the service read it: `{}`", read_access_command())
        } else if identified.config.consistency.pid_file() == Some(&file.path) {
            String::new()
        } else {
            format!("; {}", unreadable_advice(std::slice::from_ref(file)))
        };
        findings.problem(&format!("consistency: {}{advice}", file.message));
    }
    failures.iter().for_each(|failure| findings.problem(&format!("consistency: {failure}")));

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
