//! Tests permits against the real kernel, in a network namespace.

use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::process::Command;
use std::thread::sleep;

use vipward_test_support::namespace::{ip, isolated, veth_pair};

use super::*;
use crate::nftables::uapi::{NFTA_RULE_CHAIN, NFTA_RULE_TABLE};
use crate::nftables::{Attributes, MessageType};

const WEB: GroupId = GroupId(0);

fn permits(ip: IpAddr) -> Permits {
    Permits::new(Owner::default(), BTreeMap::from([(WEB, vec![ip])])).unwrap()
}

fn after(millis: u64) -> Timestamp {
    clock::now() + Duration::from_millis(millis)
}

/// Whether the kernel answers for the address.
fn answers(at: &SocketAddr) -> bool {
    TcpStream::connect_timeout(at, Duration::from_millis(30)).is_ok()
}

#[test]
fn the_kernel_answers_only_under_a_permit_which_expires_automatically() {
    isolated(None, async {
        ip("link set lo up");
        // Without `nodad`, an IPv6 address is tentative for a moment and cannot be bound.
        for (address, length, flags) in [("10.0.9.9", 32, ""), ("2001:db8::9", 128, "nodad")] {
            ip(&format!("addr add {address}/{length} dev lo {flags}"));
            ends_by_itself(address.parse().unwrap());
            ip(&format!("addr del {address}/{length} dev lo"));
        }
    });
}

fn ends_by_itself(address: IpAddr) {
    let listener = TcpListener::bind((address, 0)).unwrap();
    let at = listener.local_addr().unwrap();
    // The kernel adds the local route of an IPv6 address asynchronously.
    let deadline = after(5_000);
    while !answers(&at) {
        assert!(clock::now() < deadline, "the address is unreachable before any rule exists");
        sleep(Duration::from_millis(10));
    }

    // During a migration, another program can serve the address until the first permit is applied.
    let mut first = permits(address);
    assert!(answers(&at), "nobody said anything");
    assert!(first.apply(WEB, Permit::Open { until: after(60_000) }));
    assert!(answers(&at));
    drop(first);

    let mut own = permits(address);
    assert!(!answers(&at), "the wall stands");
    let first_end = after(1_500);
    assert!(own.apply(WEB, Permit::Open { until: first_end }));
    assert!(answers(&at));
    assert!(own.apply(WEB, Permit::Renew { until: after(2_500) }));
    let at_most = after(5_000);
    while answers(&at) {
        assert!(clock::now() < at_most, "it ends with nobody's help");
        // More connections would fill the listener's queue of 128, which looks like an expired permit.
        sleep(Duration::from_millis(50));
    }
    assert!(clock::now() >= first_end + Duration::from_millis(200), "it was renewed");

    // Neither an outdated renewal nor one that reaches the kernel late opens it again.
    assert!(!own.apply(WEB, Permit::Renew { until: first_end }));
    own.change(&tables::ticket(EXPIRY_MARGIN)).unwrap();
    sleep(EXPIRY_MARGIN * 3);
    let late = own.change(&tables::open(&[address], Duration::from_secs(60))).unwrap_err();
    assert!(is_errno(&late, Errno::NOENT), "{late}");
    assert!(!answers(&at));

    assert!(own.apply(WEB, Permit::Open { until: after(60_000) }));
    assert!(answers(&at));
    assert!(own.apply(WEB, Permit::Close));
    assert!(!answers(&at));

    // A permit also ends with its process. The drop rules stay until the next process, and survive a flush.
    assert!(own.apply(WEB, Permit::Open { until: after(60_000) }));
    drop(own);
    assert!(!answers(&at), "its owner is gone");
    let mut next = permits(address);
    assert!(next.apply(WEB, Permit::Open { until: after(60_000) }));
    assert!(answers(&at));
    assert!(next.apply(WEB, Permit::Close));

    let flushed = Command::new("nft").args(["flush", "ruleset"]).status();
    assert!(!next.apply(WEB, Permit::Renew { until: first_end }), "{flushed:?}");
    assert!(!answers(&at), "{flushed:?}");
    drop(next);

    // Without announced VIPs, the drop table is removed.
    Permits::new(Owner::default(), BTreeMap::new()).unwrap();
    assert!(answers(&at));
}

#[test]
fn a_real_server_accepts_connections_without_a_permit_but_resolves_no_address() {
    isolated(None, async {
        ip("link set lo up");
        veth_pair("server", "peer");
        for (vip, length, flags) in [("10.0.9.9", 24, ""), ("2001:db8::9", 64, "nodad")] {
            ip(&format!("addr add {vip}/{length} dev server {flags}"));
            let address: IpAddr = vip.parse().unwrap();
            let listener = TcpListener::bind((address, 0)).unwrap();
            let mut own = permits(address).as_real_server(vec![address]);
            assert!(own.apply(WEB, Permit::Close));
            let at = listener.local_addr().unwrap();
            assert!(TcpStream::connect_timeout(&at, Duration::from_secs(5)).is_ok(), "{vip}");
            assert!(!resolves(address), "{vip}");
            assert!(own.apply(WEB, Permit::Open { until: after(60_000) }));
            assert!((0..20).any(|_| resolves(address)), "{vip}");

            assert!(own.apply(WEB, Permit::Close));
            let current = BTreeMap::from([(WEB, vec![address])]);
            own.reload(AnnouncedAddresses { current, ..AnnouncedAddresses::default() });
            assert!(!answers(&at), "{vip} is fenced when this node is no longer a real server");
        }
    });
}

/// Whether the link `peer` learns the hardware address of `vip` before the kernel gives up.
fn resolves(vip: IpAddr) -> bool {
    // Both links belong to this namespace, so the requests come from a local address.
    std::fs::write("/proc/sys/net/ipv4/conf/server/accept_local", "1").unwrap();
    ip("addr replace 10.0.9.1/32 dev peer");
    ip("addr replace fe80::1/64 dev peer nodad");
    ip("neigh flush dev peer");
    ip(&format!("neigh replace {vip} dev peer use"));
    for _ in 0..500 {
        let entry = ip(&format!("neigh show {vip} dev peer"));
        if entry.contains("lladdr") || entry.contains("FAILED") {
            return entry.contains("lladdr");
        }
        sleep(Duration::from_millis(20));
    }
    panic!("the lookup of {vip} did not end within 10 s");
}

#[test]
fn the_rules_for_nat_drop_on_their_own() {
    isolated(None, async {
        ip("link set lo up");
        ip("addr add 10.0.9.9/32 dev lo");
        let address: IpAddr = "10.0.9.9".parse().unwrap();
        let listener = TcpListener::bind((address, 0)).unwrap();
        let at = listener.local_addr().unwrap();
        let mut own = permits(address);
        assert!(own.apply(WEB, Permit::Close));
        drop(own);

        // Packets that NAT redirects pass neither `in` nor `out`.
        let (socket, mut batch) = (Socket::open().unwrap(), Batch::default());
        let named = |name: &str| {
            Attributes::default()
                .text(NFTA_RULE_TABLE, tables::DROP_TABLE)
                .text(NFTA_RULE_CHAIN, name)
        };
        batch.add(Family::Inet, MessageType::DeleteRule, &named("in"));
        batch.add(Family::Inet, MessageType::DeleteRule, &named("out"));
        socket.change(&batch).unwrap();
        assert!(!answers(&at));
    });
}

#[test]
fn closing_a_permit_succeeds_without_announced_vips() {
    isolated(None, async {
        let mut none = Permits::new(Owner::default(), BTreeMap::new()).unwrap();
        assert!(none.apply(WEB, Permit::Close));
    });
}

#[test]
fn a_reload_changes_an_open_permit_and_keeps_a_removed_address_fenced_until_it_is_gone() {
    isolated(None, async {
        ip("link set lo up");
        let [first, second] = ["10.0.9.8", "10.0.9.9"].map(|address| {
            ip(&format!("addr add {address}/32 dev lo"));
            TcpListener::bind((address, 0)).unwrap()
        });
        let (first, second) = (first.local_addr().unwrap(), second.local_addr().unwrap());
        let configured = |current: &[SocketAddr]| AnnouncedAddresses {
            real_server: Vec::new(),
            current: BTreeMap::from([(WEB, current.iter().map(SocketAddr::ip).collect())]),
            without_priority: BTreeMap::new(),
            by_id: BTreeMap::from([
                ((WEB, AddressId(0)), first.ip()),
                ((WEB, AddressId(1)), second.ip()),
            ]),
        };

        let mut permits = Permits::new(Owner::default(), BTreeMap::new()).unwrap();
        Permits::check_support().unwrap();
        permits.reload(configured(&[first]));
        assert!(permits.apply(WEB, Permit::Open { until: after(60_000) }));

        permits.reload(configured(&[first, second]));
        assert!(answers(&first) && answers(&second));
        assert!(permits.apply(WEB, Permit::Renew { until: after(60_000) }));

        permits.reload(configured(&[second]));
        assert!(permits.apply(WEB, Permit::Renew { until: after(60_000) }));
        assert!(!answers(&first) && answers(&second));

        // This node loses its priority, and serves until the core closes the permit.
        let mut demoted = configured(&[second]);
        demoted.without_priority = std::mem::take(&mut demoted.current);
        permits.reload(demoted);
        assert!(permits.apply(WEB, Permit::Renew { until: after(60_000) }));
        assert!(answers(&second));

        permits.left_kernel(WEB, AddressId(0));
        permits.left_kernel(WEB, AddressId(1));
        assert!(permits.apply(WEB, Permit::Close));
        assert!(answers(&first) && !answers(&second));
    });
}

fn nft(commands: &str) -> String {
    let output = Command::new("nft").arg(commands).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

fn is_fenced(vip: IpAddr) -> bool {
    LeftoverTables::open().unwrap().fences(vip).unwrap()
}

/// Starts and stops a daemon without announced VIPs.
async fn run_without_vips(owner: Owner) {
    Permits::new(owner.clone(), BTreeMap::new()).unwrap();
    remove_unused_fence(&owner).await;
}

#[test]
fn a_daemon_removes_only_its_own_clusters_fence() {
    isolated(None, async {
        let vip = IpAddr::from([10, 0, 9, 9]);
        assert!(permits(vip).apply(WEB, Permit::Close));
        run_without_vips(Owner::named("other")).await;
        assert!(is_fenced(vip));
        run_without_vips(Owner::default()).await;
        assert!(!is_fenced(vip));
    });
}

#[test]
fn a_saved_ruleset_loads_at_boot_and_the_next_daemon_takes_its_tables_over() {
    isolated(None, async {
        ip("link set lo up");
        let vip = IpAddr::from([127, 0, 9, 9]);
        let listener = TcpListener::bind((vip, 0)).unwrap();
        let at = listener.local_addr().unwrap();

        let mut master = permits(vip).as_real_server(vec![vip]);
        assert!(master.apply(WEB, Permit::Open { until: after(60_000) }));
        let saved = nft("list ruleset");
        drop(master);

        // Whether the tables' flags are saved depends on the kernel, and on the version and output format of `nft`.
        let lines = saved.split_inclusive('\n');
        let without_flags: String = lines.filter(|line| !line.contains("flags owner")).collect();
        for ruleset in [saved, without_flags] {
            run_without_vips(Owner::default()).await;
            nft(&ruleset);

            let mut next = permits(vip);
            assert!(next.apply(WEB, Permit::Close));
            assert!(!answers(&at));
            assert!(next.apply(WEB, Permit::Open { until: after(60_000) }));
            assert!(TcpStream::connect_timeout(&at, Duration::from_secs(5)).is_ok());
            drop(next);
            assert!(!answers(&at), "the allow rule outlives its daemon");
        }
    });
}
