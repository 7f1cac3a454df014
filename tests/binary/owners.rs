//! Peers recognize each other as the owner of a VIP, although nothing in their files identifies the owner's interface.

use crate::fixture::{ALLOCATION, Cluster, Plan, WITNESS};

fn assert_standby_names_the_owner(plan: Plan) {
    let plan = plan.with("[timing]", "[timing]\nreconcile_interval = \"1s\"");
    let cloud = plan.start_cloud();
    let nodes = [Some(plan.start_node(0)), None, Some(plan.start_node(WITNESS))];
    let plan = plan.with("instance_id = \"i-0aaa\"\nnetwork_interface_id = \"eni-0aaa\"", "");
    let mut cluster = Cluster::new(nodes, cloud, plan);
    cluster.wait_status(0, "owns the VIP", |status| {
        status["groups"][0]["addresses"][0]["ownership"] == "owned"
    });

    cluster.start_again(1);
    cluster.wait_journal(1, "a read that names the owner", |event| {
        event["event"] == "ownership-changed" && event["holder"] == "lb-a"
    });
}

#[test]
fn the_owner_of_an_elastic_ip_is_recognized() {
    assert_standby_names_the_owner(Plan::new());
}

#[test]
fn the_owner_of_a_secondary_ip_is_recognized() {
    let elastic = format!("\"elastic-ip\", allocation_id = \"{ALLOCATION}\"");
    let secondary = "\"secondary-ip\", ip = \"10.0.1.50\", interface = \"no-such-link\"";
    assert_standby_names_the_owner(Plan::new().with(&elastic, secondary));
}
