//! Tests of the problems that the preflight reports.

use std::sync::atomic::AtomicBool;

use super::*;

/// Runs a preflight against a stub that responds according to `script`, and returns the problems.
async fn problems(script: impl Fn(&stub::Form) -> Reply + Send + Sync + 'static) -> Vec<String> {
    let stub = Stub::new(script).await;
    cloud(&stub).await.provider().preflight().await
}

fn is_dry(form: &stub::Form) -> bool {
    form.get("DryRun").is_some_and(|dry| dry == "true")
}

#[tokio::test]
async fn a_healthy_node_has_no_problems_and_changes_nothing() {
    let stub = Stub::new(|form| healthy(form, "eni-b")).await;
    assert_eq!(cloud(&stub).await.provider().preflight().await, Vec::<String>::new());
    // The exact calls of a claim were dry-run for each address.
    let tried = stub.requests("AssociateAddress");
    assert_eq!(tried.len(), 2);
    for form in &tried {
        assert!(is_dry(form));
        assert_eq!(form["NetworkInterfaceId"], "eni-a");
        assert_eq!(form["AllowReassociation"], "true");
    }
    let ended = stub.requests("DisassociateAddress");
    assert_eq!(ended.len(), 2);
    assert!(ended.iter().all(|form| is_dry(form) && form["AssociationId"] == "eipassoc-1"));
}

#[tokio::test]
async fn an_unassociated_address_needs_no_disassociation() {
    let stub = Stub::new(|form| healthy(form, "")).await;
    assert_eq!(cloud(&stub).await.provider().preflight().await, Vec::<String>::new());
    assert!(stub.requests("DisassociateAddress").is_empty());
}

#[tokio::test]
async fn a_missing_permission_is_named() {
    let found = problems(|form| match &*form["Action"] {
        "DisassociateAddress" => error(403, "UnauthorizedOperation"),
        _ => healthy(form, "eni-b"),
    });
    let found = found.await;
    assert_eq!(found.len(), 2, "{found:?}");
    assert!(found[0].contains("grant ec2:DisassociateAddress"), "{found:?}");
}

#[tokio::test]
async fn the_wrong_allocation_id_is_named() {
    let found = problems(|form| match &*form["Action"] {
        "DescribeAddresses" if form.values().any(|id| id == "eipalloc-2") => {
            error(400, "InvalidAllocationID.NotFound")
        }
        _ => healthy(form, "eni-b"),
    });
    let found = found.await;
    assert_eq!(found.len(), 1, "{found:?}");
    assert!(found[0].contains("eipalloc-2") && !found[0].contains("eipalloc-1"), "{found:?}");
}

#[tokio::test]
async fn a_holder_outside_the_cluster_is_named() {
    let found = problems(|form| healthy(form, "eni-z")).await;
    assert!(found[0].contains("held by eni-z"), "{found:?}");
}

#[tokio::test]
async fn the_disassociation_from_an_outside_holder_is_untested_and_not_denied() {
    let stub = Stub::new(|form| match &*form["Action"] {
        "DisassociateAddress" => error(403, "UnauthorizedOperation"),
        _ => healthy(form, "eni-z"),
    });
    let stub = stub.await;
    let cloud = cloud(&stub).await;

    let found = cloud.provider().full_preflight().await;
    assert!(!found.concat().contains("not permitted"), "{found:?}");
    let notes = cloud.provider().preflight_notes();
    assert!(notes.unproven.concat().contains("is held outside the cluster"), "{notes:?}");
}

#[tokio::test]
async fn an_unknown_holder_may_be_a_peer_whose_ids_are_not_known() {
    let stub = Stub::new(|form| healthy(form, "eni-z")).await;
    let mut settings = settings(&stub.url);
    settings.cluster.nodes[1].network_interface_id = None;
    let cloud = connect(settings).await;
    assert!(cloud.provider().wait_ready(10 * SECOND).await);
    assert_eq!(cloud.provider().preflight().await, Vec::<String>::new());
}

#[tokio::test]
async fn one_cause_is_reported_once() {
    for (reply, word) in [
        (Reply::Hang, "did not respond to DescribeAddresses within 5s"),
        (Reply::Close, "endpoint_url"),
        (error(401, "AuthFailure"), "(AuthFailure): the credentials are not valid"),
        (error(503, "RequestLimitExceeded"), "throttling"),
    ] {
        let found = problems(move |_| reply.clone()).await;
        assert_eq!(found.len(), 1, "{found:?}");
        assert!(found[0].contains(word), "{found:?}");
        assert!(found[0].ends_with('.'), "{found:?}");
    }
}

#[tokio::test]
async fn an_interface_of_a_different_instance_is_reported() {
    let interface = "<networkInterfaceSet><item><networkInterfaceId>eni-a</networkInterfaceId>\
         <attachment><instanceId>i-other</instanceId></attachment></item></networkInterfaceSet>";
    let found = problems(move |form| match &*form["Action"] {
        "DescribeNetworkInterfaces" => ok("DescribeNetworkInterfaces", interface),
        _ => healthy(form, "eni-b"),
    });
    let found = found.await;
    assert_eq!(found.len(), 1, "{found:?}");
    assert!(found[0].contains("belongs to i-other") && found[0].contains("i-a"), "{found:?}");
}

#[tokio::test]
async fn an_ineligible_node_has_nothing_to_check() {
    let stub = Stub::new(|_| Reply::Close).await;
    let mut settings = settings(&stub.url);
    settings.cluster.groups[0].eligible = false;
    let cloud = connect(settings).await;
    assert_eq!(cloud.provider().preflight().await, Vec::<String>::new());
}

#[tokio::test]
async fn the_preflight_loop_reports_to_the_core() {
    let stub = Stub::new(|form| healthy(form, "eni-z")).await;
    let cloud = cloud(&stub).await;
    let (inputs, mut told) = mpsc::channel(4);
    let running = tokio::spawn(run_preflight(cloud, inputs));
    let first = tokio::time::timeout(10 * SECOND, told.recv()).await.unwrap();
    let Some(Input::Preflight { problems }) = first else { panic!("{first:?}") };
    assert!(!problems.is_empty());
    running.abort();
}

#[tokio::test]
async fn a_new_interval_applies_without_waiting_for_the_previous_one() {
    let stub = Stub::new(|form| healthy(form, "eni-b")).await;
    let cloud = cloud(&stub).await;
    cloud.set_preflight_interval(3600 * SECOND);
    let (inputs, mut results) = mpsc::channel(1);
    let running = tokio::spawn(run_preflight(cloud.clone(), inputs));
    for _ in 0..4 {
        let result = tokio::time::timeout(10 * SECOND, results.recv()).await.unwrap();
        assert!(matches!(result, Some(Input::Preflight { .. })), "{result:?}");
        cloud.set_preflight_interval(SECOND / 100);
    }
    running.abort();
}

#[tokio::test]
async fn a_denied_dry_run_with_a_stale_association_id_is_no_problem() {
    let stub = denies_disassociation(Some("eipassoc-9")).await;
    assert_eq!(cloud(&stub).await.provider().preflight().await, Vec::<String>::new());
    assert!(!stub.requests("DisassociateAddress").is_empty());
}

#[tokio::test]
async fn a_denied_call_triggers_an_early_preflight() {
    let allowed = Arc::new(AtomicBool::new(true));
    let permission = Arc::clone(&allowed);
    let stub = Stub::new(move |form| match &*form["Action"] {
        "AssociateAddress" if !permission.load(Ordering::Relaxed) => {
            error(403, "UnauthorizedOperation")
        }
        _ => healthy(form, "eni-b"),
    });
    let stub = stub.await;
    let cloud = cloud(&stub).await;

    // Given a node that has just proven that it could take over,
    let (inputs, mut told) = mpsc::channel(4);
    let running = tokio::spawn(run_preflight(cloud.clone(), inputs));
    let first = tokio::time::timeout(10 * SECOND, told.recv()).await.unwrap();
    assert!(matches!(&first, Some(Input::Preflight { problems }) if problems.is_empty()));

    // when its claim is denied all the same,
    allowed.store(false, Ordering::Relaxed);
    cloud.execute(associate(true), &clock()).await;

    // then the core gets a new result long before the next regular preflight.
    let second = tokio::time::timeout(10 * SECOND, told.recv()).await.unwrap();
    assert!(matches!(&second, Some(Input::Preflight { problems }) if !problems.is_empty()));
    running.abort();
}

#[tokio::test]
async fn a_check_that_cannot_run_is_reported_and_is_no_problem() {
    // The address has no association, and the stub denies DescribeNetworkInterfaces.
    let stub = Stub::new(|form| healthy(form, "")).await;
    let cloud = cloud(&stub).await;
    assert_eq!(cloud.provider().full_preflight().await, Vec::<String>::new());
    let notes = cloud.provider().preflight_notes();
    assert!(notes.unproven.concat().contains("DisassociateAddress"), "{notes:?}");
    assert!(notes.warnings.concat().contains("ec2:DescribeNetworkInterfaces"), "{notes:?}");
}
