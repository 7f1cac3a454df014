//! Selects the request with which a drill measures each group that it affects.

use std::collections::BTreeMap;
use std::net::IpAddr;

use vipward_config::{Address, Config, Group};
use vipward_sys::http::HttpTarget;

/// The request for each group that has one, by the group's name.
pub(super) type Targets = BTreeMap<String, HttpTarget>;

/// The requests for a fault on the master of the groups `led`. A fault on a standby must disturb no group, so all
/// groups are measured then.
pub(super) fn select(config: &Config, led: &[String]) -> Targets {
    let groups: Vec<&Group> = config.groups.iter().filter(|group| !group.gone).collect();
    let preferred = config.drills.as_ref().and_then(|drills| drills.probe.as_ref());

    let affected = groups.iter().filter(|group| led.is_empty() || led.contains(&group.name));
    let target = |group: &&Group| {
        let preferred = preferred.filter(|target| groups.len() == 1 || reaches(target, group));
        let target = preferred.or(group.probe.as_ref().map(|probe| &probe.target))?;
        Some((group.name.clone(), target.clone()))
    };
    affected.filter_map(target).collect()
}

/// Whether the configuration shows that `target` is on a VIP of `group`.
fn reaches(target: &HttpTarget, group: &Group) -> bool {
    let ip = target.host().and_then(|host| host.parse::<IpAddr>().ok());
    let is_vip = |address: &Address| match address {
        Address::SecondaryIp { ip: vip, .. } | Address::Announced { ip: vip, .. } => {
            ip == Some(*vip)
        }
        Address::Route { on_loopback, .. } => ip.is_some() && ip == *on_loopback,
        Address::ElasticIp { .. } | Address::Command { .. } => false,
    };

    group.probe.as_ref().is_some_and(|probe| probe.target.host() == target.host())
        || group.current_addresses().any(|(_, address)| is_vip(address))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODES: &str = r#"cluster = "c"
nodes = [
  { name = "a", links = ["10.0.1.10:1"] },
  { name = "b", links = ["10.0.1.11:1"] },
  { name = "d", links = ["10.0.1.12:1"] },
]
"#;

    /// Each of `probes` is the `probe.http` of a group `web-N` with the VIP `10.0.1.5N`, or empty for none.
    fn selected(probes: &[&str], of_drills: &str, led: &[&str]) -> Vec<String> {
        let key = |key: &str, url: &str| match url {
            "" => String::new(),
            url => format!("{key} = 'http://{url}'\n"),
        };
        let mut text = format!("{NODES}[drills]\n{}", key("probe", of_drills));
        for (number, probe) in (1..).zip(probes) {
            text += &format!(
                "[[groups]]\nname = 'web-{number}'\npriority = {{ a = 2, b = 1 }}\n\
                 addresses = [{{ kind = 'announced', ip = '10.0.1.5{number}' }}]\n{}",
                key("probe.http", probe)
            );
        }

        let config = vipward_config::parse(&text, "vipward.toml").unwrap();
        let led: Vec<String> = led.iter().map(|&name| name.to_owned()).collect();
        let describe = |(group, it): (String, HttpTarget)| {
            format!("{group} {}{}", it.host().unwrap(), it.path())
        };
        select(&config, &led).into_iter().map(describe).collect()
    }

    #[test]
    fn each_affected_group_is_measured_on_its_own_vip() {
        let probes = ["192.0.2.1/", "192.0.2.2/"];
        assert_eq!(selected(&probes, "", &["web-2"]), ["web-2 192.0.2.2/"]);
        assert_eq!(selected(&probes, "192.0.2.1/up", &["web-2"]), ["web-2 192.0.2.2/"]);
        assert_eq!(
            selected(&probes, "192.0.2.1/up", &[]),
            ["web-1 192.0.2.1/up", "web-2 192.0.2.2/"]
        );
    }

    #[test]
    fn the_probe_of_drills_measures_only_a_group_that_it_is_known_to_reach() {
        let both = ["web-1", "web-2"];
        assert_eq!(selected(&["", ""], "10.0.1.52/up", &both), ["web-2 10.0.1.52/up"]);
        assert_eq!(selected(&["", ""], "shop.example/up", &both), [""; 0]);
        assert_eq!(
            selected(&["10.0.1.51/"], "shop.example/up", &["web-1"]),
            ["web-1 shop.example/up"]
        );
    }
}
