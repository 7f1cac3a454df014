//! The part of `vipward check --cloud` that compares the LVS services with what a VPC can deliver.

use std::net::{IpAddr, SocketAddr};

use vipward_config::{Address, Config, Lvs, LvsForward, LvsServiceName};
use vipward_core::NodeId;

/// Warnings for a director on EC2. The preflight tests the source/destination check.
pub(super) fn warnings(config: &Config, me: NodeId) -> Vec<&'static str> {
    let Some(lvs @ Lvs { group, services, .. }) = config.lvs_of(me) else { return Vec::new() };
    let addresses = config.groups.get(group.index()).map_or(&[][..], |group| &group.addresses);
    let is_ec2 = |it: &Address| !matches!(it, Address::Announced { .. } | Address::Command { .. });
    if !addresses.iter().any(is_ec2) {
        return Vec::new();
    }

    let (nat, direct) =
        (lvs.uses(LvsForward::Nat), lvs.uses(LvsForward::Direct) || lvs.uses(LvsForward::Tunnel));
    let has_private_vip = services.iter().any(|service| match service.name {
        LvsServiceName::At(_, at) => addresses.iter().any(|it| it.ip() == Some(at.ip())),
        LvsServiceName::Mark(_) | LvsServiceName::Mark6(_) => false,
    });
    let has_client_route = addresses.iter().any(|it| {
        matches!(it, Address::Route { destination, on_loopback: None, .. } if !destination.is_default())
    });

    let warnings = [
        (
            lacks_service(config, lvs, me),
            "no declared service has the address at which the Elastic IP arrives, so its clients depend on your own \
             translation; otherwise, use address = \"self:PORT\"",
        ),
        (
            nat && has_private_vip && !has_client_route,
            "clients inside the VPC are not served, because the VPC's local route takes the real servers' replies \
             past the director; add a route for each client subnet to the group (docs/lvs.md, NAT)",
        ),
        (
            nat,
            "not tested: the real servers' security groups must allow the clients' addresses, and the directors' \
             must allow the real servers' replies (docs/lvs.md, Security groups)",
        ),
        (
            direct,
            "direct routing and tunnelling serve no client on the internet, because an Elastic IP does not \
             translate a real server's replies; use NAT for such clients",
        ),
        (
            direct,
            "not tested: the real servers need a disabled source/destination check, and security groups that \
             allow the clients' addresses (docs/lvs.md, Security groups)",
        ),
    ];
    warnings.into_iter().filter_map(|(applies, text)| applies.then_some(text)).collect()
}

/// Whether an Elastic IP arrives at an address for which no service is declared.
fn lacks_service(config: &Config, lvs: &Lvs, me: NodeId) -> bool {
    let Some((group, node)) =
        config.groups.get(lvs.group.index()).zip(config.nodes.get(me.index()))
    else {
        return false;
    };
    let arrivals: Vec<_> = group.elastic_arrivals(&node.name).collect();

    let is_served = |arrival: &Option<IpAddr>| {
        let is_self = arrival.is_none() || !arrivals.contains(&None);
        lvs.services.iter().any(|service| match service.name {
            LvsServiceName::At(_, at) if at.ip().is_unspecified() => is_self,
            LvsServiceName::At(_, at) => {
                Some(at.ip()) == arrival.or(node.links.first().map(SocketAddr::ip))
            }
            LvsServiceName::Mark(_) | LvsServiceName::Mark6(_) => true,
        })
    };
    !lvs.services.is_empty() && !arrivals.iter().all(is_served)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn warned(routes: &[&str], forward: &str, node: u8) -> String {
        let route = |to: &&str| {
            format!(", {{ kind = 'route', destination = '{to}', route_tables = ['rtb-1'] }}")
        };
        let routes: String = routes.iter().map(route).collect();
        let text = format!(
            "cluster = 'c'
            nodes = [
              {{ name = 'a', links = ['10.0.1.10:1'] }},
              {{ name = 'b', links = ['10.0.1.11:1'] }},
              {{ name = 'w', links = ['10.0.1.12:1'], role = 'witness' }},
            ]
            cloud = {{ provider = 'aws', region = 'eu-west-1' }}
            lvs.services = [{{ address = '10.0.1.50:80', forward = '{forward}', servers = [{{ address = '10.0.2.11' }}] }}]
            [[groups]]
            name = 'web'
            priority = {{ a = 2, b = 1 }}
            addresses = [{{ kind = 'secondary-ip', ip = '10.0.1.50' }}{routes}]"
        );

        warnings(&vipward_config::parse(&text, "vipward.toml").unwrap(), NodeId(node)).join("\n")
    }

    #[test]
    fn a_director_is_warned_about_the_clients_that_its_layout_cannot_serve() {
        assert!(warned(&["0.0.0.0/0"], "nat", 0).contains("clients inside the VPC"));
        let complete = warned(&["0.0.0.0/0", "10.0.9.0/24"], "nat", 0);
        assert!(complete.starts_with("not tested") && complete.contains("security groups"));
        assert!(warned(&[], "direct", 0).contains("no client on the internet"));
        assert_eq!(warned(&[], "direct", 2), "");
    }
}
