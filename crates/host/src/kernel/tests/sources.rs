//! Tests IPv4 VIPs that another program has added in a form that makes them a source address.

use std::time::Duration;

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
