//! Combines the parsed files of all nodes into the plan of one cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use crate::differences::differences;
use crate::dropped::dropped;
use crate::groups::GroupPlanner;
use crate::lex::lines;
use crate::links::{balancers, example, usable};
use crate::merge::{MergedGroup, NodeGroup, units};
use crate::node::{Node, node};
use crate::note::{ConfLocation, ImportError, Note, NoteKind, shown};
use crate::notify::hooks;
use crate::plan::{Annotated, Gaps, Plan, PlannedAddress, Voter, name};
use crate::review::review;
use crate::secrets::SECRET_BLOCKS;
use crate::tracking::checks;
use crate::{FileResolver, ImportOptions, NodeConf, lvs};

/// The maximum number of voters in a cluster.
const MAX_VOTERS: usize = 9;
const MAX_GROUPS: usize = 64;
/// The range of heartbeat intervals that vipward accepts.
const HEARTBEAT_RANGE: (Duration, Duration) = (Duration::from_millis(10), Duration::from_secs(10));
/// The shortest heartbeat interval that is worthwhile in a cloud, and vipward's default.
const CLOUD_HEARTBEAT: Duration = Duration::from_millis(200);
const MISSES_RANGE: (u32, u32) = (2, 10);

/// Plans the vipward cluster that behaves as keepalived does with these files.
pub(crate) fn plan(
    sources: &[NodeConf],
    resolver: &dyn FileResolver,
    options: &ImportOptions,
) -> Result<Plan, ImportError> {
    let nodes = nodes(sources, resolver)?;
    let units = units(&nodes);
    let first = units.first().and_then(MergedGroup::first);
    let Some(start) = first.map(|part| &part.at).or_else(|| lvs::first_server(&nodes)) else {
        let file = shown(sources.first().map_or("", |source| source.text.name.as_str()));
        let why = "has no vrrp_instance or virtual_server; check that it is the right file";
        return Err(ImportError::whole(format!("{file} {why}")));
    };

    if let Some((node, source)) =
        nodes.iter().zip(sources).find(|(node, _)| first.is_some() && node.instances.is_empty())
    {
        let why = format!(
            "{} (node {}) has no vrrp_instance, unlike the other files; check that it is the \
             right file",
            shown(&source.text.name),
            node.name
        );
        return Err(ImportError::whole(why));
    }
    if units.len() > MAX_GROUPS {
        let why = format!(
            "the files define {} groups, but vipward supports at most {MAX_GROUPS}; split them \
             into several clusters",
            units.len()
        );
        return Err(ImportError::whole(why));
    }

    let mut gaps = Gaps::default();
    let mut notes: Vec<Note> = Vec::new();
    let columns: Vec<_> = match first {
        Some(_) => units.iter().flat_map(MergedGroup::columns).collect(),
        None => vec![vec![None; nodes.len()]],
    };
    let mut voters = balancers(&nodes, &columns, &options.links, &mut gaps)?;
    let holders = voters.len();

    if let Some(unknown) =
        options.links.keys().find(|name| !voters.iter().any(|it| it.name.value == **name))
    {
        let names: Vec<&str> = voters.iter().map(|it| it.name.value.as_str()).collect();
        let why = format!("--link {unknown}=...: unknown node; the nodes are {}", names.join(", "));
        return Err(ImportError::whole(why));
    }

    if options.arbiter.is_some() && holders != 2 {
        let why =
            format!("--arbiter requires two nodes, but the files describe {holders}; omit it");
        return Err(ImportError::whole(why));
    }
    if holders == 2 && options.arbiter.is_none() {
        let moving = units.iter().flat_map(|unit| &unit.parts).flatten();
        let moving = moving.flat_map(|part| &part.instances).flat_map(|it| &it.addresses);
        let moving: Vec<IpAddr> = moving.map(|it| it.ip).collect();
        voters.push(witness(&voters, &moving, start, options, &mut gaps)?);
    }
    if voters.len() > MAX_VOTERS {
        let why = format!(
            "the files describe {} nodes, but vipward supports at most {MAX_VOTERS}; remove some \
             nodes",
            voters.len()
        );
        return Err(ImportError::whole(why));
    }

    let balancers = voters.get(..holders).unwrap_or(&voters).to_vec();
    let mut groups = GroupPlanner::new(options, &balancers, &mut gaps);
    groups.look_for_aws(&units);
    let mut all = units.iter().map(|unit| groups.group(unit)).collect::<Result<Vec<_>, _>>()?;
    let (place, aws) = (groups.place, groups.aws);

    let is_ec2s = |it: &Annotated<Option<PlannedAddress>>| {
        it.value.as_ref().is_some_and(|it| !matches!(it, PlannedAddress::Announced { .. }))
    };
    let has_ec2s = all.iter().flat_map(|group| &group.addresses).any(is_ec2s);
    let mut provider = Annotated::new("aws");
    match (place, aws) {
        (Some(gap), _) => {
            let why = "confirm the provider that moves the VIPs";
            provider = provider.note(Note { kind: gap, ..Note::aside(why) });
        }
        (None, Some(why)) => provider = provider.aside(&format!("based on {why}")),
        (None, None) => {}
    }

    let checks = checks(&units, &nodes, &all, &mut notes, &mut gaps)?;
    let hooks = hooks(&units, &nodes, &all, &mut notes, &mut gaps);
    let region = has_ec2s.then(|| region(&units, &mut notes, &mut gaps)).flatten();
    let (heartbeat, misses) = timing(&nodes, has_ec2s);
    if first.is_none() {
        all.push(lvs::group(&balancers, start, &mut gaps));
    }
    let lvs = lvs::plan(&nodes, &balancers, &mut gaps);
    let dropped = dropped(&nodes, &mut notes, &mut gaps);

    // A note that several nodes have is reported for the first.
    let mut reported: BTreeSet<&str> = BTreeSet::new();
    for node in &nodes {
        let new = node.notes.iter().filter(|note| !reported.contains(note.text.as_str()));
        notes.extend(new.map(|note| gaps.number(note.clone())));
        reported.extend(node.notes.iter().map(|note| note.text.as_str()));
    }
    notes.extend(differences(&nodes).into_iter().map(|note| gaps.number(note)));

    notes.sort_by_key(|note| note.at.clone());
    voters.sort_by_key(|voter| (voter.witness, voter.name.value.clone()));
    all.iter_mut().for_each(|group| group.priority.value.sort());

    let cluster = match first {
        Some(part) => {
            let what = if part.sync.is_some() { "vrrp_sync_group" } else { "vrrp_instance" };
            Annotated::new(name(part.name, &[]))
                .aside(&format!("guessed from the name of the first {what}"))
        }
        None => Annotated::new("lvs".to_owned()),
    };

    let mut directives = nodes.iter().flat_map(|node| &node.dropped);
    let key = directives.find(|directive| SECRET_BLOCKS.contains(&directive.keyword.as_str()));
    let key = key.map_or_else(
        || Annotated::new(()).aside("generate it with `vipward keygen`"),
        |block| {
            let replaced = if block.keyword == "auth_hmac" { "auth_hmac" } else { "auth_pass" };
            Annotated::new(())
                .lines(&block.at, block.end)
                .aside(&format!("replaces {replaced}; generate it with `vipward keygen`"))
        },
    );

    Ok(Plan {
        cluster,
        heartbeat,
        misses,
        key,
        voters,
        arbiter: options.arbiter.clone(),
        groups: all,
        provider: Some(provider).filter(|_| has_ec2s),
        region,
        checks,
        hooks,
        lvs,
        notes,
        dropped,
        gaps: gaps.count,
    })
}

/// Parses each node's file. A shared file is parsed once for each host name in its `@` conditions.
fn nodes(sources: &[NodeConf], resolver: &dyn FileResolver) -> Result<Vec<Node>, ImportError> {
    let mut nodes: Vec<Node> = Vec::new();
    for source in sources {
        let names = match (&source.node, sources.len()) {
            (Some(node), _) if name(node, &[]) != *node => {
                let why = "is not a valid node name; use 1 to 63 letters, digits, '.', '-' or \
                           '_', starting with a letter or digit";
                return Err(ImportError::whole(format!("{} {why}", shown(node))));
            }
            (Some(node), _) => vec![node.clone()],
            (None, 1) => lines(&source.text, "", resolver)?.names,
            (None, _) => {
                let why = format!(
                    "{} has no node name; with several files, pass each as NAME=FILE",
                    shown(&source.text.name)
                );
                return Err(ImportError::whole(why));
            }
        };

        // A file without any node name is treated as the file of one node.
        let nobody = names.is_empty();
        let names = if nobody { vec!["lb-a".to_owned()] } else { names };
        for name in names {
            if nodes.iter().any(|node| node.name == name) {
                return Err(ImportError::whole(format!(
                    "node {} is given twice; pass one file per node",
                    shown(&name)
                )));
            }

            let mut node = node(&source.text, &name, resolver)?;
            review(&mut node, resolver);
            if nobody {
                let at = ConfLocation { file: source.text.name.as_str().into(), line: 1 };
                let why = format!(
                    "no node name was given for this file, so {name} is used; set the name with \
                     NAME=FILE"
                );
                node.notes.push(Note::info(&at, why));
            }

            nodes.push(node);
            if nodes.len() > MAX_VOTERS {
                return Err(ImportError::whole(format!(
                    "vipward supports at most {MAX_VOTERS} nodes; remove some nodes"
                )));
            }
        }
    }

    report_unknown_hosts(&mut nodes);
    Ok(nodes)
}

/// keepalived evaluates `@` conditions with the host's name, which may differ from the name in `NAME=FILE`.
fn report_unknown_hosts(nodes: &mut [Node]) {
    let names: Vec<String> = nodes.iter().map(|node| node.name.clone()).collect();

    for node in nodes {
        for (host, at) in node.conditions.iter().filter(|(host, _)| !names.contains(host)) {
            let why = format!(
                "no node is named {}, so its @ lines are dropped, and its @^ lines apply to all nodes; use the host \
                 names in NAME=FILE, or pass a shared file once and without a name",
                shown(host)
            );
            node.notes.push(Note::warning(at, why));
        }
    }
}

/// Plans the witness, which has no counterpart in keepalived.
fn witness(
    voters: &[Voter],
    moving: &[IpAddr],
    at: &ConfLocation,
    options: &ImportOptions,
    gaps: &mut Gaps,
) -> Result<Voter, ImportError> {
    const PORT: u16 = 7400;
    let linked = |ip: IpAddr| voters.iter().any(|it| it.links.value.iter().any(|at| at.ip() == ip));
    let taken: Vec<String> = voters.iter().map(|it| it.name.value.clone()).collect();
    let six = voters.first().and_then(|it| it.links.value.first()).is_some_and(|it| it.is_ipv6());

    let fault = |ip: IpAddr| {
        if linked(ip) {
            Some("this address belongs to a load balancer, but the witness must be a separate host")
        } else if moving.contains(&ip) {
            Some("this address is a VIP; use the witness's own address")
        } else if ip.is_ipv6() != six {
            Some("the witness and the load balancers must use the same IP version")
        } else if !usable(ip) {
            Some("this is not a usable host address; use the witness's own address")
        } else {
            None
        }
    };
    if let Some((ip, why)) = options.witness.and_then(|ip| Some((ip, fault(ip)?))) {
        return Err(ImportError::whole(format!("--witness {ip}: {why}")));
    }

    let free = (1..=254).map(|host| example(host, six)).find(|ip| fault(*ip).is_none());
    let ip = options.witness.or(free).unwrap_or_else(|| example(1, six));
    let mut links = Annotated::new(vec![std::net::SocketAddr::new(ip, PORT)]);
    if options.witness.is_none() {
        let why = "two nodes need a tiebreaker. Enter the address of a witness (`--witness IP`), \
                   which can be any small or existing host, or import again with a storage \
                   arbiter (`--arbiter s3=BUCKET` or `--arbiter dynamodb=TABLE`)";
        links = links.note(Note::new(gaps.next(), Some(at), why));
    }

    Ok(Voter { name: Annotated::new(name("witness", &taken)), witness: true, links })
}

/// The cluster has one heartbeat interval: the shortest of all. A cloud gets [`CLOUD_HEARTBEAT`], unless `advert_int` is
/// explicitly longer.
fn timing(nodes: &[Node], in_cloud: bool) -> (Annotated<Duration>, Option<Annotated<u32>>) {
    let instances = || nodes.iter().flat_map(|node| &node.instances);
    let Some(first) = instances().min_by_key(|it| it.interval.value) else {
        return (Annotated::new(Duration::from_secs(1)), None);
    };

    let wanted = first.interval.value;
    let for_cloud = in_cloud && (first.interval.at.is_none() || wanted < CLOUD_HEARTBEAT);
    let value = if for_cloud {
        CLOUD_HEARTBEAT
    } else {
        wanted.clamp(HEARTBEAT_RANGE.0, HEARTBEAT_RANGE.1)
    };

    let mut heartbeat = Annotated::new(value).at(first.interval.at.as_ref());
    heartbeat = match &first.interval.at {
        None if for_cloud => heartbeat.aside("vipward's default; keepalived's default is \"1s\""),
        Some(at) if for_cloud => {
            let why = "advert_int was increased, because a shorter interval gains little in a \
                       cloud and risks false failovers";
            heartbeat.note(Note::info(at, why))
        }
        None => heartbeat.aside("keepalived's default advert_int; vipward's default is \"200ms\""),
        Some(at) if wanted != value => heartbeat
            .note(Note::info(at, "advert_int was reduced to vipward's maximum heartbeat_interval")),
        Some(_) => heartbeat.aside("advert_int; vipward's default is \"200ms\""),
    };

    if let Some(other) = instances().find(|it| it.interval.value != wanted) {
        let why = format!(
            "{} has a different advert_int; a cluster has one heartbeat_interval, so the \
             shortest is used",
            shown(&other.name)
        );
        heartbeat =
            heartbeat.note(Note::info(other.interval.at.as_ref().unwrap_or(&other.at), why));
    }

    let said = instances().find(|it| it.misses.at.is_some());
    let misses = match said {
        Some(it) => {
            let value = it.misses.value.clamp(MISSES_RANGE.0, MISSES_RANGE.1);
            let noted = Annotated::new(value).at(it.misses.at.as_ref()).aside("down_timer_adverts");
            let bounds = format!(
                "down_timer_adverts was adjusted to the range of misses, {} to {}",
                MISSES_RANGE.0, MISSES_RANGE.1
            );
            let at = it.misses.at.as_ref().filter(|_| value != it.misses.value);
            Some(noted.note(at.map(|at| Note::info(at, bounds))))
        }
        None => (value < Duration::from_secs(1)).then(|| Annotated::new(3).aside("VRRP's default")),
    };

    (heartbeat, misses)
}

/// Collects the plan's notes for the terminal, in the order of the generated file.
pub(crate) fn findings(plan: &Plan) -> Vec<Note> {
    let mut all: Vec<Note> = plan.cluster.notes.clone();
    all.extend(plan.heartbeat.notes.iter().cloned());
    all.extend(plan.misses.iter().flat_map(|it| it.notes.clone()));
    all.extend(
        plan.voters.iter().flat_map(|it| it.name.notes.iter().chain(&it.links.notes).cloned()),
    );

    for group in &plan.groups {
        all.extend(
            group.name.notes.iter().chain(&group.priority.notes).chain(&group.notes).cloned(),
        );
        all.extend(group.addresses.iter().flat_map(|it| it.notes.clone()));
    }
    for check in &plan.checks {
        all.extend(
            check.name.notes.iter().chain(&check.kind.notes).chain(&check.interval.notes).cloned(),
        );
        all.extend(check.timeout.iter().flat_map(|it| it.notes.clone()));
        all.extend(check.effect.notes.iter().cloned());
    }

    all.extend(
        plan.hooks.lists.iter().flat_map(|(_, commands)| commands).flat_map(|it| it.notes.clone()),
    );
    all.extend(
        plan.lvs
            .iter()
            .flat_map(|it| it.notes.iter().chain(it.sync.iter().flat_map(|it| &it.notes)).cloned()),
    );

    all.extend(plan.notes.iter().cloned());
    all.extend(plan.dropped.iter().map(|(keyword, (at, _), why)| {
        let why = why.map_or_else(String::new, |why| format!(": {why}"));
        Note::info(at, format!("{keyword} is not converted{why}"))
    }));
    all.retain(|note| note.kind != NoteKind::Comment);
    all
}

/// The region that the replaced notify commands name, if they agree.
fn region(
    units: &[MergedGroup<'_>],
    notes: &mut Vec<Note>,
    gaps: &mut Gaps,
) -> Option<Annotated<String>> {
    let mut regions: BTreeMap<&str, &ConfLocation> = BTreeMap::new();
    for (notify, _) in units.iter().flat_map(|it| &it.parts).flatten().flat_map(NodeGroup::notify) {
        for region in &notify.regions {
            regions.entry(region).or_insert(&notify.at);
        }
    }

    let (&first, &at) = regions.first_key_value()?;
    if regions.len() == 1 {
        return Some(
            Annotated::new(first.to_owned()).at(Some(at)).aside("from the notify command"),
        );
    }

    let why = format!(
        "the notify commands call EC2 in several regions ({}), but a cluster uses only one. Set \
         `cloud.region`, and remove the addresses of the other regions",
        Vec::from_iter(regions.into_keys()).join(", ")
    );
    notes.push(gaps.number(Note::gap(at, why)));
    None
}
