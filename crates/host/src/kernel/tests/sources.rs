//! Tests how IPv4 VIPs affect the source address of the host's own connections.

use std::io;
use std::pin::Pin;
use std::time::Duration;

use tokio::net::TcpStream;

use super::*;

async fn until_own_address_is_the_source_for(destination: &str) {
    let repaired = async {
        while !ip(&format!("route get {destination}")).contains("src 10.0.1.10")
            || !ip("addr").contains("10.0.1.50/32 scope host")
        {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    assert!(timeout(TEST_TIMEOUT, repaired).await.is_ok(), "{}", ip("addr"));
}

/// Sends the SYN of a connection that nothing answers, and returns the unfinished attempt.
async fn begin_attempt() -> Pin<Box<impl Future<Output = io::Result<TcpStream>>>> {
    let mut attempt = Box::pin(TcpStream::connect("192.0.2.1:80"));
    assert!(timeout(Duration::ZERO, &mut attempt).await.is_err());
    attempt
}

isolated_test! {
    async fn a_vip_stops_being_the_source_as_soon_as_the_node_has_its_own_address() {
        veth_pair("eth0", "peer");
        std::fs::write("/proc/sys/net/ipv4/conf/eth0/promote_secondaries", "1").unwrap();

        for prefix in [24, 32] {
            ip(&format!("addr add 10.0.1.50/{prefix} dev eth0"));
            ip("route replace default via 10.0.1.1 dev eth0 onlink");
            let mut bench = Bench::start(vec![ordered(Some("eth0"))]);
            bench.told_is(Present).await;
            assert!(ip("route get 192.0.2.1").contains("src 10.0.1.50"), "the only address must stay");

            ip(&format!("addr add 10.0.1.10/{prefix} dev eth0"));
            until_own_address_is_the_source_for("10.0.1.12").await;
            until_own_address_is_the_source_for("192.0.2.1").await;

            bench.stop().await;
            ip("-4 addr flush dev eth0");
        }
    }
}

isolated_test! {
    async fn an_attempt_without_a_source_is_aborted_when_the_own_address_returns() {
        machine();
        ip("route add default via 10.0.1.1");
        ip("neigh add 10.0.1.1 lladdr 02:00:00:00:00:0b dev eth0 nud permanent");
        let mut bench = Bench::start(vec![ordered(Some("eth0"))]);
        bench.told_is(Absent).await;
        bench.want(Present);
        bench.told_is(Present).await;

        let with_source = begin_attempt().await;
        ip("addr del 10.0.1.10/24 dev eth0");
        let without_source = begin_attempt().await;

        // The restored VIP shows that the reconciler has read the addresses while the own one was missing.
        // The extra address keeps the routes in place while the VIP is absent.
        ip("addr add 10.0.1.99/32 dev eth0 scope host");
        ip("addr del 10.0.1.50/32 dev eth0");
        bench.told_is(Absent).await;
        bench.told_is(Present).await;

        ip("addr add 10.0.1.10/24 dev eth0");
        let error = timeout(TEST_TIMEOUT, without_source).await.unwrap().unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::ConnectionAborted);
        assert!(timeout(Duration::ZERO, with_source).await.is_err());
    }
}
