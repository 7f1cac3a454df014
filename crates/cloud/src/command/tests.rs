//! Tests with correct, slow, hanging and misbehaving external programs.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rustix::process::{Pid, test_kill_process};
use tempfile::TempDir;
use tokio::time::{sleep, timeout};
use vipward_core::{Fencing, NodeId, Term, Timestamp};

use super::*;

const GROUP: GroupId = GroupId(0);
const ADDRESS: AddressId = AddressId(0);
const KIND: AddressKind =
    AddressKind::Command { fencing: Fencing::None, marked: false, reassigns: true, queue: None };
const LONG_TIMEOUT: Duration = Duration::from_secs(30);

/// Settings for node `lb-a` (cloud ID 42), with one address, 4711, whose program is the shell code `script`.
fn settings(script: &str, within: Duration) -> Settings {
    let program = ["/bin/sh", "-c", script, "program"].map(str::to_owned).to_vec();
    let address = Address {
        id: "4711".into(),
        program,
        fencing: Fencing::None,
        marked: false,
        reassigns: true,
    };
    let node = |name: &str, id: &str| NodeIds { name: name.into(), cloud_id: Some(id.into()) };

    Settings {
        me: NodeId(0),
        nodes: vec![node("lb-a", "42"), node("lb-b", "43")],
        groups: vec![Group { name: "web".into(), eligible: true, addresses: vec![Some(address)] }],
        call_timeout: within,
        move_timeout: within,
    }
}

fn programs(script: &str) -> CommandProvider {
    CommandProvider::new(settings(script, LONG_TIMEOUT))
}

fn fence() -> Fence {
    let clock = Arc::new(|| Timestamp::from_millis(0));
    Fence::new(Some(Timestamp::from_millis(1_000)), clock).under(Term(7))
}

async fn claim(programs: &CommandProvider, only: Condition) -> ProviderResponse<AssociationId> {
    programs.claim(GROUP, ADDRESS, only, fence()).await
}

async fn observe(script: &str) -> ProviderResponse<Vec<Observation>> {
    programs(script).observe(GROUP, KIND, &[ADDRESS]).await
}

#[tokio::test]
async fn a_program_receives_only_the_documented_arguments_and_variables() {
    let told = "echo \"$1,$2,$VIPWARD_GROUP,$VIPWARD_NODE,$VIPWARD_CLOUD_ID,$VIPWARD_TERM,$VIPWARD_ONLY,\
                $VIPWARD_HELD,$VIPWARD_TIMEOUT_MS,$LANG\"";
    let result = |only| async { claim(&programs(told), only).await.result.unwrap().0.to_string() };
    let held = Condition::Unchanged(AssociationId("m1".into()));
    assert_eq!(result(Condition::Always).await, "claim,4711,web,lb-a,42,7,always,,30000,C");
    assert_eq!(result(Condition::Free).await, "claim,4711,web,lb-a,42,7,free,,30000,C");
    assert_eq!(result(held).await, "claim,4711,web,lb-a,42,7,unchanged,m1,30000,C");
    let names = "env | sed 's/=.*//' | grep -v '^VIPWARD_' | sort | tr '\\n' ,";
    let names = claim(&programs(names), Condition::Always).await.result.unwrap();
    let known = ["CREDENTIALS_DIRECTORY", "LANG", "PATH", "PWD", "SHLVL", "_", ""];
    assert!(names.0.split(',').all(|name| known.contains(&name)), "{names:?}");
}

#[tokio::test]
async fn only_four_exit_statuses_mean_that_nothing_changed() {
    for (script, name, told) in [
        ("exit 10", "refused", "exit status: 10"),
        ("echo no such address >&2; exit 10", "refused", "\"exit status: 10\""),
        ("echo bad token >&2; exit 11", "denied", "\"exit status: 11\""),
        ("exit 12", "throttled", ""),
        ("echo retry-after 2.5; exit 12", "throttled", "Some(2.5s)"),
        ("echo retry-after -1; exit 12", "throttled", "None"),
        ("echo retry-after 1e99; exit 12", "throttled", "None"),
        ("exit 13", "busy", ""),
        ("exit 1", "error", "exit status: 1"),
        ("no-such-program-of-vipward", "error", "exit status: 127"),
        ("kill -9 $$", "error", "signal: 9"),
        ("echo this is; echo nonsense", "error", "unexpected output\""),
        ("yes", "error", "exceeded the output limit"),
    ] {
        let ended = claim(&programs(script), Condition::Always).await.result.unwrap_err();
        assert_eq!(ended.as_str(), name, "{script}: {ended:?}");
        assert!(format!("{ended:?}").replace('\\', "").contains(told), "{script}: {ended:?}");
    }

    // A program that cannot be started has changed nothing, but has not refused the call either.
    let mut missing = settings("", LONG_TIMEOUT);
    missing.groups[0].addresses[0].as_mut().unwrap().program = vec!["/no/such/program".to_owned()];
    let ended = claim(&CommandProvider::new(missing), Condition::Always).await.result.unwrap_err();
    assert!(ended.is_unknown(), "{ended:?}");
}

#[tokio::test]
async fn a_read_is_free_or_names_the_holder() {
    let of =
        |by: Holder, mark: &str| Some(Association { id: AssociationId(mark.into()), holder: by });
    for (script, expected) in [
        ("echo free", None),
        ("echo held 42", of(Holder::Node(NodeId(0)), "42")),
        ("echo held 43 m7", of(Holder::Node(NodeId(1)), "m7")),
        ("echo; echo '  held 99  '", of(Holder::Outside("99".into()), "99")),
    ] {
        let seen = observe(script).await.result.unwrap();
        assert_eq!(seen, [Observation::new(ADDRESS, None, expected)]);
    }

    for script in ["true", "echo held", "echo held 42 m 7", "echo Free", "echo free; echo free"] {
        let ended = observe(script).await.result.unwrap_err();
        assert!(ended.is_unknown(), "{script}: {ended:?}");
    }

    assert_eq!(observe("echo changing").await.result.unwrap_err(), CallOutcome::Busy);
    let named = observe("echo request r-1; echo free").await;
    assert_eq!((named.request_id.as_deref(), named.result.unwrap().len()), (Some("r-1"), 1));
}

#[tokio::test]
async fn marked_requires_an_assignment_id() {
    let marked = |script: &str| {
        let mut settings = settings(script, LONG_TIMEOUT);
        settings.groups[0].addresses[0].as_mut().unwrap().marked = true;
        CommandProvider::new(settings)
    };
    assert_eq!(claim(&marked("echo m8"), Condition::Always).await.result.unwrap().0.as_ref(), "m8");
    assert!(claim(&marked("true"), Condition::Always).await.result.unwrap_err().is_unknown());
    let seen = marked("echo held 42").observe(GROUP, KIND, &[ADDRESS]).await.result;
    assert!(seen.unwrap_err().is_unknown());

    // Without `marked`, the holder's cloud ID serves as the assignment ID.
    let unmarked = claim(&programs("true"), Condition::Always).await.result.unwrap();
    assert_eq!(unmarked.0.as_ref(), "42");
}

#[tokio::test]
async fn a_program_that_times_out_is_killed_with_its_descendants() {
    let directory = TempDir::new().unwrap();
    let file = directory.path().join("child");
    let script = |then: &str| format!("sleep 300 & echo $! > {}; {then}", file.display());
    let hangs = CommandProvider::new(settings(&script("wait"), Duration::from_secs(2)));
    let ended = claim(&hangs, Condition::Always).await.result.unwrap_err();
    assert_eq!(ended, CallOutcome::Timeout);
    ends(&file).await;

    // The descendants of a successful program are killed too.
    claim(&programs(&script("exit 0")), Condition::Always).await.result.unwrap();
    ends(&file).await;

    // So are those of a program whose call is cancelled.
    fs::remove_file(&file).unwrap();
    let slow = programs(&script("wait"));
    let has_started = || fs::read_to_string(&file).is_ok_and(|pid| pid.ends_with('\n'));
    tokio::select! {
        response = claim(&slow, Condition::Always) => panic!("the call ended: {:?}", response.result),
        () = until("the child starts", has_started) => {}
    }
    ends(&file).await;
}

/// Waits for the exit of the process whose PID is in `file`.
async fn ends(file: &Path) {
    let number: i32 = fs::read_to_string(file).unwrap().trim().parse().unwrap();
    let lives = || {
        let state = fs::read_to_string(format!("/proc/{number}/stat")).unwrap_or_default();
        test_kill_process(Pid::from_raw(number).unwrap()).is_ok() && !state.contains(") Z ")
    };
    until("it is killed", || !lives()).await;
}

/// Waits for a condition, and panics after 10 s.
async fn until(what: &str, is_so: impl Fn() -> bool) {
    let looks = async {
        while !is_so() {
            sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(Duration::from_secs(10), looks).await.expect(what);
}

#[tokio::test]
async fn a_change_preempts_a_read_which_then_restarts() {
    let directory = TempDir::new().unwrap();
    let path = directory.path().display();
    // The first read hangs; any other shows what the claim did.
    let script = format!(
        "cd {path}; case $1 in claim) echo held 42 >is;; observe) mkdir first && sleep 300; cat is;; esac"
    );
    let programs = programs(&script);

    let reading = tokio::spawn({
        let programs = programs.clone();
        async move { programs.observe(GROUP, KIND, &[ADDRESS]).await }
    });
    until("the first read begins", || directory.path().join("first").exists()).await;

    claim(&programs, Condition::Always).await.result.unwrap();
    // If the claim had waited, the first read would have ended with a timeout.
    let seen = reading.await.unwrap().result.unwrap();
    assert_eq!(seen[0].association.as_ref().unwrap().holder, Holder::Node(NodeId(0)));
}

#[tokio::test]
async fn changes_of_one_address_run_one_after_another() {
    let directory = TempDir::new().unwrap();
    let lock = directory.path().join("lock").display().to_string();
    let programs = programs(&format!("mkdir {lock} || exit 10; sleep 0.1; rmdir {lock}"));
    let claims = (0..4).map(|_| claim(&programs, Condition::Always));
    for ended in join_all(claims).await {
        ended.result.unwrap();
    }
}

#[tokio::test]
async fn the_preflight_reports_the_programs_problems() {
    let found = |script: &str| {
        let programs = programs(script);
        async move {
            let public = programs.preflight().await;
            assert!(
                !public.concat().contains("a token") && !public.concat().contains("bad"),
                "{public:?}"
            );
            public
                .iter()
                .map(|problem| programs.preflight_details(problem).unwrap())
                .collect::<Vec<_>>()
        }
    };

    assert_eq!(found("[ $1 = prove ] || echo free").await, [""; 0]);
    assert_eq!(found("echo give it a token").await, ["4711: give it a token"]);

    let denied = found("echo bad token >&2; exit 11").await;
    assert!(
        denied[0].contains("a permission is missing (exit status: 11: bad token)"),
        "{denied:?}"
    );

    let blind = found("[ $1 = prove ] || exit 3").await;
    assert!(blind[0].contains("`/bin/sh observe` ended with exit status: 3"), "{blind:?}");

    // An ineligible node does not run the program.
    let mut elsewhere = settings("exit 1", LONG_TIMEOUT);
    elsewhere.groups[0].eligible = false;
    assert_eq!(CommandProvider::new(elsewhere).preflight().await, [""; 0]);
}

/// A correct program, which stores the holder in a file and enforces the conditions of its calls.
const GOOD: &str = r#"
is=$(cat is)
case $1 in
observe) echo "$is" ;;
claim)
    [ "$VIPWARD_ONLY" = free ] && [ "$is" != free ] && exit 10
    echo "held $VIPWARD_CLOUD_ID" >new && mv new is ;;
release) [ "$is" = "held $VIPWARD_HELD" ] || exit 10; echo free >new && mv new is ;;
esac
"#;

/// Runs the contract test on `script`, with `is` as the address's initial state.
async fn tried(script: &str, is: &str, fencing: Fencing) -> Vec<ContractCheck> {
    let directory = TempDir::new().unwrap();
    fs::write(directory.path().join("is"), is).unwrap();
    let script = format!("cd {}\n{script}", directory.path().display());
    let mut settings = settings(&script, Duration::from_secs(5));
    settings.groups[0].addresses[0].as_mut().unwrap().fencing = fencing;
    let mut lines = Vec::new();
    try_move(&settings, "4712", &mut |line| lines.push(line)).await.unwrap();
    lines
}

fn failures<'a>(lines: &'a [ContractCheck]) -> Vec<&'a str> {
    let failure = |line: &'a ContractCheck| match line {
        ContractCheck::Failed(what) => Some(what.as_str()),
        ContractCheck::Passed(_) | ContractCheck::Skipped(_) => None,
    };
    lines.iter().filter_map(failure).collect()
}

#[tokio::test]
async fn a_correct_program_passes_the_contract_test() {
    let lines = tried(GOOD, "held 43", Fencing::TwoCalls).await;
    assert_eq!(failures(&lines), [""; 0], "{lines:#?}");

    let holds = |part: &str| {
        lines.iter().any(|it| matches!(it, ContractCheck::Passed(it) if it.contains(part)))
    };
    for part in [
        "reports a configured node: lb-b",
        "claim of a free address is refused",
        "release with a stale mark is refused",
        "claim moves it from the other node",
        "a second claim does no harm",
        "killed midway",
        "nothing else is printed",
        "no process is left behind",
    ] {
        assert!(holds(part), "{part}: {lines:#?}");
    }

    // Fencing cannot be tested unless another node holds the address.
    let alone = tried(GOOD, "free", Fencing::TwoCalls).await;
    assert_eq!(failures(&alone), [""; 0], "{alone:#?}");
    assert!(
        alone.iter().any(|it| matches!(it, ContractCheck::Skipped(it) if it.starts_with("fence")))
    );
}

#[tokio::test]
async fn the_contract_test_detects_violations() {
    let found =
        async |script: &str, fencing| failures(&tried(script, "held 43", fencing).await).join("\n");
    let over = GOOD.replace("= free ] &&", "= never ] &&");
    assert!(found(&over, Fencing::TwoCalls).await.contains("the `fence` setting is wrong"));
    let left = GOOD.replace("claim)", "claim) sleep 300 >/dev/null 2>&1 &");
    assert!(found(&left, Fencing::None).await.contains("left behind, but sleep after claim"));
    let chatty = GOOD.replace("claim)", "claim) echo moving it now;");
    assert!(found(&chatty, Fencing::None).await.contains("printed, but \"moving it now\""));

    // The test moves neither an address that is held outside the cluster, nor a configured address.
    let lines = tried(GOOD, "held 99", Fencing::None).await;
    assert!(
        matches!(lines.as_slice(), [ContractCheck::Failed(it)] if it.contains("nothing was moved"))
    );
    let serving = try_move(&settings(GOOD, LONG_TIMEOUT), "4711", &mut |_| {}).await;
    assert!(serving.unwrap_err().to_string().contains("interrupt its clients"));
}

#[tokio::test]
async fn a_change_has_the_move_timeout_and_a_read_the_call_timeout() {
    let script = "[ $1 = observe ] && printf 'held 42 '; echo $VIPWARD_TIMEOUT_MS";
    let slow = Settings { move_timeout: LONG_TIMEOUT * 4, ..settings(script, LONG_TIMEOUT) };
    let programs = CommandProvider::new(slow);
    assert_eq!(&*claim(&programs, Condition::Free).await.result.unwrap().0, "120000");
    let seen = programs.observe(GROUP, KIND, &[ADDRESS]).await.result.unwrap();
    assert_eq!(&*seen[0].association.as_ref().unwrap().id.0, "30000");
}

#[tokio::test]
async fn throttling_fails_a_preflight_only_until_one_has_passed() {
    let programs = programs("exit 12");
    for (script, problems) in [
        ("exit 12", 1),
        ("[ $1 = prove ] || echo changing", 0),
        ("exit 12", 0),
        ("exit 13", 0),
        ("exit 13", 1),
        ("[ $1 = prove ] || echo changing", 0),
        ("exit 11", 1),
        ("exit 12", 1),
    ] {
        programs.reload(settings(script, LONG_TIMEOUT));
        assert_eq!(programs.preflight().await.len(), problems, "{script}");
    }
}

#[tokio::test]
async fn a_reload_drops_the_unproven_permissions_of_addresses_that_this_node_cannot_hold() {
    let script = "echo unproven no dry run";
    let changes: [fn(&mut Group); 2] =
        [|group| group.addresses.clear(), |group| group.eligible = false];

    for change in changes {
        let programs = programs(script);
        programs.preflight().await;
        let mut reloaded = settings(script, LONG_TIMEOUT);
        programs.reload(reloaded.clone());
        let [unproven] = &programs.preflight_notes().unproven[..] else { panic!("not one note") };
        assert!(!unproven.contains("no dry run"), "{unproven}");
        assert_eq!(programs.preflight_details(unproven).unwrap(), "4711: no dry run");

        change(&mut reloaded.groups[0]);
        programs.reload(reloaded);
        assert!(programs.preflight_notes().unproven.is_empty());
    }
}
