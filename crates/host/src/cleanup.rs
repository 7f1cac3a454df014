//! Removes what vipward has put into the kernel: addresses, nftables tables, tunnels, routes and routing rules.

use std::io;
use std::net::IpAddr;

use vipward_config::{Address, Config};
use vipward_sys::netlink::{BRIDGE_TUNNEL, InterfaceAddress, Netlink, is_permission_denied};

use crate::kernel::{LeftoverTables, announced_ip, forget_addresses, recorded_addresses};
use crate::nftables::Family;
use crate::{lvs, seamless};

/// The nftables table of a drill's network fault, in the family `inet`.
pub const DRILL_TABLE: &str = "vipward_drill";

/// Why nothing was removed.
#[derive(Debug, thiserror::Error)]
pub enum CleanupError {
    /// This process may not change the network configuration.
    #[error("changing the network configuration requires CAP_NET_ADMIN: run this command as root")]
    NotPermitted,
    /// A daemon is running.
    #[error("the daemon is running; stop it first with `systemctl stop vipward`")]
    Running,
    /// The kernel cannot be queried.
    #[error("cannot read the network configuration: {0}")]
    Kernel(#[from] io::Error),
}

/// What a cleanup removes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Scope {
    /// Everything except the [`CloudAddress`]es, so that the site stays up.
    KeepService,
    /// Everything.
    All,
}

/// An Elastic IP's private address, or a cloud VIP that this node served when its daemon stopped. A daemon removes a VIP
/// once the cloud delivers it elsewhere (rule: departure), so clients may still arrive at this address.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct CloudAddress {
    /// The address.
    pub ip: IpAddr,
    /// The name of its interface.
    pub interface: String,
}

/// The result of a cleanup. Each entry names one kernel object.
#[derive(Debug, Default)]
pub struct Report {
    /// The objects that were removed, in order.
    pub removed: Vec<String>,
    /// VIPs that stay on an interface, because vipward did not add them.
    pub kept: Vec<IpAddr>,
    /// The addresses that stay, because they may be serving clients.
    pub serving: Vec<CloudAddress>,
    /// The objects that could not be removed.
    pub failed: Vec<(String, io::Error)>,
}

impl Report {
    /// Records the result of a removal, which tells whether the object existed.
    fn record(&mut self, object: String, result: io::Result<bool>) {
        match result {
            Ok(true) => self.removed.push(object),
            Ok(false) => {}
            Err(error) => self.failed.push((object, error)),
        }
    }

    async fn remove_address(&mut self, netlink: &Netlink, address: InterfaceAddress) {
        let result = netlink.remove_address(address).await.map(|()| true);
        self.record(format!("the address {}", address.ip), result);
    }
}

/// Removes vipward's objects from this network namespace. The caller must ensure that no daemon is running. Without a
/// configuration, the only addresses found are the announced VIPs, which the drop table lists.
///
/// # Errors
///
/// [`CleanupError`] if the removal cannot start.
pub async fn run(config: Option<&Config>, scope: Scope) -> Result<Report, CleanupError> {
    let netlink = Netlink::open()?;
    if !netlink.can_change_addresses().await? {
        return Err(CleanupError::NotPermitted);
    }
    let tables = match LeftoverTables::open() {
        Err(error) if is_permission_denied(&error) => return Err(CleanupError::Running),
        opened => opened?,
    };

    let mut report = Report::default();
    if let (Some(config), Scope::KeepService) = (config, scope) {
        report.serving = cloud_addresses(config).await?;
    }
    remove_addresses(&netlink, &tables, config, &mut report).await?;

    let mut names = vec![(Family::Inet, DRILL_TABLE)];
    names.extend(seamless::TABLES);
    // Without the drop rules, the kernel would answer for a VIP that could not be removed.
    if report.failed.is_empty() {
        names.extend(LeftoverTables::FENCE);
        // The next daemon would otherwise restore the removed VIPs. A later cleanup needs the record of the kept ones.
        let config = config.filter(|_| report.serving.is_empty());
        if let Some(Err(error)) = config.map(|config| forget_addresses(&config.state.directory)) {
            report.failed.push(("the record of added VIPs".to_owned(), error));
        }
    }
    for (family, name) in names {
        let object = format!("the nftables table {} {name}", family.as_str());
        report.record(object, tables.delete(family, name));
    }

    let bridge = seamless::remove_routing(&netlink).await;
    report.record("the tunnel and routes of the bridge".to_owned(), bridge);
    let sync = lvs::remove_sync(&netlink).await;
    report.record("the tunnel and daemons for LVS synchronization".to_owned(), sync);
    Ok(report)
}

/// Removes the announced VIPs that a crashed daemon has left on interfaces, and keeps their drop rules. The caller must
/// ensure that no daemon is running.
///
/// These addresses would expire by themselves. Until then, only the drop rules prevent split brain, and any firewall
/// reload can flush those once their daemon has exited.
///
/// # Errors
///
/// [`CleanupError`] if the addresses cannot be listed.
pub async fn remove_announced(config: Option<&Config>) -> Result<Report, CleanupError> {
    let netlink = Netlink::open()?;
    let announced = config.map(announced_vips).unwrap_or_default();
    let expiring = netlink.added_addresses(true).await?;
    let (known, others): (Vec<_>, Vec<_>) =
        expiring.into_iter().partition(|it| announced.contains(&it.ip));

    // These go first, because access to nftables waits for a firewall reload that is in progress.
    let mut report = Report::default();
    for address in known {
        report.remove_address(&netlink, address).await;
    }

    // The file may have been edited since the daemon read it.
    if !others.is_empty()
        && let Ok(tables) = LeftoverTables::open()
    {
        for address in others {
            if tables.fences(address.ip)? {
                report.remove_address(&netlink, address).await;
            }
        }
    }
    Ok(report)
}

/// The addresses that only [`Scope::All`] removes. Unlike announced VIPs, they keep serving clients after the daemon has
/// stopped.
///
/// # Errors
///
/// [`CleanupError`] if the removal could not start.
pub async fn cloud_addresses(config: &Config) -> Result<Vec<CloudAddress>, CleanupError> {
    let netlink = Netlink::open()?;
    if !netlink.can_change_addresses().await? {
        return Err(CleanupError::NotPermitted);
    }

    let permanent = permanent_addresses(config);
    let mut added = netlink.added_addresses(false).await?;
    added.retain(|it| permanent.contains(&it.ip));

    // The copy of a VIP on the tunnel receives no traffic from the cloud.
    let mut links = netlink.snapshot().await?.links;
    links.retain(|it| it.name != BRIDGE_TUNNEL);

    let name = |index| links.iter().find(|it| it.index == index).map(|it| it.name.clone());
    let on_interface = |address: &InterfaceAddress| {
        Some(CloudAddress { ip: address.ip, interface: name(address.link)? })
    };
    Ok(added.iter().filter_map(on_interface).collect())
}

/// Removes each known address that has the form in which vipward adds it, except those in `report.serving`.
async fn remove_addresses(
    netlink: &Netlink,
    tables: &LeftoverTables,
    config: Option<&Config>,
    report: &mut Report,
) -> io::Result<()> {
    let announced = config.map(announced_vips).unwrap_or_default();
    let permanent = config.map(permanent_addresses).unwrap_or_default();
    let with_lifetime = netlink.added_addresses(true).await?;
    let without_lifetime = netlink.added_addresses(false).await?;

    let snapshot = netlink.snapshot().await?;
    for held in snapshot.addresses {
        let link = snapshot.links.iter().find(|link| link.index == held.link);
        let is_serving = |address: &CloudAddress| {
            address.ip == held.ip && link.is_some_and(|link| link.name == address.interface)
        };
        if report.serving.iter().any(is_serving) {
            continue;
        }

        let added = if announced.contains(&held.ip) || tables.fences(held.ip)? {
            &with_lifetime
        } else if permanent.contains(&held.ip) {
            &without_lifetime
        } else {
            continue;
        };
        if added.contains(&held) {
            report.remove_address(netlink, held).await;
        } else {
            report.kept.push(held.ip);
        }
    }
    Ok(())
}

fn announced_vips(config: &Config) -> Vec<IpAddr> {
    let addresses = config.groups.iter().flat_map(|group| &group.addresses);
    addresses.filter_map(announced_ip).collect()
}

/// The addresses without a lifetime that any node adds. Identifying this node could require the cloud.
/// The recorded addresses include those that have left the file since the daemon stopped.
fn permanent_addresses(config: &Config) -> Vec<IpAddr> {
    let mut permanent = recorded_addresses(&config.state.directory);
    for address in config.groups.iter().flat_map(|group| &group.addresses) {
        match address {
            Address::SecondaryIp { ip, .. } => permanent.push(*ip),
            Address::Route { on_loopback, .. } => permanent.extend(*on_loopback),
            Address::ElasticIp { private_ip, .. } => {
                permanent.extend(private_ip.values().copied().map(IpAddr::V4));
            }
            Address::Announced { .. } | Address::Command { .. } => {}
        }
    }
    permanent
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::time::Duration;

    use vipward_core::{GroupId, Permit};
    use vipward_sys::clock;
    use vipward_test_support::namespace::{ip, isolated, veth_pair};

    use super::*;
    use crate::Owner;
    use crate::kernel::{Permits, remove_unused_fence};

    /// A master's state: the fence, and the VIPs on `eth0`.
    async fn serve(vips: &[IpAddr]) -> Permits {
        veth_pair("eth0", "peer0");
        let mut permits =
            Permits::new(Owner::default(), BTreeMap::from([(GroupId(0), vips.to_vec())])).unwrap();
        let lifetime = Duration::from_secs(600);
        assert!(permits.apply(GroupId(0), Permit::Open { until: clock::now() + lifetime }));
        let netlink = Netlink::open().unwrap();
        let link = netlink.link("eth0").await.unwrap().unwrap().index;
        for vip in vips {
            netlink.add_address(link, *vip, Some(lifetime)).await.unwrap();
        }
        permits
    }

    #[test]
    fn cleanup_removes_only_what_vipward_added_and_the_vips_before_their_fence() {
        isolated(None, async {
            let vips: [IpAddr; 3] =
                ["10.0.1.60", "2001:db8::60", "10.0.1.61"].map(|ip| ip.parse().unwrap());
            let (permits, rules) = (serve(&vips).await, ip("rule"));
            ip("addr del 10.0.1.61/32 dev eth0");
            ip("addr add 10.0.1.61/32 dev eth0"); // By an operator.
            ip("addr add 10.0.1.10/32 dev eth0 scope host valid_lft 600 preferred_lft 600");
            ip(
                "link add vipward-sync type vxlan id 7400 local 10.0.1.10 remote 10.0.1.11 dstport 4789",
            );
            ip("link add vipward-bridge type veth peer name other0"); // Only the name is vipward's.
            ip("rule add priority 100 fwmark 0x7610 lookup 7610 protocol kernel");
            assert!(matches!(run(None, Scope::All).await, Err(CleanupError::Running)));

            drop(permits);
            let report = run(None, Scope::All).await.unwrap();
            assert!(report.failed.is_empty(), "{report:?}");
            let first = [
                "the address 10.0.1.60",
                "the address 2001:db8::60",
                "the nftables table inet vipward_wall",
                "the nftables table arp vipward_wall",
            ];
            assert_eq!(report.removed[..4], first);
            assert_eq!(report.kept, [vips[2]]);

            let left = ip("addr");
            for gone in ["10.0.1.60/", "2001:db8::60/", "vipward-sync"] {
                assert!(!left.contains(gone), "{left}");
            }
            for kept in ["10.0.1.61/", "10.0.1.10/", "vipward-bridge"] {
                assert!(left.contains(kept), "{left}");
            }
            assert_eq!(ip("rule"), rules);
            assert!(run(None, Scope::All).await.unwrap().removed.is_empty());
        });
    }

    #[test]
    fn only_a_full_cleanup_removes_a_recorded_address_that_has_left_the_file() {
        isolated(None, async {
            let state = tempfile::tempdir().unwrap();
            let record = r#"[{"ip": "10.0.1.50", "interface": "eth0"}, {"ip": "fd12::1", "interface": "eth0"},
                {"ip": "fd12::2", "interface": "eth0"}]"#;
            std::fs::write(state.path().join("kernel-addresses.json"), record).unwrap();
            let text = r#"cluster = "c"
nodes = [
  { name = "a", links = ["10.0.1.10:1"] },
  { name = "b", links = ["10.0.1.11:1"] },
  { name = "w", links = ["10.0.1.12:1"], role = "witness" },
]
groups = [{ name = "web", priority = { a = 2, b = 1 } }]
"#;
            let mut config = vipward_config::parse(text, "vipward.toml").unwrap();
            config.state.directory = state.path().to_owned();

            veth_pair("eth0", "peer0");
            ip("addr add 10.0.1.50/32 dev eth0 scope host");
            ip("addr add fd12::1/128 dev eth0 nodad preferred_lft 0");
            ip("addr add fd12::2/128 dev eth0"); // By an operator.

            let serving = run(Some(&config), Scope::KeepService).await.unwrap().serving;
            assert_eq!(serving.len(), 2, "{serving:?}");

            let removed = run(Some(&config), Scope::All).await.unwrap().removed;
            assert_eq!(removed, ["the address 10.0.1.50", "the address fd12::1"]);
            assert!(recorded_addresses(state.path()).is_empty());
        });
    }

    #[test]
    fn cleanup_keeps_the_addresses_to_which_the_cloud_may_send_clients() {
        isolated(None, async {
            let state = tempfile::tempdir().unwrap();
            let text = r#"cluster = "c"
nodes = [
  { name = "a", links = ["10.0.1.10:1"] },
  { name = "b", links = ["10.0.1.11:1"] },
  { name = "w", links = ["10.0.1.12:1"], role = "witness" },
]
[cloud]
region = "eu-west-1"
[[groups]]
name = "web"
priority = { a = 2, b = 1 }
addresses = [
  { kind = "elastic-ip", allocation_id = "eipalloc-0123456789abcdef0", private_ip = { a = "10.0.1.20", b = "10.0.1.21" } },
  { kind = "secondary-ip", ip = "10.0.1.50" },
  { kind = "secondary-ip", ip = "10.0.1.51" },
  { kind = "route", destination = "192.168.9.1/32", route_tables = ["rtb-0123456789abcdef0"] },
]
[[groups]]
name = "lan"
priority = { a = 2, b = 1 }
addresses = [{ kind = "announced", ip = "10.0.1.60" }]
"#;
            let mut config = vipward_config::parse(text, "vipward.toml").unwrap();
            config.state.directory = state.path().to_owned();

            drop(serve(&[IpAddr::from([10, 0, 1, 60])]).await);
            ip(&format!("link add {BRIDGE_TUNNEL} type vxlan id 7602 dstport 7601"));
            let serving = [("192.168.9.1", "lo"), ("10.0.1.20", "eth0"), ("10.0.1.50", "eth0")];
            let bridged = [("10.0.1.50", BRIDGE_TUNNEL), ("10.0.1.51", BRIDGE_TUNNEL)];
            for (address, interface) in serving.into_iter().chain(bridged) {
                ip(&format!("addr add {address}/32 dev {interface} scope host"));
            }

            let report = run(Some(&config), Scope::KeepService).await.unwrap();
            let expected = serving.map(|(address, interface)| CloudAddress {
                ip: address.parse().unwrap(),
                interface: interface.to_owned(),
            });
            assert_eq!(report.serving, expected);
            let left = ip("-oneline addr");
            for (address, _) in serving {
                assert_eq!(left.matches(&format!("{address}/")).count(), 1, "{left}");
            }
            assert!(!left.contains("10.0.1.51/") && !left.contains("10.0.1.60/"), "{left}");

            let report = run(Some(&config), Scope::All).await.unwrap();
            assert_eq!(
                report.removed,
                serving.map(|(address, _)| format!("the address {address}"))
            );
        });
    }

    #[test]
    fn after_a_crash_only_the_announced_vips_are_removed_even_if_their_fence_is_gone() {
        isolated(None, async {
            let text = r#"cluster = "c"
nodes = [
  { name = "a", links = ["10.0.1.10:1"] },
  { name = "b", links = ["10.0.1.11:1"] },
  { name = "w", links = ["10.0.1.12:1"], role = "witness" },
]
[[groups]]
name = "web"
priority = { a = 2, b = 1 }
addresses = [{ kind = "announced", ip = "10.0.1.60" }, { kind = "announced", ip = "10.0.1.61" }]
"#;
            let config = vipward_config::parse(text, "vipward.toml").unwrap();
            let removed = async || remove_announced(Some(&config)).await.unwrap().removed;
            let add_expiring = |address: &str| {
                ip(&format!("addr add {address} dev eth0 valid_lft 600 preferred_lft 600"));
            };

            // The second VIP has left the file since the daemon read it.
            let vips: [IpAddr; 2] = ["10.0.1.60", "2001:db8::60"].map(|ip| ip.parse().unwrap());
            drop(serve(&vips).await);
            ip("addr add 10.0.1.61/32 dev eth0"); // By keepalived.
            ip("addr add 10.0.1.50/32 dev eth0 scope host"); // A cloud VIP.
            add_expiring("10.0.1.10/32"); // By DHCP.

            assert_eq!(removed().await, ["the address 10.0.1.60", "the address 2001:db8::60"]);
            assert!(LeftoverTables::open().unwrap().fences(vips[0]).unwrap());

            add_expiring("10.0.1.60/32");
            for (family, name) in LeftoverTables::FENCE {
                assert!(LeftoverTables::open().unwrap().delete(family, name).unwrap());
            }
            assert_eq!(removed().await, ["the address 10.0.1.60"]);

            let left = ip("addr");
            assert!(!left.contains("10.0.1.60/") && !left.contains("2001:db8::60/"), "{left}");
            for kept in ["10.0.1.61/", "10.0.1.50/", "10.0.1.10/"] {
                assert!(left.contains(kept), "{left}");
            }
        });
    }

    #[test]
    fn cleanup_without_the_capability_is_refused() {
        isolated(Some("-net_admin"), async {
            assert!(matches!(run(None, Scope::All).await, Err(CleanupError::NotPermitted)));

            // The unit runs this on every node, including a witness.
            assert!(remove_announced(None).await.unwrap().failed.is_empty());
        });
    }

    #[test]
    fn a_shutdown_removes_the_vip_and_its_fence_unless_another_program_added_the_vip() {
        isolated(None, async {
            let vip = IpAddr::from([10, 0, 1, 60]);
            let is_fenced = || LeftoverTables::open().unwrap().fences(vip).unwrap();
            drop(serve(&[vip]).await);
            ip("addr add 10.0.1.60/24 dev eth0");
            remove_unused_fence(&Owner::default()).await;
            assert!(is_fenced());
            ip("addr del 10.0.1.60/24 dev eth0");
            ip("addr replace 10.0.1.60/32 dev eth0 scope host valid_lft 600 preferred_lft 600");
            remove_unused_fence(&Owner::default()).await;
            assert!(!is_fenced());
            assert!(!ip("addr").contains("10.0.1.60/"));
        });
    }
}
