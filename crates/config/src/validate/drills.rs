//! Validates `[drills]`: the probe and the kinds of drill.

use std::time::Duration;

use vipward_core::DrillKind;

use super::super::problem::{Diagnostics, did_you_mean};
use super::super::raw::RawDrills;
use super::super::typed::{Address, Config, Drills, Group};

/// The default of `max_outage` if no cloud API moves an address.
const MAX_OUTAGE: Duration = Duration::from_secs(5);
/// The default otherwise. A health check needs about 3 s to fail, and a cloud up to 10 s to redirect traffic.
const MAX_CLOUD_OUTAGE: Duration = Duration::from_secs(15);

pub(super) fn drills(
    raw: Option<&RawDrills>,
    groups: &[Group],
    diagnostics: &mut Diagnostics,
) -> Option<Drills> {
    let raw = raw?;
    let mut addresses = groups.iter().flat_map(|group| &group.addresses);
    let in_cloud = addresses.any(|address| !matches!(address, Address::Announced { .. }));
    let default_outage = if in_cloud { MAX_CLOUD_OUTAGE } else { MAX_OUTAGE };

    let probe = raw.probe.as_ref();
    let probe = probe.and_then(|it| super::http::vip_request("drills.probe", it, diagnostics));

    let managers = raw.alertmanager.iter().enumerate();
    let managers = managers.map(|(index, url)| (format!("drills.alertmanager[{index}]"), url));
    for (path, url) in managers {
        if let Err(error) = url.parse::<vipward_sys::http::HttpTarget>() {
            diagnostics.error(&path, error.to_string());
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
                    format!("unknown kind of drill{hint}; the kinds are {}", names.join(", "));
                diagnostics.error(&format!("drills.alerts.{name}"), message);
            }
        }
    }

    Some(Drills {
        probe,
        ports: raw.ports.clone(),
        window: raw.window.clone(),
        max_outage: raw.max_outage.map_or(default_outage, |outage| outage.0),
        abort_after: raw.abort_after.0,
        settle_time: raw.settle_time.0,
        alertmanagers: raw.alertmanager.clone(),
        alerts,
    })
}

/// Where programs may take longer than an API call, adds the time of a move to the limits that have their defaults.
pub(super) fn allow_for_slow_moves(raw: Option<&RawDrills>, config: &mut Config) {
    if config.cloud.move_timeout <= config.cloud.call_timeout {
        return;
    }
    let claim = config.longest_claim();
    let (Some(raw), Some(drills)) = (raw, &mut config.drills) else { return };
    if raw.max_outage.is_none() {
        drills.max_outage += claim;
    }
    if drills.abort_after == RawDrills::default().abort_after.0 {
        drills.abort_after += claim;
    }
}
