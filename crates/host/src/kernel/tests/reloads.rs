//! Tests addresses that enter and leave the configuration, and those that an earlier daemon added.

use std::collections::BTreeSet;

use super::*;

const OWN: &str = "10.0.1.10/24 global";
const VIP: &str = "10.0.1.50/32 host";

isolated_test! {
    async fn the_first_address_is_added_by_reload_and_left_alone_after_its_removal() {
        machine();
        let mut bench = Bench::start(Vec::new());
        bench.addresses.send_replace(vec![ordered(Some("eth0"))]);
        bench.told_is(Absent).await;
        bench.want(Present);
        bench.told_is(Present).await;

        bench.addresses.send_replace(Vec::new());
        bench.told_is(Present).await;
        bench.want(Absent);
        bench.told_is(Absent).await;
        until_addresses("eth0", &[OWN]).await;

        // Another program may now use it.
        ip("addr add 10.0.1.50/32 dev eth0");
        bench.told_nothing().await;
        until_addresses("eth0", &[OWN, "10.0.1.50/32 global"]).await;
    }
}

isolated_test! {
    async fn a_restart_removes_only_the_vips_that_left_the_configuration() {
        machine();
        ip("addr add 10.0.1.77/32 dev eth0");
        let foreign = "10.0.1.77/32 global";
        let mut first = Bench::start(vec![ordered(Some("eth0"))]);
        first.want(Present);
        until_addresses("eth0", &[OWN, foreign, VIP]).await;
        let recorded = first.inventory.wait_for(|all| !all.is_empty());
        let recorded = timeout(TEST_TIMEOUT, recorded).await.unwrap().unwrap().clone();
        first.stop().await;

        let mut unchanged = Bench::restart(vec![ordered(Some("eth0"))], recorded.clone());
        unchanged.told_is(Present).await;
        let kept = unchanged.inventory.clone();
        unchanged.stop().await;
        assert_eq!(*kept.borrow(), recorded);
        until_addresses("eth0", &[OWN, foreign, VIP]).await;

        let without = Bench::restart(Vec::new(), recorded.clone());
        until_addresses("eth0", &[OWN, foreign]).await;
        without.stop().await;

        // The record is outdated if another program has added the address since.
        ip("addr add 10.0.1.50/32 dev eth0");
        let mut outdated = Bench::restart(Vec::new(), recorded);
        let forgotten = outdated.inventory.wait_for(BTreeSet::is_empty);
        drop(timeout(TEST_TIMEOUT, forgotten).await.unwrap().unwrap());
        until_addresses("eth0", &[OWN, foreign, "10.0.1.50/32 global"]).await;
    }
}

fn start_after_reboot() -> Bench {
    let inherited = BTreeSet::from([bench::IP.parse().unwrap()]);
    Bench::inherit(vec![ordered(Some("eth0"))], BTreeSet::new(), inherited)
}

isolated_test! {
    async fn an_inherited_vip_is_restored_until_the_core_removes_it() {
        machine();
        let mut bench = start_after_reboot();
        until_addresses("eth0", &[OWN, VIP]).await;
        ip("addr del 10.0.1.50/32 dev eth0");
        until_addresses("eth0", &[OWN, VIP]).await;
        let recorded = bench.inventory.wait_for(|all| !all.is_empty());
        drop(timeout(TEST_TIMEOUT, recorded).await.unwrap().unwrap());

        // A removal just before the exit is recorded, so that the next daemon does not restore the VIP.
        bench.want(Absent);
        let inventory = bench.inventory.clone();
        bench.stop().await;
        until_addresses("eth0", &[OWN]).await;
        assert!(inventory.borrow().is_empty());
    }
}

isolated_test! {
    async fn an_inherited_vip_is_announced_only_when_the_core_requests_it() {
        machine();
        let mut frames = listen("peer").await;
        let bench = start_after_reboot();
        until_addresses("eth0", &[OWN, VIP]).await;
        assert!(timeout(SETTLE_DELAY, frames.recv()).await.is_err());
        bench.want(Present);
        assert!(timeout(TEST_TIMEOUT, frames.recv()).await.unwrap().is_some());
    }
}
