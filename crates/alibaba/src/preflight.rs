//! Checks whether this node could take over its addresses, without changing anything.

use std::net::IpAddr;

use serde::de::IgnoredAny;
use vipward_cloud::PreflightNotes;
use vipward_core::CallOutcome;

use crate::api::Api;
use crate::metadata::Session;
use crate::moves::{MODIFY_ROUTE, Step};
use crate::read::{self, DESCRIBE_EIPS, DESCRIBE_ROUTES, ECS_INSTANCE, State};
use crate::reply::{DRY_RUN_PASSED, describe, excerpt};
use crate::settings::{Address, Settings};

/// What a preflight found.
#[derive(Default)]
pub(crate) struct Findings {
    pub(crate) problems: Vec<String>,
    pub(crate) notes: PreflightNotes,
    /// The API did not respond or is throttling, so further requests would only cost time.
    gave_up: bool,
}

impl Findings {
    /// Records that `action` failed for `subject`. Throttling and conflicts are transient, and are not faults of this
    /// node.
    fn failed(&mut self, subject: &Address, action: &str, outcome: &CallOutcome) {
        let what = format!("{subject}: {action} {}", describe(outcome));
        self.gave_up = outcome.is_unknown() || matches!(outcome, CallOutcome::Throttled { .. });

        let fix = match outcome {
            CallOutcome::Throttled { .. } | CallOutcome::Busy => {
                self.notes.unproven.push(what);
                return;
            }
            CallOutcome::Denied { code } if code.starts_with("InvalidTimeStamp") => {
                "synchronize this machine's clock".to_owned()
            }
            CallOutcome::Denied { code } if code.ends_with("SecurityToken.Expired") => {
                "check this node's access to instance metadata, or renew \
                 ALIBABA_CLOUD_SECURITY_TOKEN and restart the daemon"
                    .to_owned()
            }
            CallOutcome::Denied { .. } => format!(
                "check the credentials, and that their RAM policy allows vpc:{action} (see \
                 ram-policy.json)"
            ),
            CallOutcome::Refused { .. } => "check the IDs and cloud.region".to_owned(),
            CallOutcome::Ok(_)
            | CallOutcome::NotStarted
            | CallOutcome::Timeout
            | CallOutcome::Error { .. } => {
                "check this node's access to the VPC API, or set cloud.endpoint_url".to_owned()
            }
        };
        self.problems.push(format!("{what}; {fix}"));
    }
}

pub(crate) async fn run(api: &Api) -> Findings {
    let (settings, mut findings) = (api.settings(), Findings::default());
    let addresses = settings.eligible_addresses();
    if addresses.is_empty() {
        return findings;
    }
    let Some(instance) = settings.own_instance() else {
        findings.problems.push("this node has no instance_id; add it to [[nodes]]".to_owned());
        return findings;
    };

    let setup_problem = api.setup_problem.borrow().clone();
    if api.endpoint.get().is_none() || api.credentials().is_none() {
        let waiting = || "instance metadata has not responded yet".to_owned();
        findings.problems.push(setup_problem.unwrap_or_else(waiting));
        return findings;
    }
    // The previous credentials still work, but will expire.
    findings.notes.warnings.extend(setup_problem);

    let public_ip = check_identity(&settings, instance, &mut findings).await;
    for address in &addresses {
        if !findings.gave_up {
            check_address(api, address, instance, public_ip, &mut findings).await;
        }
    }
    findings
}

/// Compares the configured instance ID with this machine's. Returns the machine's public IP address, if it has one.
async fn check_identity(
    settings: &Settings,
    instance: &str,
    findings: &mut Findings,
) -> Option<IpAddr> {
    let url = settings.metadata_url.as_deref()?;
    match identity(url).await {
        Ok((actual, public_ip)) if actual == instance => return public_ip,
        Ok((actual, _)) => findings.problems.push(format!(
            "this node's instance_id is {instance}, but this machine is {actual}; correct \
             instance_id or `node`"
        )),
        Err(why) => {
            findings.notes.warnings.push(format!("instance_id is not verified: {why}"));
        }
    }
    None
}

async fn identity(url: &str) -> Result<(String, Option<IpAddr>), String> {
    let session = Session::open(Some(url)).await?;
    let id = session.word("instance-id").await?.ok_or("instance metadata has no instance-id")?;
    // Not every version of the documentation says that `eipv4` also reports a fixed public IP address.
    let public_ip = match session.word("eipv4").await {
        Ok(None) => session.word("public-ipv4").await.ok().flatten(),
        other => other.ok().flatten(),
    };
    Ok((id, public_ip.and_then(|ip| ip.parse().ok())))
}

async fn check_address(
    api: &Api,
    address: &Address,
    instance: &str,
    public_ip: Option<IpAddr>,
    findings: &mut Findings,
) {
    let (action, missing) = match address {
        Address::Eip { .. } => (DESCRIBE_EIPS, "no such EIP; check allocation_id and cloud.region"),
        Address::Route { .. } => {
            (DESCRIBE_ROUTES, "no such route entry; create it with a load balancer as its next hop")
        }
    };

    let (state, ip) = match read::all(api, std::slice::from_ref(address)).await {
        Ok(mut readings) => readings.pop().unwrap_or((State::Missing, None)),
        Err(outcome) => return findings.failed(address, action, &outcome),
    };
    if state == State::Missing {
        findings.problems.push(format!("{address}: {missing}"));
        return;
    }

    let is_own = matches!(&state, State::Held(holder) if holder == instance);
    match address {
        Address::Eip { .. } if is_own => {}
        Address::Eip { allocation_id } => {
            let other_ip = public_ip.filter(|public| Some(*public) != ip);
            match other_public_ip(api, allocation_id, instance, other_ip).await {
                Ok(None) => {}
                Ok(Some(other)) => findings.problems.push(format!(
                    "{address}: {instance} already has the public IP address {other}, and its \
                     primary interface can have only one; remove it from the instance"
                )),
                Err(outcome) => findings.failed(address, action, &outcome),
            }
        }
        Address::Route { .. } => dry_run(api, address, instance, is_own, findings).await,
    }
}

/// Names an EIP of `instance` other than `allocation_id`, or else the address from instance metadata.
async fn other_public_ip(
    api: &Api,
    allocation_id: &str,
    instance: &str,
    from_metadata: Option<IpAddr>,
) -> Result<Option<String>, CallOutcome> {
    let filter = vec![
        ("AssociatedInstanceId", instance.to_owned()),
        ("AssociatedInstanceType", ECS_INSTANCE.to_owned()),
    ];
    let eips = read::eips(api, filter).await?;
    let other = eips.iter().find(|eip| eip.allocation_id != allocation_id);
    let other = other.map(|eip| excerpt(&eip.allocation_id));
    Ok(other.or_else(|| from_metadata.map(|ip| ip.to_string())))
}

async fn dry_run(
    api: &Api,
    address: &Address,
    instance: &str,
    is_own: bool,
    findings: &mut Findings,
) {
    let mut parameters = Step::claim(address, instance).parameters;
    parameters.push(("DryRun", "true".to_owned()));

    match api.call::<IgnoredAny>(MODIFY_ROUTE, parameters, None).await.result {
        Ok(_) => {}
        Err(CallOutcome::Refused { code }) if &*code == DRY_RUN_PASSED => {}
        // The API may refuse a change to the current next hop.
        Err(CallOutcome::Refused { code }) if is_own => {
            findings.notes.unproven.push(format!("{address}: {MODIFY_ROUTE} was refused ({code})"));
        }
        Err(outcome) => findings.failed(address, MODIFY_ROUTE, &outcome),
    }
}
