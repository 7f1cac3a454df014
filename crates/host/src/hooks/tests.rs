use std::path::Path;

use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};
use vipward_core::{AlarmName, Drill, DrillKind, GroupId, NodeId, Term};

use super::command::MAX_OUTPUT_BYTES;
use super::queues::QUEUE_CAPACITY;
use super::retries::{Attempt, Retries};
use super::*;

const TEST_TIMEOUT: Duration = Duration::from_secs(20);

/// A command's result, as recorded by the observer.
#[derive(Debug)]
struct RecordedResult {
    hook: Hook,
    command: Vec<String>,
    outcome: &'static str,
    output: String,
}

struct ChannelObserver(mpsc::UnboundedSender<RecordedResult>);

impl HookObserver for ChannelObserver {
    fn finished(&self, it: &HookResult<'_>) {
        let seen = RecordedResult {
            hook: it.hook.clone(),
            command: it.command.to_vec(),
            outcome: it.outcome.as_str(),
            output: it.output.clone(),
        };
        let _ = self.0.send(seen);
    }

    fn is_alarm_active(&self, _: AlarmName, message: &str) -> bool {
        message == "active"
    }
}

/// A running hook subsystem.
struct Fixture {
    settings: watch::Sender<Arc<Settings>>,
    orders: mpsc::Sender<Hook>,
    seen: mpsc::UnboundedReceiver<RecordedResult>,
    stop: CancellationToken,
    running: JoinHandle<()>,
}

impl Fixture {
    fn start(settings: Settings) -> Self {
        let (settings, current) = watch::channel(Arc::new(settings));
        let (orders, ordered) = mpsc::channel(256);
        let (told, seen) = mpsc::unbounded_channel();
        let stop = CancellationToken::new();
        let running =
            tokio::spawn(run(current, ordered, Arc::new(ChannelObserver(told)), stop.clone()));
        Self { settings, orders, seen, stop, running }
    }

    async fn order(&self, hook: Hook) {
        self.orders.send(hook).await.unwrap();
    }

    async fn next(&mut self) -> RecordedResult {
        timeout(TEST_TIMEOUT, self.seen.recv()).await.expect("a hook ends").expect("the edge runs")
    }

    /// Stops the subsystem, and returns the remaining results.
    async fn ended(mut self) -> Vec<RecordedResult> {
        self.stop.cancel();
        timeout(TEST_TIMEOUT, self.running).await.expect("it ends").unwrap();
        let mut rest = Vec::new();
        while let Ok(seen) = self.seen.try_recv() {
            rest.push(seen);
        }
        rest
    }
}

fn settings(on_master: &[&[&str]], on_backup: &[&[&str]]) -> Settings {
    let argv = |words: &&[&str]| words.iter().map(ToString::to_string).collect();
    Settings {
        cluster: "web-prod".to_owned(),
        node: "lb-a".to_owned(),
        groups: vec!["web".to_owned(), "mail".to_owned()],
        commands: Hooks {
            on_master: on_master.iter().map(argv).collect(),
            on_backup: on_backup.iter().map(argv).collect(),
            ..Hooks::default()
        },
        limits: HookTimeouts::default(),
    }
}

fn limits(run: u64, grace: u64, end: u64) -> HookTimeouts {
    let [run, grace, end] = [run, grace, end].map(Duration::from_millis);
    HookTimeouts { run, grace, shutdown: end }
}

fn master(group: u8, term: u64) -> Hook {
    Hook {
        point: HookPoint::Master,
        group: Some(GroupId(group)),
        role: Some(RoleName::Master),
        term: Some(Term(term)),
        cause: Some(Cause::MasterCrashed),
        drill: Some(Drill {
            asked_at: 1_797_328_992,
            kind: DrillKind::Crash,
            node: NodeId(0),
            observer: None,
            lasts: Duration::ZERO,
        }),
    }
}

fn backup(group: u8, term: u64) -> Hook {
    let (point, role) = (HookPoint::Backup, Some(RoleName::Backup));
    Hook { point, role, cause: None, ..master(group, term) }
}

fn alarm(message: &str) -> Hook {
    let point = HookPoint::Alarm { name: AlarmName::RedundancyLost, message: message.into() };
    Hook { point, group: None, role: None, term: None, cause: None, drill: None }
}

/// Waits until a script has written a complete line to `path`.
async fn written(path: &Path) -> String {
    let written = async {
        loop {
            match std::fs::read_to_string(path) {
                Ok(text) if text.ends_with('\n') => return text,
                Ok(_) | Err(_) => sleep(Duration::from_millis(5)).await,
            }
        }
    };
    timeout(TEST_TIMEOUT, written).await.expect("the script writes")
}

/// Waits until a process has exited, whether or not it has been reaped.
async fn gone(pid: &str) {
    let stat = format!("/proc/{}/stat", pid.trim());
    let gone = async {
        while std::fs::read_to_string(&stat).is_ok_and(|stat| !stat.contains(") Z")) {
            sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(TEST_TIMEOUT, gone).await.expect("it is gone");
}

#[tokio::test]
async fn a_hook_receives_its_group_role_term_and_cause_but_not_the_daemons_environment() {
    // Given a daemon with an environment of its own,
    assert!(std::env::vars().count() > 2, "the test itself has none");
    let mut edge = Fixture::start(settings(&[&["env"]], &[&["env"]]));
    edge.order(master(1, 42)).await;
    edge.order(backup(1, 43)).await;

    let path = format!("PATH={}", std::env::var("PATH").unwrap());
    let mut shown = Vec::new();
    for outcome in [edge.next().await, edge.next().await] {
        assert_eq!(outcome.outcome, "ok", "{outcome:?}");
        let mut lines: Vec<_> = outcome.output.lines().map(str::to_owned).collect();
        lines.sort();
        assert_eq!(lines.remove(0), path);
        shown.push(lines);
    }

    let expected = |role: &str, term: &str, cause: &str| {
        [
            format!("VIPWARD_CAUSE={cause}"),
            "VIPWARD_CLUSTER=web-prod".to_owned(),
            "VIPWARD_DRILL=20261215-100312-crash".to_owned(),
            "VIPWARD_GROUP=mail".to_owned(),
            "VIPWARD_NODE=lb-a".to_owned(),
            format!("VIPWARD_ROLE={role}"),
            format!("VIPWARD_TERM={term}"),
        ]
    };
    assert_eq!(shown[0], expected("master", "42", "master-crashed"));
    assert_eq!(shown[1], expected("backup", "43", ""));
}

#[tokio::test]
async fn an_alarm_hook_receives_the_alarms_name_and_message() {
    let mut settings = settings(&[], &[]);
    settings.commands.on_alarm = vec![vec!["env".to_owned()]];
    let mut edge = Fixture::start(settings);
    edge.order(alarm("witness is\0silent")).await;
    let seen = edge.next().await;
    for line in [
        "VIPWARD_ALARM=redundancy-lost",
        "VIPWARD_SEVERITY=ticket",
        "VIPWARD_MESSAGE=witness is silent",
    ] {
        assert!(seen.output.lines().any(|it| it == line), "{line}: {seen:?}");
    }
    assert!(seen.output.lines().any(|line| line == "VIPWARD_GROUP="), "{seen:?}");
}

#[tokio::test]
async fn commands_run_in_order_even_if_some_fail() {
    let slow = ["sh", "-c", "sleep 0.1; echo slow; exit 3"];
    let mut edge = Fixture::start(settings(
        &[&slow, &["/gone", "x"], &["sh", "-c", "kill -9 $$"], &["sh", "-c", "echo fine >&2"]],
        &[],
    ));

    edge.order(master(0, 1)).await;
    for (command, outcome, output) in [
        ("sh", "failed", "slow"),
        ("/gone", "not-started", ""),
        ("sh", "failed", ""),
        ("sh", "ok", "fine"),
    ] {
        let seen = edge.next().await;
        let found = (seen.command[0].as_str(), seen.outcome, seen.output.as_str());
        assert_eq!(found, (command, outcome, output));
        assert_eq!(seen.hook, master(0, 1));
    }
}

#[tokio::test]
async fn a_hook_that_times_out_is_terminated_with_its_descendants() {
    let dir = tempfile::tempdir().unwrap();
    let (child, asked) = (dir.path().join("child"), dir.path().join("asked"));
    // Given a command that has a child and handles SIGTERM, and one that ignores SIGTERM,
    let polite = format!(
        "trap 'echo bye > {}; exit' TERM; sleep 1000 & echo $! > {}; wait",
        asked.display(),
        child.display()
    );
    let deaf = dir.path().join("deaf");
    let stubborn = format!("trap '' TERM; echo $$ > {}; sleep 1000; sleep 1000", deaf.display());
    let mut settings =
        settings(&[&["sh", "-c", &polite], &["sh", "-c", &stubborn], &["true"]], &[]);
    settings.limits = limits(1_500, 1_500, 5_000);
    let mut edge = Fixture::start(settings);

    // when they run,
    edge.order(master(0, 1)).await;

    // then each is terminated at its timeout, and the next one runs.
    for outcome in ["timeout", "timeout", "ok"] {
        assert_eq!(edge.next().await.outcome, outcome);
    }
    assert_eq!(written(&asked).await, "bye\n");
    gone(&written(&child).await).await;
    gone(&written(&deaf).await).await;
}

#[tokio::test]
async fn the_output_of_a_hook_is_bounded_and_never_blocks() {
    // The first command overfills its pipe. The second leaves a child that keeps the pipe open.
    let mut edge = Fixture::start(settings(
        &[
            &["sh", "-c", "head -c 9000000 /dev/zero | tr '\\0' x; echo the end"],
            &["sh", "-c", "echo left; sleep 1000 & echo $!"],
            &["cat"],
        ],
        &[],
    ));

    edge.order(master(0, 1)).await;
    let seen = edge.next().await;
    assert_eq!(seen.outcome, "ok");
    assert!(seen.output.ends_with("xthe end") && seen.output.len() <= MAX_OUTPUT_BYTES, "{seen:?}");

    let seen = edge.next().await;
    assert_eq!(seen.outcome, "ok");
    let (word, pid) = seen.output.split_once('\n').unwrap();
    assert_eq!(word, "left");

    // The command exited in time, so its child is left running.
    let pid = rustix::process::Pid::from_raw(pid.parse().unwrap()).unwrap();
    assert!(rustix::process::test_kill_process(pid).is_ok());
    rustix::process::kill_process(pid, rustix::process::Signal::KILL).unwrap();

    // Standard input is empty.
    assert_eq!(edge.next().await.outcome, "ok");
}

#[tokio::test]
async fn one_groups_hook_that_hangs_delays_neither_another_group_nor_an_alarm() {
    let wait = "test $VIPWARD_GROUP = mail || exec sleep 1000";
    let mut settings = settings(&[&["sh", "-c", wait]], &[&["true"]]);
    settings.commands.on_alarm = vec![vec!["true".to_owned()]];
    settings.limits = limits(60_000, 200, 2_000);
    let mut edge = Fixture::start(settings);

    edge.order(master(0, 1)).await;
    edge.order(backup(0, 2)).await;
    edge.order(master(1, 7)).await;
    edge.order(alarm("x")).await;
    let [first, second] = [edge.next().await, edge.next().await];
    for seen in [&first, &second] {
        assert_eq!(seen.outcome, "ok");
        assert_ne!(seen.hook.group, Some(GroupId(0)), "{seen:?}");
    }

    // Shutdown terminates the hanging hook, and then runs the undo that waited for it.
    let rest: Vec<_> =
        edge.ended().await.into_iter().map(|seen| (seen.hook, seen.outcome)).collect();
    assert_eq!(rest, [(master(0, 1), "timeout"), (backup(0, 2), "ok")]);
}

#[tokio::test]
async fn queued_role_changes_run_in_order_and_the_newest_is_never_dropped() {
    let dir = tempfile::tempdir().unwrap();
    let go = dir.path().join("go");
    let wait = format!("until test -e {}; do sleep 0.01; done", go.display());
    let mut edge = Fixture::start(settings(&[&["sh", "-c", &wait]], &[&["true"]]));

    // Given a running hook, and more hooks than the queue holds,
    edge.order(master(0, 0)).await;
    let orders = 2 + QUEUE_CAPACITY as u64;
    for term in 1..=orders {
        let hook = if term % 2 == 0 { master(0, term) } else { backup(0, term) };
        edge.order(hook).await;
    }

    // then the oldest are dropped,
    for term in 1..=2 {
        let seen = edge.next().await;
        assert_eq!((seen.hook.term, seen.outcome), (Some(Term(term)), "dropped"));
    }

    std::fs::write(&go, "").unwrap();
    // and the others run in their order, up to the newest.
    for term in std::iter::once(0).chain(3..=orders) {
        let seen = edge.next().await;
        assert_eq!((seen.hook.term, seen.outcome), (Some(Term(term)), "ok"));
    }
}

#[tokio::test]
async fn a_reload_changes_the_next_hook() {
    let mut edge = Fixture::start(settings(&[&["echo", "old"]], &[]));
    edge.order(master(0, 1)).await;
    assert_eq!(edge.next().await.output, "old");
    edge.settings.send_replace(Arc::new(settings(&[&["echo", "new"], &["true"]], &[])));
    edge.order(master(0, 2)).await;
    assert_eq!(edge.next().await.output, "new");
    assert_eq!(edge.next().await.outcome, "ok");
}

#[tokio::test]
async fn shutdown_waits_a_bounded_time_for_queued_hooks() {
    let mut settings = settings(&[&["sh", "-c", "sleep 0.2"]], &[&["true"]]);
    let edge = Fixture::start(settings.clone());
    edge.order(master(0, 1)).await;
    edge.order(backup(0, 2)).await;
    let ended = edge.ended().await;
    assert_eq!(ended.iter().map(|seen| seen.outcome).collect::<Vec<_>>(), ["ok", "ok"]);

    settings.commands.on_master = vec![vec!["sleep".to_owned(), "1000".to_owned()]];
    settings.limits = limits(60_000, 200, 200);
    let edge = Fixture::start(settings.clone());
    edge.order(master(0, 1)).await;
    let began = Instant::now();
    let ended = edge.ended().await;
    assert!(began.elapsed() < settings.limits.max_shutdown_time(), "{:?}", began.elapsed());
    assert_eq!(ended.iter().map(|seen| seen.outcome).collect::<Vec<_>>(), ["timeout"]);
}

#[tokio::test]
async fn a_hook_that_hangs_at_shutdown_does_not_prevent_the_undo() {
    let mut settings = settings(&[&["sleep", "1000"]], &[&["true"]]);
    settings.limits = limits(60_000, 200, 2_000);
    let edge = Fixture::start(settings);
    for hook in [master(0, 1), backup(0, 2), master(0, 3), backup(0, 4)] {
        edge.order(hook).await;
    }
    let ended = edge.ended().await;
    let outcomes: Vec<_> = ended.iter().map(|seen| seen.outcome).collect();
    assert_eq!(outcomes, ["timeout", "dropped", "dropped", "ok"]);
    assert_eq!(ended[3].hook, backup(0, 4));
}

#[tokio::test]
async fn only_the_failed_command_of_an_active_alarm_is_retried() {
    let mut settings = settings(&[], &[]);
    settings.commands.on_alarm = vec![vec!["true".to_owned()], vec!["false".to_owned()]];
    let mut fixture = Fixture::start(settings);
    fixture.order(alarm("cleared")).await;
    fixture.order(alarm("active")).await;
    for (message, outcome) in [
        ("cleared", "ok"),
        ("cleared", "failed"),
        ("active", "ok"),
        ("active", "failed"),
        ("active", "failed"),
    ] {
        let result = fixture.next().await;
        assert_eq!((result.hook, result.outcome), (alarm(message), outcome));
    }
}

#[test]
fn a_failed_alarm_hook_is_retried_five_times() {
    let (mut retries, now) = (Retries::default(), Instant::now());
    let failed = vec![vec!["false".to_owned()]];
    retries.schedule(now, Attempt { hook: alarm("active"), number: 0, failed });
    assert!(retries.take_due(now, |_| true).is_none());
    for _ in 0..5 {
        let due = retries.next_due().unwrap();
        let attempt = retries.take_due(due, |_| true).unwrap();
        retries.schedule(due, attempt);
    }
    assert_eq!(retries.next_due(), None);
}
