//! The open permits, for work that the nftables rules cannot fence: packet sockets bypass them.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use tokio::sync::watch;
use vipward_core::Timestamp;
use vipward_sys::clock;

use super::EXPIRY_MARGIN;

/// The period for which one VIP has been permitted without interruption.
#[derive(Clone, Copy, Debug)]
pub(in crate::kernel) struct Period {
    since: Timestamp,
    until: Timestamp,
}

/// The permitted period of each VIP.
pub(in crate::kernel) type Periods = BTreeMap<IpAddr, Period>;

/// When the permit of each layer 2 VIP opened, and when it expires. Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct PermitTimes(watch::Sender<Periods>);

impl PermitTimes {
    /// Records that `addresses` are permitted from `now` to `until`. Only an opening wakes subscribers, not a renewal.
    pub(in crate::kernel) fn open(&self, addresses: &[IpAddr], now: Timestamp, until: Timestamp) {
        self.0.send_if_modified(|periods| {
            let mut opened = false;
            for ip in addresses {
                let since = periods.get(ip).filter(|it| it.includes(now)).map(|it| it.since);
                opened |= since.is_none();
                periods.insert(*ip, Period { since: since.unwrap_or(now), until });
            }
            opened
        });
    }

    pub(in crate::kernel) fn close(&self, addresses: &[IpAddr]) {
        self.0.send_if_modified(|periods| {
            periods.retain(|ip, _| !addresses.contains(ip));
            false
        });
    }

    /// For how long `ip` has been permitted at `now`; `None` if it is not.
    pub(in crate::kernel) fn open_for(&self, ip: IpAddr, now: Timestamp) -> Option<Duration> {
        self.0.borrow().get(&ip).filter(|it| it.includes(now)).map(|it| now.since(it.since))
    }

    /// Whether `ip` is permitted at this moment.
    pub(in crate::kernel) fn is_open(&self, ip: IpAddr) -> bool {
        self.open_for(ip, clock::now()).is_some()
    }

    /// A receiver that is notified when a permit opens.
    pub(in crate::kernel) fn subscribe(&self) -> watch::Receiver<Periods> {
        self.0.subscribe()
    }
}

impl Period {
    fn includes(&self, now: Timestamp) -> bool {
        self.until.left(now) > EXPIRY_MARGIN
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_permit_expires_by_itself_and_only_an_opening_wakes_subscribers() {
        let (times, ip) = (PermitTimes::default(), IpAddr::from([10, 0, 1, 60]));
        let at = |seconds| Timestamp::default() + Duration::from_secs(seconds);
        let mut opened = times.subscribe();
        times.open(&[ip], at(1), at(3));
        assert!(opened.borrow_and_update().has_changed());
        times.open(&[ip], at(2), at(4));
        assert!(!opened.has_changed().unwrap());
        assert_eq!(times.open_for(ip, at(3)), Some(Duration::from_secs(2)));
        assert_eq!(times.open_for(ip, at(4)), None);
        times.open(&[ip], at(5), at(7));
        assert!(opened.has_changed().unwrap());
        assert_eq!(times.open_for(ip, at(6)), Some(Duration::from_secs(1)));
        times.close(&[ip]);
        assert_eq!(times.open_for(ip, at(6)), None);
    }
}
