//! Detects notify commands that move an address through a cloud API.

use crate::FileResolver;
use crate::command::ScriptCommand;
use crate::merge::{MergedGroup, NodeGroup};
use crate::note::ConfLocation;

/// The way in which a notify command moves an address.
#[derive(Clone, Debug, Eq, PartialEq)]
enum AddressMove {
    /// By an elastic IP, with its allocations as far as they are known.
    ElasticIp(Vec<String>),
    /// By secondary private addresses.
    SecondaryIp,
    /// By routes in these tables, to these destinations.
    Route { tables: Vec<String>, destinations: Vec<String> },
    /// By a cloud that vipward does not know.
    Other(&'static str),
}

/// What else names a call of a cloud.
const CLOUDS: [(&str, &str); 12] = [
    ("floating_ips", "DigitalOcean or Hetzner"),
    ("reserved_ips", "DigitalOcean"),
    ("doctl ", "DigitalOcean"),
    ("hcloud", "Hetzner"),
    ("robot-ws.your-server.de", "Hetzner"),
    ("gcloud ", "Google Cloud"),
    ("googleapis", "Google Cloud"),
    ("az network", "Azure"),
    ("aliyun ", "Alibaba Cloud"),
    ("openstack ", "OpenStack"),
    ("linode", "Linode"),
    ("scaleway", "Scaleway"),
];

/// The addresses that the notify commands of a group move.
#[derive(Default)]
pub(crate) struct AddressHooks {
    pub(crate) elastic: Option<(ConfLocation, Vec<String>)>,
    pub(crate) route: Option<(ConfLocation, Vec<String>, Vec<String>)>,
    pub(crate) secondary: bool,
    pub(crate) other: Option<(ConfLocation, &'static str)>,
    /// Their lines: they are no hooks of vipward's.
    pub(crate) at: Vec<ConfLocation>,
}

impl AddressHooks {
    /// What the commands of a group move.
    pub(crate) fn of(unit: &MergedGroup<'_>, resolver: &dyn FileResolver) -> Self {
        let mut found = Self::default();
        for (notify, _) in unit.parts.iter().flatten().flat_map(NodeGroup::notify) {
            let program = notify.command.words.first().map_or("", String::as_str);
            let script = resolver.script(program);
            let Some(mover) = mover(&notify.command, script.as_deref()) else { continue };
            let at = || notify.at.clone();
            let add = |all: &mut Vec<String>, more: Vec<String>| {
                let new = more.into_iter().filter(|it| !all.contains(it)).collect::<Vec<_>>();
                all.extend(new);
            };
            match mover {
                AddressMove::ElasticIp(ids) => {
                    add(&mut found.elastic.get_or_insert_with(|| (at(), Vec::new())).1, ids)
                }
                AddressMove::SecondaryIp => found.secondary = true,
                AddressMove::Route { tables, destinations } => {
                    let route = found.route.get_or_insert_with(|| (at(), Vec::new(), Vec::new()));
                    add(&mut route.1, tables);
                    add(&mut route.2, destinations);
                }
                AddressMove::Other(cloud) => {
                    found.other.get_or_insert_with(|| (at(), cloud));
                    continue;
                }
            }
            found.at.push(notify.at.clone());
        }
        found
    }
}

/// What a hook moves, by its arguments and by its script's text where that is at hand.
fn mover(run: &ScriptCommand, script: Option<&str>) -> Option<AddressMove> {
    let text = format!("{}\n{}", run.line, script.unwrap_or_default());
    let allocations = ids(&text, "eipalloc-");
    let tables = ids(&text, "rtb-");
    if !allocations.is_empty()
        || text.contains("associate-address")
        || text.contains("associate_address")
    {
        return Some(AddressMove::ElasticIp(allocations));
    }
    if !tables.is_empty() || text.contains("replace-route") || text.contains("replace_route") {
        return Some(AddressMove::Route { tables, destinations: destinations(&text) });
    }
    if text.contains("assign-private-ip-addresses") || text.contains("assign_private_ip_addresses")
    {
        return Some(AddressMove::SecondaryIp);
    }
    if let Some((_, cloud)) = CLOUDS.iter().find(|(word, _)| text.contains(word)) {
        return Some(AddressMove::Other(cloud));
    }
    // What it is called, where nothing else is known.
    let program =
        run.words.iter().map(|word| word.rsplit('/').next().unwrap_or(word).to_lowercase());
    let named = |name: String| {
        let parts: Vec<&str> = name.split(|c: char| !c.is_ascii_alphanumeric()).collect();
        parts.contains(&"eip") || parts.contains(&"elastic") || parts.contains(&"elasticip")
    };
    let mut names = program.take(2);
    names.any(named).then(|| AddressMove::ElasticIp(Vec::new()))
}

/// The ids with that beginning, each once.
fn ids(text: &str, prefix: &str) -> Vec<String> {
    let mut found: Vec<String> = Vec::new();
    for (at, _) in text.match_indices(prefix) {
        let rest = text.get(at + prefix.len()..).unwrap_or_default();
        let end = rest.find(|c: char| !c.is_ascii_alphanumeric()).unwrap_or(rest.len());
        let id = rest.get(..end).unwrap_or_default();
        // An example's xxxx is none.
        if !id.is_empty()
            && id.chars().all(|c| c.is_ascii_hexdigit())
            && !found.iter().any(|it| it.ends_with(id))
        {
            found.push(format!("{prefix}{id}"));
        }
    }
    found
}

/// IPv4 prefixes.
fn destinations(text: &str) -> Vec<String> {
    let part = |c: char| c.is_ascii_digit() || c == '.' || c == '/';
    let mut found: Vec<String> = Vec::new();
    for word in text.split(|c: char| !part(c)) {
        let Some((ip, length)) = word.split_once('/') else { continue };
        let is_prefix = ip.parse::<std::net::Ipv4Addr>().is_ok()
            && length.parse::<u8>().is_ok_and(|it| it <= 32);
        if is_prefix && !found.iter().any(|it| it == word) {
            found.push(word.to_owned());
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::split;

    fn of(line: &str, script: Option<&str>) -> Option<AddressMove> {
        mover(&ScriptCommand { line: line.to_owned(), words: split(line).unwrap() }, script)
    }

    #[test]
    fn hooks_that_move_an_address_are_known() {
        assert_eq!(
            of("/x/eip.sh eipalloc-0aaa", None),
            Some(AddressMove::ElasticIp(vec!["eipalloc-0aaa".into()]))
        );
        assert_eq!(
            of("/etc/keepalived/take-elastic-ip.sh", None),
            Some(AddressMove::ElasticIp(vec![]))
        );
        assert_eq!(
            of("/x/m.sh", Some("aws ec2 assign-private-ip-addresses --x")),
            Some(AddressMove::SecondaryIp)
        );
        let route = AddressMove::Route {
            tables: vec!["rtb-0ab".into()],
            destinations: vec!["10.9.9.9/32".into()],
        };
        assert_eq!(of("/x/m.sh", Some("replace-route rtb-0ab 10.9.9.9/32")), Some(route));
        assert_eq!(
            of("/x/m.sh", Some("hcloud floating-ip assign")),
            Some(AddressMove::Other("Hetzner"))
        );
        assert_eq!(of("/etc/keepalived/notify.sh MASTER", None), None);
        assert_eq!(of("/usr/local/bin/recipe.sh", None), None);
    }
}
