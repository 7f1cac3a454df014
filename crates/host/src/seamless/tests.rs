//! Tests of the layout and the rules with a real kernel. `tests/lab` sends traffic through them.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::process::Command;

use vipward_core::bridge::{Action, Bridge, ELEMENT_TIMEOUT, Plan};
use vipward_core::{NodeId, Timestamp};
use vipward_test_support::namespace::{ip, isolated, veth_pair};
use vipward_test_support::sample_config::config_with;

use super::coverage::Exclusion;
use super::elements::{self, Changes, Key};
use super::kernel::{Endpoint, Kernel};
use super::layout::{Layout, Settings};
use super::plans::add_plan;
use super::wire::{GroupReport, Report};
use super::{renewal, ufw};
use crate::Owner;
use crate::nftables::uapi::NFTA_GEN_ID;
use crate::nftables::{Attributes, Batch, Family, MessageType, Socket, find_attribute};

fn settings() -> Settings {
    let addresses = r#""eipalloc-0abc" }, { kind = "secondary-ip", ip = "10.0.1.50" },
        { kind = "secondary-ip", ip = "2001:db8::50" }]
        seamless = true"#;
    let text = config_with(r#""eipalloc-0abc" }]"#, addresses);
    Settings::new(&vipward_config::parse(&text, "vipward.toml").unwrap(), NodeId(0))
}

/// `lb-a` with an Elastic IP, and a secondary address of each family.
pub(super) fn layout() -> Layout {
    Layout {
        settings: settings(),
        address: [10, 0, 1, 10].into(),
        link: 3,
        mtu: 1500,
        services: [].into(),
        adapts_to_ufw: false,
    }
}

fn nft(commands: &str) -> String {
    let output = Command::new("nft").arg(commands).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

fn set_up_uplink() {
    ip("link set lo up");
    veth_pair("eth0", "peer0");
    ip("addr add 10.0.1.10/24 dev eth0");
    ip("route add default via 10.0.1.1");
}

async fn ensure(kernel: &mut Kernel) {
    let peers =
        BTreeMap::from([(NodeId(1), Endpoint { address: [10, 0, 1, 11].into(), mtu: 1400 })]);
    kernel.ensure(&settings(), &peers).await.unwrap();
}

/// Why each port of the secondary IPv4 address is not bridged.
async fn exclusions(kernel: &mut Kernel) -> [Option<Exclusion>; 2] {
    ensure(kernel).await;
    let exclusions = &kernel.installed.as_ref().unwrap().exclusions;
    [80, 443].map(|port| exclusions.get(&([10, 0, 1, 50], port).into()).copied())
}

#[test]
fn a_port_is_bridged_from_its_first_listener_until_dnat_redirects_it() {
    isolated(None, async {
        set_up_uplink();
        let (mut kernel, unused) = (Kernel::default(), Some(Exclusion::NoListener));
        assert_eq!(exclusions(&mut kernel).await, [unused, unused]);
        let listener = TcpListener::bind("0.0.0.0:80").unwrap();
        assert_eq!(exclusions(&mut kernel).await, [None, unused]);

        // Neither the listener's exit nor a restart of the daemon changes that.
        drop(listener);
        let mut kernel = Kernel::default();
        assert_eq!(exclusions(&mut kernel).await, [None, unused]);

        nft("table ip docker { chain output { type nat hook output priority -100; \
             fib daddr type local tcp dport 80 dnat to 172.17.0.2; }; }");
        assert_eq!(exclusions(&mut kernel).await, [Some(Exclusion::Redirected), unused]);
        assert!(!nft("list set ip vipward_bridge services").contains("80"));
    });
}

#[test]
fn a_standby_can_send_from_a_vip_but_does_not_deliver_its_own_packets_to_it() {
    isolated(None, async {
        set_up_uplink();
        ensure(&mut Kernel::default()).await;
        assert!(ip("route get 192.0.2.1 from 10.0.1.50").contains("via 10.0.1.1 dev eth0"));
        assert!(!ip("route get 10.0.1.50").contains("local"));
        let snapshot = vipward_sys::netlink::Netlink::open().unwrap().snapshot().await.unwrap();
        assert!(snapshot.addresses.iter().all(|it| it.ip.to_string() != "10.0.1.50"));
        assert!(nft("list chain ip vipward_bridge route_reply").contains("size set 1310"));
    });
}

#[test]
fn a_daemon_changes_only_its_own_clusters_bridge() {
    isolated(None, async {
        set_up_uplink();
        ensure(&mut Kernel::default()).await;
        let netlink = vipward_sys::netlink::Netlink::open().unwrap();
        let index = async || netlink.link("vipward-bridge").await.unwrap().map(|it| it.index);
        let link = index().await.unwrap();

        let other = Settings { owner: Owner::named("other"), ..settings() };
        let refusal = Kernel::default().ensure(&other, &BTreeMap::new()).await.unwrap_err();
        assert!(refusal.to_string().contains("belongs to the cluster"), "{refusal}");
        Kernel::default().remove(&other.owner).await.unwrap();
        assert_eq!(index().await, Some(link));

        Kernel::default().remove(&settings().owner).await.unwrap();
        assert_eq!(index().await, None);
    });
}

#[test]
fn a_flush_is_noticed_and_a_removal_leaves_nothing() {
    isolated(None, async {
        set_up_uplink();
        let state = || ["rule", "-6 rule", "route show table all type throw"].map(ip);
        let before = state();

        let mut kernel = Kernel::default();
        ensure(&mut kernel).await;
        assert_eq!(nft("list tables"), "table ip vipward_bridge\ntable ip6 vipward_bridge\n");
        for command in ["flush table ip6 vipward_bridge", "flush ruleset"] {
            nft(command);
            kernel.installed.take().unwrap().monitor.damaged().await;
            ensure(&mut kernel).await;
        }

        Kernel::default().remove(&settings().owner).await.unwrap();
        assert_eq!((nft("list tables"), state()), (String::new(), before));
        assert!(!ip("link").contains("vipward"));
    });
}

/// The number of nftables transactions so far.
fn generation(socket: &Socket) -> Vec<u8> {
    let mut request = Batch::default();
    request.add(Family::Ip, MessageType::GetGeneration, &Attributes::default());

    let mut generation = None;
    socket
        .query(request.unframed(), |reply| {
            generation = find_attribute(reply, NFTA_GEN_ID).map(Vec::from)
        })
        .unwrap();
    generation.unwrap()
}

#[test]
fn packets_renew_every_element_and_a_transaction_replaces_them_if_they_are_dropped() {
    isolated(None, async {
        set_up_uplink();
        ip("addr add 2001:db8::10/64 dev eth0 nodad");
        let mut kernel = Kernel::default();
        ensure(&mut kernel).await;
        let (socket, layout) = (Socket::open().unwrap(), kernel.installed.unwrap().layout);

        let (mut changes, mut expected) = (Changes::default(), Vec::new());
        for (_, set) in renewal::sets(&layout) {
            for ip in layout.settings.vips().map(|vip| vip.local(layout.address)) {
                let key =
                    if set.has_ports { SocketAddr::new(ip, 80).into() } else { Key::from(ip) };
                changes.add(&set.name, key, Action::Renew, set.timeout);
                expected.push((set.name.clone(), key));
            }
        }

        // `settled` could expire on a busy machine.
        expected.retain(|(set, _)| set != "settled");
        let has_all = || expected.iter().all(|(set, key)| elements::contains(&socket, set, *key));

        nft(
            "table inet host { chain output { type filter hook output priority 0; policy drop; }; }",
        );
        let before = generation(&socket);
        changes.repeat(&socket, &layout).unwrap();
        assert!(has_all());
        assert_eq!(generation(&socket), before);

        nft(
            "table inet host { chain early { type filter hook output priority raw; policy drop; }; }",
        );
        nft("flush set ip vipward_bridge willing");
        changes.repeat(&socket, &layout).unwrap();
        assert!(has_all());
    });
}

#[test]
fn recent_clients_are_read_for_each_service() {
    isolated(None, async {
        set_up_uplink();
        ensure(&mut Kernel::default()).await;
        nft("add element ip vipward_bridge recent_clients \
             { 10.0.1.50 . 80 . 192.0.2.7, 10.0.1.50 . 443 . 192.0.2.8 }");
        nft("add element ip6 vipward_bridge recent_clients { 2001:db8::50 . 80 . 2001:db8::7 }");

        let socket = Socket::open().unwrap();
        for (service, client) in
            [("10.0.1.50:80", "192.0.2.7"), ("[2001:db8::50]:80", "2001:db8::7")]
        {
            let clients = elements::recent_clients(&socket, service.parse().unwrap());
            assert_eq!(clients, [client.parse::<IpAddr>().unwrap()]);
        }
    });
}

#[test]
fn ufw_sees_the_primary_address_only_if_its_rules_name_no_destination() {
    isolated(None, async {
        let adapts = || ufw::needs_local_destination(&Socket::open().unwrap());
        assert!(!adapts());

        nft("table ip filter { chain ufw-not-local { fib daddr type != local drop; }; \
             chain ufw-before-input { ip daddr 224.0.0.251 accept; }; \
             chain ufw-user-input { ip saddr 10.0.0.0/8 tcp dport 80 accept; }; }");
        assert!(adapts());

        for destination in ["10.0.1.50", "10.0.0.0/8", "10.0.0.0/9"] {
            nft(&format!("add rule ip filter ufw-user-input ip daddr {destination} drop"));
            assert!(!adapts(), "{destination}");
            nft("flush chain ip filter ufw-user-input");
        }

        nft("insert rule ip filter ufw-not-local iifname vipward-bridge return");
        assert!(!adapts());
    });
}

/// A peer that has rebooted without its load balancer drops forwarded packets, so its former clients would hang.
#[test]
fn a_port_is_not_drained_if_the_peer_reports_that_it_does_not_bridge_it() {
    let mut layout = layout();
    let group = layout.settings.groups[0].clone();
    let services: Vec<_> = group.services(layout.address).collect();
    layout.services = services.iter().map(|(_, service)| *service).collect();

    let plan = Plan {
        settled: Action::Leave,
        moving: Action::Leave,
        elsewhere: Action::Leave,
        willing: Action::Leave,
        diverted: vipward_core::DivertedPorts::None,
        suspected: Action::Leave,
        peers: BTreeMap::new(),
    };
    let changes_for = |reports: BTreeMap<NodeId, Report>| {
        let mut changes = Changes::default();
        add_plan(
            &mut changes,
            &plan,
            &group,
            &layout,
            &reports,
            &Bridge::new(Timestamp::from_millis(0)),
        );
        changes
    };
    let peer_bridges = |ports: &[u16]| {
        let bridged = services.iter().filter(|(_, service)| ports.contains(&service.port()));
        let services = bridged.map(|(vip, service)| (vip.alias, service.port()).into()).collect();
        let groups = [(group.name.clone(), GroupReport { services, ..GroupReport::default() })];
        BTreeMap::from([(NodeId(1), Report { groups: groups.into(), ..Report::default() })])
    };
    let undrainable = |ports: &[u16]| {
        let mut changes = Changes::default();
        for (_, service) in &services {
            let is_listed = ports.contains(&service.port());
            let action = if is_listed { Action::Renew } else { Action::Remove };
            changes.add("undrainable", *service, action, ELEMENT_TIMEOUT);

            changes.add("divert", service.ip(), Action::Remove, ELEMENT_TIMEOUT);
            if service.port() == 80 {
                changes.add("lent", *service, Action::Remove, ELEMENT_TIMEOUT);
            }
        }
        changes
    };

    assert_eq!(changes_for(peer_bridges(&[])), undrainable(&[80, 443]));
    assert_eq!(changes_for(peer_bridges(&[80])), undrainable(&[443]));
    assert_eq!(changes_for(peer_bridges(&[80, 443])), undrainable(&[]));

    // The kernel of a peer whose daemon is stopped still serves its connections.
    assert_eq!(changes_for(BTreeMap::new()), undrainable(&[]));
}
