//! Divides the VIPs into groups: one for all of them, or one for each with `--active-active`.

use std::net::IpAddr;

use vipward_sys::http::HttpTarget;

use super::options::{ClusterArgs, duplicate};
use super::values::{Balancer, ProbeArg, Vip};

/// The name of a cluster's only group, and the prefix of the names of several.
const NAME: &str = "web";

pub(super) struct Group {
    pub(super) name: String,
    pub(super) vips: Vec<Vip>,
    /// The indices of the load balancers, highest priority first.
    pub(super) ranking: Vec<usize>,
    /// The requested URL. The plan's `service` has the probe that is written.
    pub(super) probe: Option<HttpTarget>,
}

/// The groups that the complete and validated options describe.
pub(super) fn plan(args: &ClusterArgs) -> Result<Vec<Group>, String> {
    let group = |(index, vips): (usize, &[Vip])| {
        let (name, ranking) = match args.active_active {
            true => (numbered_name(index), rotated_ranking(args, index)),
            false => (NAME.to_owned(), (0..args.nodes.len()).collect()),
        };
        Ok(Group { name, vips: vips.to_vec(), ranking, probe: probe(args, index, vips)? })
    };

    args.vips_by_group().enumerate().map(group).collect()
}

/// The name of a group in an active-active cluster.
pub(super) fn numbered_name(index: usize) -> String {
    format!("{NAME}-{}", index + 1)
}

/// The ranking for the VIP at `index`. Each address family rotates separately, because a client may have only one.
fn rotated_ranking(args: &ClusterArgs, index: usize) -> Vec<usize> {
    let has_same_family = |vip: &&Vip| vip.is_ipv6() == args.vips[index].is_ipv6();
    let position = args.vips[..index].iter().filter(has_same_family).count();
    let family_size = args.vips.iter().filter(has_same_family).count();

    let mut ranking: Vec<usize> = (0..args.nodes.len()).collect();
    ranking.rotate_left(position % args.nodes.len());

    // A load balancer without a VIP of its own takes over first, which keeps the VIPs on different hosts.
    ranking[1..].sort_by_key(|node| *node < family_size);
    ranking
}

/// The probe of the group at `index`. A single `--probe` without a URL applies to every group.
fn probe(args: &ClusterArgs, index: usize, vips: &[Vip]) -> Result<Option<HttpTarget>, String> {
    match args.probes.get(index).or(args.probes.first()) {
        None => Ok(args.default_probe(vips).filter(|_| !args.no_probe)),
        Some(ProbeArg::Url(url)) => Ok(Some(url.as_ref().clone())),
        Some(ProbeArg::Auto) => args.default_probe(vips).map(Some).ok_or_else(|| {
            let required = match args.active_active {
                true => "a URL for each VIP, as in `--probe http://203.0.113.1/ --probe http://203.0.113.2/`",
                false => "a URL, such as http://203.0.113.1/",
            };
            format!("--probe requires {required}, because the VIP's address or protocol is not known")
        }),
    }
}

/// Checks that the options that have a value so far suit the layout.
pub(super) fn validate(args: &ClusterArgs) -> Result<(), String> {
    if args.active_active {
        validate_active_active(args)?;
        validate_probes(args)
    } else if args.probes.len() > 1 {
        Err("a group has only one probe; specify --probe once, or add --active-active".to_owned())
    } else {
        Ok(())
    }
}

fn validate_active_active(args: &ClusterArgs) -> Result<(), String> {
    let count = |is_counted: fn(&Vip) -> bool| args.vips.iter().filter(|it| is_counted(it)).count();
    let (ipv4, ipv6) = (count(|it| !it.is_ipv6()), count(Vip::is_ipv6));
    let elastic = count(|it| it.allocation_id().is_some());

    let problem = if args.balancer == Some(Balancer::Lvs) {
        "requires nginx or HAProxy, because the real servers of LVS can route their replies to only one director"
    } else if args.vips.len() == 1 {
        "requires at least two VIPs; specify one for each load balancer"
    } else if args.vips.iter().any(Vip::is_range) {
        "requires each route's destination to be a single address, which DNS can publish"
    } else if ipv4 == 1 || ipv6 == 1 {
        "requires at least two VIPs of each address family that is used, so that every client has a second address"
    } else if ![0, ipv4].contains(&elastic) {
        "cannot mix Elastic IPs with private IPv4 VIPs, because all VIPs share one DNS name; add the private VIPs to \
         vipward.toml later"
    } else {
        return Ok(());
    };
    Err(format!("--active-active {problem} (docs/zones.md)"))
}

/// A probe that reaches the VIP of a different group would pass while its own VIP is down.
fn validate_probes(args: &ClusterArgs) -> Result<(), String> {
    if args.vips.is_empty() || matches!(args.probes[..], [] | [ProbeArg::Auto]) {
        return Ok(());
    }

    let advice =
        "specify one probe for each VIP, in the same order, with that VIP's address in the URL";
    if args.probes.len() != args.vips.len() {
        return Err(format!(
            "--active-active probes each of the {} VIPs separately; {advice}",
            args.vips.len()
        ));
    }

    let hosts = || args.probes.iter().map(ProbeArg::host);
    if let Some(host) = duplicate(hosts().flatten().map(str::to_lowercase)) {
        return Err(format!("two probes request {host}; {advice}"));
    }

    for (host, own) in hosts().zip(&args.vips) {
        if let Some(ip) = host.and_then(|it| it.parse::<IpAddr>().ok())
            && args.vips.iter().any(|vip| vip != own && vip.local_ip() == Some(ip))
        {
            return Err(format!(
                "the probe of {ip} is in the position of a different VIP; {advice}"
            ));
        }
    }
    Ok(())
}
