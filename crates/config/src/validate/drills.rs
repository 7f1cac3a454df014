//! Validates `[drills]`: the probe and the kinds of drill.

use vipward_core::DrillKind;

use super::super::problem::{Diagnostics, did_you_mean};
use super::super::raw::RawDrills;
use super::super::typed::Drills;

pub(super) fn drills(raw: Option<&RawDrills>, diagnostics: &mut Diagnostics) -> Option<Drills> {
    let raw = raw?;
    let urls = raw.probe.iter().map(|url| ("drills.probe".to_owned(), url));
    let managers = raw.alertmanager.iter().enumerate();
    let managers = managers.map(|(index, url)| (format!("drills.alertmanager[{index}]"), url));
    for (path, url) in urls.chain(managers) {
        if url.parse::<vipward_sys::http::HttpTarget>().is_err() {
            diagnostics.error(
                &path,
                format!("{url:?} is no http:// URL with a host; https is not in this version"),
            );
        }
    }
    let mut alerts = Vec::new();
    for (name, expected) in &raw.alerts {
        match DrillKind::named(name) {
            Some(kind) => alerts.push((kind, expected.clone())),
            None => {
                let names = DrillKind::ALL.map(DrillKind::as_str);
                let hint = did_you_mean(name, names);
                let message =
                    format!("there is no fault of that name{hint}; they are {}", names.join(", "));
                diagnostics.error(&format!("drills.alerts.{name}"), message);
            }
        }
    }
    Some(Drills {
        probe: raw.probe.as_ref()?.parse().ok()?,
        ports: raw.ports.clone(),
        window: raw.window.clone(),
        max_outage: raw.max_outage.0,
        abort_after: raw.abort_after.0,
        settle_time: raw.settle_time.0,
        alertmanagers: raw.alertmanager.clone(),
        alerts,
    })
}
