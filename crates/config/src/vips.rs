//! The VIPs that the configuration names, and the hosts that health checks connect to.

use std::net::IpAddr;

use crate::scalars::Destination;
use crate::typed::{Address, Check, CheckKind, Config, Group};

impl Config {
    /// The VIPs whose IP address is in the file. That of an Elastic IP is known only to the cloud.
    pub fn vips(&self) -> impl Iterator<Item = IpAddr> {
        let addresses = self.groups.iter().flat_map(Group::current_addresses);
        addresses.filter_map(|(_, address)| address.ip())
    }

    /// Adds a warning for each check whose target is written as one of [`Config::vips`].
    pub(crate) fn warn_about_checks_of_vips(&mut self) {
        for (index, check) in self.checks.iter().enumerate() {
            let ip = check.host().and_then(|host| host.parse::<IpAddr>().ok());
            if let Some(vip) = ip.filter(|ip| self.vips().any(|vip| vip == *ip)) {
                let warning = self.problem(&format!("checks[{index}]"), check.vip_warning(vip));
                self.warnings.push(warning);
            }
        }
    }
}

impl Address {
    /// The IP address that clients connect to, if it is in the file.
    #[must_use]
    pub fn ip(&self) -> Option<IpAddr> {
        match self {
            Self::SecondaryIp { ip, .. } | Self::Announced { ip, .. } => Some(*ip),
            Self::Route { destination, .. } => destination.host(),
            Self::Command { id, .. } => id.parse().ok(),
            Self::ElasticIp { .. } => None,
        }
    }

    /// Whether this is an IPv6 address or a route to an IPv6 prefix. The family of a prefix list or a `command` address
    /// is not known.
    #[must_use]
    pub fn is_ipv6(&self) -> bool {
        match self {
            Self::SecondaryIp { ip, .. } | Self::Announced { ip, .. } => ip.is_ipv6(),
            Self::Route { destination, .. } => {
                matches!(destination, Destination::Prefix(prefix) if prefix.addr().is_ipv6())
            }
            Self::ElasticIp { .. } | Self::Command { .. } => false,
        }
    }
}

impl Check {
    /// The host name or IP address that the check connects to, if it uses TCP.
    #[must_use]
    pub fn host(&self) -> Option<String> {
        if let CheckKind::Http { url } = &self.kind {
            url.host().map(str::to_owned)
        } else if let CheckKind::Tcp { addr } = &self.kind {
            Some(addr.ip().to_string())
        } else {
            None
        }
    }

    /// The TCP port to which this check connects.
    #[must_use]
    pub fn port(&self) -> Option<u16> {
        if let CheckKind::Http { url } = &self.kind {
            url.host().map(|_| url.port())
        } else if let CheckKind::Tcp { addr } = &self.kind {
            Some(addr.port())
        } else {
            None
        }
    }

    /// The warning for this check if it connects to `vip`.
    #[must_use]
    pub fn vip_warning(&self, vip: IpAddr) -> String {
        let loopback = if vip.is_ipv6() { "[::1]" } else { "127.0.0.1" };
        format!(
            "check {} connects to the VIP {vip}, so a standby tests the master instead of itself; \
             connect to {loopback}, and put the site's name in `http.host`",
            self.name
        )
    }
}

impl crate::Group {
    /// For each Elastic IP, the private address at which it arrives on `node`; `None` for the primary address.
    pub fn elastic_arrivals(&self, node: &str) -> impl Iterator<Item = Option<IpAddr>> {
        self.current_addresses().filter_map(move |(_, address)| {
            let Address::ElasticIp { private_ip, .. } = address else { return None };
            Some(private_ip.get(node).copied().map(IpAddr::V4))
        })
    }
}
