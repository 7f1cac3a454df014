//! Tests of the layout and the rules with a real kernel. `tests/lab` sends traffic through them.

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::process::Command;

use vipward_core::NodeId;
use vipward_test_support::namespace::{ip, isolated, veth_pair};
use vipward_test_support::sample_config::config_with;

use super::coverage::Exclusion;
use super::kernel::{Endpoint, Kernel};
use super::layout::{Layout, Settings};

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
fn a_flush_is_noticed_and_a_removal_leaves_nothing_of_this_or_the_previous_release() {
    isolated(None, async {
        set_up_uplink();
        let state = || ["rule", "-6 rule", "route show table all type throw"].map(ip);
        let before = state();
        ip(
            "link add vipward-hand up type vxlan id 7601 local 10.0.1.10 remote 10.0.1.11 dstport 7601",
        );
        ip("rule add priority 100 fwmark 0x7601 lookup 7601");
        ip("route add throw 10.0.1.11 table 7601");
        nft("table ip vipward_seamless");

        let mut kernel = Kernel::default();
        ensure(&mut kernel).await;
        assert_eq!(nft("list tables"), "table ip vipward_bridge\ntable ip6 vipward_bridge\n");
        for command in ["flush table ip6 vipward_bridge", "flush ruleset"] {
            nft(command);
            kernel.installed.take().unwrap().monitor.damaged().await;
            ensure(&mut kernel).await;
        }

        Kernel::default().remove().await.unwrap();
        assert_eq!((nft("list tables"), state()), (String::new(), before));
        assert!(!ip("link").contains("vipward"));
    });
}
