//! The plan in every state of a small service, and the manager with real checks and a table in memory. `tests/lvs`
//! covers the real kernel.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Mutex;

use tokio::net::TcpListener;
use tokio::time::{sleep, timeout};
use vipward_config::{LvsForward, LvsOnDown, LvsProbe, LvsServer};

use super::plan::{Condition, Destination, changes, desired, service_health};
use super::*;
use crate::hooks::HookOutcome;
use crate::lvs::Server;

const WEB: ServiceName = ServiceName::Mark(1);
const OTHER: ServiceName = ServiceName::Mark(2);

fn at(host: u8) -> SocketAddr {
    ([127, 0, 0, host], 80).into()
}

fn server(address: SocketAddr) -> LvsServer {
    LvsServer {
        address,
        weight: 3,
        forward: LvsForward::Nat,
        when_unused: LvsOnDown::Remove,
        checks: Vec::new(),
        on_up: None,
        on_down: None,
    }
}

fn service(hosts: &[u8]) -> LvsService {
    LvsService {
        name: WEB,
        scheduler: "rr".to_owned(),
        flags: [false; 3],
        persistence_seconds: 0,
        persistence_prefix: 32,
        one_packet: false,
        min_servers: 1,
        fail_open: true,
        sorry_server: None,
        servers: hosts.iter().map(|host| server(at(*host))).collect(),
        on_up: None,
        on_down: None,
    }
}

/// `U`p, up but `S`ilent, `D`own, only `J`ust down, or `P`ending; lower case if drained.
fn conditions(text: &str) -> Vec<Condition> {
    let condition = |letter: char| Condition {
        health: match letter.to_ascii_uppercase() {
            'U' | 'S' => Health::Up,
            'D' | 'J' => Health::Down,
            _ => Health::Pending,
        },
        drained: letter.is_lowercase(),
        is_silent: "SsDdJ".contains(letter),
        was_just_used: letter == 'J',
    };
    text.chars().map(condition).collect()
}

/// The weights of the hosts 1, 2 and 9 after the servers have been in each of `states`.
fn weights_after(service: &LvsService, states: &str) -> [Option<u32>; 3] {
    let step = |entry: Option<Entry>, state: &str| {
        Some(desired(service, &conditions(state), entry.as_ref()))
    };
    let entry = states.split(' ').fold(None, step).unwrap();
    [1, 2, 9].map(|host| entry.servers.get(&at(host)).map(|it| it.weight))
}

fn apply(entry: &mut Option<Entry>, change: &Change) {
    match change.clone() {
        Change::AddService(scheduling) => {
            assert!(entry.replace(Entry { scheduling, servers: BTreeMap::new() }).is_none());
        }
        Change::EditService(scheduling) => entry.as_mut().unwrap().scheduling = scheduling,
        Change::DeleteService => assert!(entry.take().is_some()),
        Change::AddServer(at, to) => {
            assert!(entry.as_mut().unwrap().servers.insert(at, to).is_none())
        }
        Change::EditServer(at, to) => {
            assert!(entry.as_mut().unwrap().servers.insert(at, to).is_some())
        }
        Change::DeleteServer(at) => assert!(entry.as_mut().unwrap().servers.remove(&at).is_some()),
    }
}

#[test]
fn the_table_follows_health_and_draining() {
    let open = service(&[1, 2]);
    let closed = LvsService { fail_open: false, ..open.clone() };
    let sorry = LvsService { sorry_server: Some(server(at(9))), min_servers: 2, ..open.clone() };
    let mut quiesce = open.clone();
    quiesce.servers[0].when_unused = LvsOnDown::Quiesce;

    for (service, states, expected) in [
        (&open, "PP", [Some(0), Some(0), None]),
        (&open, "PP UD", [Some(3), None, None]),
        (&open, "UU DU", [None, Some(3), None]),
        (&quiesce, "UU DU", [Some(0), Some(3), None]),
        (&open, "UU uU", [Some(0), Some(3), None]),
        // A restart while a server is drained keeps its connections.
        (&open, "UU uU pU", [Some(0), Some(3), None]),
        (&open, "UU DU DD", [Some(3), Some(3), None]),
        (&open, "UU uU dD", [Some(0), Some(3), None]),
        (&open, "UU DU DD UD", [Some(3), None, None]),
        (&closed, "UU DU DD", [None, None, None]),
        (&sorry, "PP", [Some(0), Some(0), None]),
        (&sorry, "UU DU", [None, None, Some(3)]),
        (&sorry, "UU DU PP", [None, None, Some(3)]),
        (&sorry, "UU DU UU", [Some(3), Some(3), None]),
    ] {
        assert_eq!(weights_after(service, states), expected, "{states}: {service:?}");
    }
}

#[test]
fn a_failed_server_keeps_its_connections_if_it_is_drained_or_may_soon_be_used_again() {
    let open = service(&[1, 2]);
    for states in ["UU uU dU", "UU JU", "UU JU DD JU"] {
        assert_eq!(weights_after(&open, states), [Some(0), Some(3), None], "{states}");
    }

    assert_eq!(weights_after(&open, "UU JU DU")[0], None);
    assert_eq!(weights_after(&LvsService { fail_open: false, ..open }, "UU JU")[0], None);
}

/// What each server has after `states`: its weight (`+`), weight 0 (`0`), or no entry (`-`).
fn usage_after(change: impl Fn(&mut LvsService), states: &str) -> String {
    let count = states.split(' ').next().unwrap().len();
    let mut config = service(&Vec::from_iter((1..).take(count)));
    change(&mut config);

    let step = |entry: Option<Entry>, state: &str| {
        Some(desired(&config, &conditions(state), entry.as_ref()))
    };
    let entry = states.split(' ').fold(None, step).unwrap();
    let usage = config.servers.iter().map(|server| match entry.servers.get(&server.address) {
        None => '-',
        Some(it) if it.weight == 0 => '0',
        Some(_) => '+',
    });
    usage.collect()
}

#[test]
fn at_most_a_third_of_the_usable_servers_or_one_of_two_is_suspended() {
    for (states, expected) in [
        ("S", "+"),
        ("US", "+0"),
        ("SS", "0+"),
        ("USU", "+0+"),
        ("USU UUU", "+++"),
        ("USU UDU", "+-+"),
        ("SSSSS", "0++++"),
        ("SSSSSS", "00++++"),
        // Servers that are drained, down or not checked yet neither count nor use up the share.
        ("Su", "+0"),
        ("SD", "+-"),
        ("SP", "+0"),
        ("sSU", "00+"),
        ("DSU", "-0+"),
        ("SSUUUu", "0++++0"),
        ("SSUUUD", "0++++-"),
    ] {
        assert_eq!(usage_after(|_| {}, states), expected, "{states}");
    }
    assert_eq!(usage_after(|it| it.servers[1].weight = 0, "SU"), "+0");
    assert_eq!(usage_after(|it| it.servers[0].weight = 0, "SSU"), "00+");
}

#[test]
fn a_suspended_server_is_replaced_only_when_it_passes_or_is_down() {
    for (states, expected) in [
        ("UUU UUS SSS", "++0"),
        ("UUU UUS SSS SUS SSS", "++0"),
        ("UUU UUS SSS USU", "+0+"),
        ("UUU UUS SSS SSJ", "0+0"),
        // The last usable server gets its weight back.
        ("UU US JS", "0+"),
        ("UU US JS JJ", "++"),
    ] {
        assert_eq!(usage_after(|_| {}, states), expected, "{states}");
    }
}

#[test]
fn a_suspension_leaves_min_servers_and_never_calls_for_the_sorry_server() {
    for (min_servers, expected) in [(4, "00++++"), (5, "0+++++"), (6, "++++++")] {
        let change = |it: &mut LvsService| {
            (it.min_servers, it.sorry_server) = (min_servers, Some(server(at(9))));
        };
        assert_eq!(usage_after(change, "SSSUUU"), expected, "{min_servers}");
    }
}

#[test]
fn no_server_is_suspended_if_clients_are_bound_to_it() {
    for (scheduler, hashes_port, persistence_seconds, expected) in [
        ("mh", true, 0, "0++"),
        ("sh", true, 0, "0++"),
        ("wlc", false, 0, "0++"),
        ("mh", false, 0, "+++"),
        ("sh", false, 0, "+++"),
        ("dh", true, 0, "+++"),
        ("mh", true, 1, "+++"),
        ("rr", false, 1, "+++"),
    ] {
        let change = |it: &mut LvsService| {
            it.scheduler = scheduler.to_owned();
            (it.flags[1], it.persistence_seconds) = (hashes_port, persistence_seconds);
        };
        assert_eq!(usage_after(change, "SUU"), expected, "{scheduler} {persistence_seconds}");
    }
}

#[test]
fn suspensions_are_stable_and_never_remove_a_server() {
    let letters = ['U', 'S', 'D', 'P', 's'];
    let state = |number: usize| {
        conditions(&String::from_iter([1, 5, 25].map(|digit| letters[number / digit % 5])))
    };
    let config = service(&[1, 2, 3]);

    for case in 0..125 * 125 {
        let before = desired(&config, &state(case / 125), None);
        let now = state(case % 125);
        let wanted = desired(&config, &now, Some(&before));
        assert_eq!(desired(&config, &now, Some(&wanted)), wanted, "{case}");

        let responsive = Vec::from_iter(now.iter().map(|it| Condition { is_silent: false, ..*it }));
        let otherwise = desired(&config, &responsive, Some(&before));
        assert!(wanted.servers.keys().eq(otherwise.servers.keys()), "{case}");
        assert!(changes(Some(&otherwise), &wanted).len() <= 1, "{case}");
    }
}

#[test]
fn hashing_schedulers_always_get_the_fallback_flag() {
    for (scheduler, fallback) in [("mh", true), ("sh", true), ("rr", false)] {
        let config = LvsService { scheduler: scheduler.to_owned(), ..service(&[1]) };
        let flags = desired(&config, &conditions("U"), None).scheduling.options.flags;
        assert_eq!(flags, [fallback, false, false], "{scheduler}");
    }
}

#[test]
fn replaced_servers_serve_until_their_successors_are_checked() {
    let old = desired(&service(&[1]), &conditions("U"), None);
    let next = |state: &str| desired(&service(&[2]), &conditions(state), Some(&old));
    assert_eq!(next("P"), old);
    let added = Change::AddServer(at(2), Destination { weight: 3, forward: LvsForward::Nat });
    assert_eq!(changes(Some(&old), &next("U")), [added, Change::DeleteServer(at(1))]);
}

#[test]
fn every_state_converges_in_one_pass_without_a_gap() {
    let letters = ['U', 'D', 'P', 'u', 'd', 'p'];
    for case in 0..32 * 36 * 27_usize {
        let (options, state, kernel) = (case % 32, case / 32 % 36, case / 32 / 36);
        let option = |bit: usize| (options >> bit) & 1 == 1;
        let mut config = service(&[1, 2]);
        config.fail_open = option(0);
        config.min_servers = 1 + usize::from(option(1));
        config.sorry_server = option(2).then(|| server(at(9)));
        config.servers[0].weight = u32::from(option(3));
        if option(4) {
            config.servers[1].when_unused = LvsOnDown::Quiesce;
        }

        let state = conditions(&String::from_iter([letters[state % 6], letters[state / 6]]));
        let mut before = desired(&service(&[]), &[], None);
        for (host, digit) in [(1, kernel % 3), (2, kernel / 3 % 3), (9, kernel / 9)] {
            if let Some(weight) = [None, Some(0), Some(7)][digit] {
                before.servers.insert(at(host), Destination { weight, forward: LvsForward::Nat });
            }
        }

        let wanted = desired(&config, &state, Some(&before));
        let serves = |entry: &Entry| entry.servers.values().any(|it| it.weight > 0);
        let mut entry = Some(before.clone());
        for change in changes(Some(&before), &wanted) {
            apply(&mut entry, &change);
            assert!(
                serves(entry.as_ref().unwrap()) || !serves(&before) || !serves(&wanted),
                "{case}"
            );
        }
        assert_eq!(entry.as_ref(), Some(&wanted), "{case}");
        assert_eq!(desired(&config, &state, Some(&wanted)), wanted, "{case}");

        let up = service_health(&config, &state) == Health::Up;
        for (server, condition) in config.servers.iter().zip(&state) {
            let usable = condition.health == Health::Up && !condition.drained && server.weight > 0;
            if up || condition.drained {
                assert_eq!(wanted.uses(server.address), usable, "{case}");
            }
        }
    }
}

/// A table in memory, which rejects what the kernel would reject.
#[derive(Default)]
struct Table(Mutex<BTreeMap<ServiceName, Option<Entry>>>);

impl TableWriter for Table {
    async fn write(&self, name: ServiceName, change: &Change) -> io::Result<()> {
        apply(self.0.lock().unwrap().entry(name).or_default(), change);
        Ok(())
    }
}

impl Table {
    fn services(&self) -> Vec<Service> {
        let server = |(at, it): (&SocketAddr, &Destination)| Server {
            at: *at,
            weight: it.weight,
            forward: it.forward,
            active: 0,
            inactive: 0,
        };

        let table = self.0.lock().unwrap();
        let entries = table.iter().filter_map(|(name, entry)| Some((*name, entry.as_ref()?)));
        let services = entries.map(|(name, entry)| Service {
            name,
            scheduler: entry.scheduling.scheduler.clone(),
            options: entry.scheduling.options,
            by_port: false,
            connections_per_second: 0,
            bytes_in_per_second: 0,
            bytes_out_per_second: 0,
            reply_packets: 0,
            servers: entry.servers.iter().map(server).collect(),
        });
        services.collect()
    }

    fn names(&self) -> Vec<ServiceName> {
        self.services().iter().map(|it| it.name).collect()
    }

    async fn pass(&self, manager: &mut Manager) -> Report {
        manager.pass(self, &self.services(), Some(&BTreeSet::new())).await
    }

    async fn pass_until(&self, manager: &mut Manager, done: impl Fn(&Report) -> bool) {
        let passes = async {
            while !done(&self.pass(manager).await) {
                sleep(Duration::from_millis(20)).await;
            }
        };
        timeout(Duration::from_secs(60), passes).await.unwrap();
    }
}

/// The hook points that have failed.
#[derive(Default)]
struct FailedHooks(Mutex<Vec<&'static str>>);

impl HookObserver for FailedHooks {
    fn finished(&self, call: &HookCall, outcome: &HookOutcome, _: Duration, _: &str) {
        if !matches!(outcome, HookOutcome::Ok) {
            self.0.lock().unwrap().push(call.point);
        }
    }
}

fn by_name(services: &[LvsService]) -> BTreeMap<ServiceName, LvsService> {
    services.iter().map(|service| (service.name, service.clone())).collect()
}

fn start(directory: &Path, services: &[LvsService]) -> Manager {
    let (store, saving) = Store::open(directory);
    drop(tokio::spawn(saving));
    let mut manager = Manager::new(store, Arc::new(FailedHooks::default()));
    manager.configure(by_name(services));
    manager
}

/// Waits until the state is on disk, however slow that is.
async fn stop(manager: Manager) {
    let flushed = async { while manager.store.flush().await.is_err() {} };
    timeout(Duration::from_secs(60), flushed).await.unwrap();
}

fn checked(probe: LvsProbe) -> LvsService {
    let (interval, timeout) = (Duration::from_millis(100), Duration::from_secs(30));
    let mut service = LvsService { fail_open: false, ..service(&[1]) };
    service.servers[0].checks =
        vec![LvsCheck { probe, interval, retry_interval: None, timeout, rise: 1, fall: 2 }];
    service
}

#[tokio::test]
async fn a_server_follows_its_check_and_a_restart_adopts_it() {
    let (directory, table) = (tempfile::tempdir().unwrap(), Table::default());
    let listener = TcpListener::bind("127.0.0.77:0").await.unwrap();
    let mut web = checked(LvsProbe::Tcp(listener.local_addr().unwrap()));
    let log = directory.path().join("hooks");
    let script = format!("echo $VIPWARD_EVENT $VIPWARD_LVS_SERVER >> {}", log.display());
    let hook = Some(["sh", "-c", script.as_str()].map(str::to_owned).to_vec());
    (web.servers[0].on_up, web.servers[0].on_down, web.on_down) =
        (hook.clone(), hook.clone(), hook);
    let (services, logged) = ([web], || std::fs::read_to_string(&log).unwrap_or_default());

    let mut manager = start(directory.path(), &services);
    table.pass_until(&mut manager, |_| !logged().is_empty()).await;
    assert_eq!(table.services()[0].servers[0].weight, 3);
    stop(manager).await;

    let mut manager = start(directory.path(), &services);
    assert!(!table.pass(&mut manager).await.changed);
    drop(listener);
    table.pass_until(&mut manager, |_| logged().lines().count() == 3).await;
    assert!(table.services()[0].servers.is_empty());
    assert_eq!(logged(), "server-up 127.0.0.1:80\nserver-down 127.0.0.1:80\nservice-down\n");
}

#[tokio::test]
async fn an_accepted_error_status_is_reported_unless_the_check_lists_it_singly() {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use vipward_sys::http::{HttpOptions, HttpTarget};

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url: HttpTarget = format!("http://{}/", listener.local_addr().unwrap()).parse().unwrap();
    drop(tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            if stream.read(&mut [0; 1024]).await.is_ok() {
                let _ = stream.write_all(b"HTTP/1.1 403 No\r\nContent-Length: 0\r\n\r\n").await;
            }
        }
    }));

    for (single_statuses, expected) in [(vec![], Some(403)), (vec![403], None)] {
        let options =
            HttpOptions { status: (200..500).collect(), single_statuses, ..HttpOptions::default() };
        let (directory, table) = (tempfile::tempdir().unwrap(), Table::default());
        let web = checked(LvsProbe::Http(url.clone().with_options(options)));
        let mut manager = start(directory.path(), &[web]);

        let is_up = |report: &Report| report.services[0].health == Health::Up;
        table.pass_until(&mut manager, is_up).await;
        assert_eq!(table.pass(&mut manager).await.services[0].servers[0].http_status, expected);
    }
}

/// Two servers. The first has a check that always passes, and a TCP check of a different address.
fn with_checked_listener(listener: &TcpListener, fall: u32) -> LvsService {
    let mut web = checked(LvsProbe::Command(vec!["true".to_owned()], at(1)));
    let probe = LvsProbe::Tcp(listener.local_addr().unwrap());
    let tcp = LvsCheck { probe, rise: 1000, fall, ..web.servers[0].checks[0].clone() };
    web.servers[0].checks.push(tcp);
    web.servers.push(server(at(2)));
    web
}

#[tokio::test]
async fn one_run_changes_the_weight_without_a_poll_a_hook_or_an_alarm() {
    let (directory, table) = (tempfile::tempdir().unwrap(), Table::default());
    let address = vipward_test_support::reserve_port();
    let listener = TcpListener::bind(address).await.unwrap();
    let mut manager = start(directory.path(), &[with_checked_listener(&listener, 1000)]);

    let mut follow_until = async |weight: u32| {
        loop {
            let report = table.pass(&mut manager).await;
            if table.services()[0].servers[0].weight == weight {
                assert_eq!(report.services[0].servers[0].health, Health::Up);
                assert!(report.dead.is_empty() && report.problems.is_empty());
                return;
            }
            timeout(Duration::from_secs(30), manager.changed()).await.unwrap();
        }
    };

    follow_until(3).await;
    drop(listener);
    follow_until(0).await;
    let _listener = TcpListener::bind(address).await.unwrap();
    follow_until(3).await;
}

#[tokio::test]
async fn a_suspension_does_not_shorten_the_time_that_fail_open_keeps_a_failed_server() {
    let (directory, table) = (tempfile::tempdir().unwrap(), Table::default());
    let listener = TcpListener::bind("127.0.0.77:0").await.unwrap();
    let mut web = LvsService { fail_open: true, ..with_checked_listener(&listener, 20) };
    web.servers[0].checks[1].rise = 1;
    let mut manager = start(directory.path(), &[web]);
    table
        .pass_until(&mut manager, |report| report.services[0].servers[0].health == Health::Up)
        .await;

    drop(listener);
    table.pass_until(&mut manager, |report| !report.dead.is_empty()).await;
    // `fall` runs take 2 s, and the server stays for as long again.
    let down_at = Instant::now();
    table.pass_until(&mut manager, |_| table.services()[0].servers.len() == 1).await;
    assert!(down_at.elapsed() > Duration::from_secs(1));
}

#[tokio::test]
async fn a_full_tracking_table_is_reported_and_removes_no_server() {
    let (directory, table) = (tempfile::tempdir().unwrap(), Table::default());
    let listener = TcpListener::bind("127.0.0.77:0").await.unwrap();
    let web = checked(LvsProbe::Tcp(listener.local_addr().unwrap()));
    let mut manager = start(directory.path(), &[web]);
    manager.tracking_table = TrackingTable::in_directory(directory.path().to_owned());
    table.pass_until(&mut manager, |report| report.services[0].health == Health::Up).await;

    for name in ["nf_conntrack_count", "nf_conntrack_max"] {
        std::fs::write(directory.path().join(name), "8192").unwrap();
    }
    drop(listener);
    table.pass_until(&mut manager, |report| report.services[0].servers[0].reason.is_some()).await;

    let report = table.pass(&mut manager).await;
    let server = &report.services[0].servers[0];
    assert_eq!(server.reason, Some("the connection tracking table is full".into()));
    assert_eq!(server.health, Health::Up);
    assert!(matches!(&report.problems[..], [problem] if problem.contains("nf_conntrack_max")));
}

#[tokio::test]
async fn a_failed_hook_is_reported() {
    let (directory, table) = (tempfile::tempdir().unwrap(), Table::default());
    let failed = Arc::new(FailedHooks::default());
    let mut manager = Manager::new(Store::open(directory.path()).0, failed.clone());
    let web = LvsService { on_up: Some(vec!["false".to_owned()]), ..service(&[1]) };
    manager.configure(by_name(&[web]));
    table.pass_until(&mut manager, |_| *failed.0.lock().unwrap() == ["on_service_up"]).await;
}

#[tokio::test]
async fn a_corrupt_or_unwritable_record_does_not_stop_the_services() {
    let (directory, table) = (tempfile::tempdir().unwrap(), Table::default());
    let obstacle = directory.path().join("lvs.json.new");
    std::fs::write(directory.path().join("lvs.json"), "{").unwrap();
    std::fs::create_dir(&obstacle).unwrap();
    let mut manager = start(directory.path(), &[service(&[1])]);
    table.pass_until(&mut manager, |report| !report.problems.is_empty()).await;
    assert_eq!(table.names(), [WEB]);
    std::fs::remove_dir(&obstacle).unwrap();
    table.pass_until(&mut manager, |report| report.problems.is_empty()).await;
}

#[tokio::test]
async fn only_repeated_timeouts_are_reported() {
    struct Slow;
    impl TableWriter for Slow {
        async fn write(&self, _: ServiceName, _: &Change) -> io::Result<()> {
            Err(io::ErrorKind::TimedOut.into())
        }
    }
    let directory = tempfile::tempdir().unwrap();
    let mut manager = start(directory.path(), &[service(&[1])]);
    for problems in [0, 1] {
        assert_eq!(manager.pass(&Slow, &[], None).await.problems.len(), problems);
    }
}

#[tokio::test]
async fn a_check_that_cannot_run_changes_nothing() {
    let (directory, table) = (tempfile::tempdir().unwrap(), Table::default());
    let mut manager = start(directory.path(), &[service(&[1])]);
    table.pass(&mut manager).await;
    let missing = directory.path().join("missing").display().to_string();
    let mut web = checked(LvsProbe::Command(vec![missing], at(1)));
    web.servers[0].checks[0].fall = 1;
    manager.configure(by_name(&[web]));
    table.pass_until(&mut manager, |report| !report.problems.is_empty()).await;
    assert_eq!(table.services()[0].servers[0].weight, 3);
    assert_eq!(table.pass(&mut manager).await.evidence[&WEB].health, Health::Pending);
}

#[tokio::test]
async fn only_services_that_were_declared_are_deleted() {
    let (directory, table) = (tempfile::tempdir().unwrap(), Table::default());
    let foreign = desired(&service(&[5]), &conditions("U"), None);
    table.0.lock().unwrap().insert(ServiceName::Mark(3), Some(foreign));
    let both = [service(&[1]), LvsService { name: OTHER, ..service(&[1]) }];
    let mut manager = start(directory.path(), &both);
    table.pass(&mut manager).await;
    stop(manager).await;

    // One of the two has moved to `lvs.file`.
    let mut manager = start(directory.path(), &[]);
    assert!(!manager.pass(&table, &table.services(), None).await.changed);
    manager.pass(&table, &table.services(), Some(&BTreeSet::from([OTHER]))).await;
    assert_eq!(table.names(), [OTHER, ServiceName::Mark(3)]);
    assert!(!manager.has_declared());
}

#[tokio::test]
async fn repeated_foreign_changes_are_undone_and_reported() {
    let (directory, table) = (tempfile::tempdir().unwrap(), Table::default());
    let mut manager = start(directory.path(), &[service(&[1])]);
    for changes in 0..=FOREIGN_CHANGE_LIMIT {
        table.0.lock().unwrap().clear();
        let report = table.pass(&mut manager).await;
        assert_eq!(report.problems.len(), usize::from(changes == FOREIGN_CHANGE_LIMIT));
        assert_eq!(table.names(), [WEB]);
    }
}

#[tokio::test]
async fn the_newest_drain_mark_wins_and_survives_a_restart() {
    let (here, there) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (services, table) = ([service(&[1, 2])], Table::default());
    let (one, other) = (start(here.path(), &services), start(there.path(), &services));
    let drained = one.store.mark(|_| true, true);
    other.store.merge(&drained);
    other.store.mark(|server| server == at(2), false);
    other.store.merge(&drained);
    one.store.merge(&other.store.marks());
    stop(one).await;

    let mut one = start(here.path(), &services);
    table.pass(&mut one).await;
    let weights: Vec<u32> = table.services()[0].servers.iter().map(|it| it.weight).collect();
    assert_eq!(weights, [0, 3]);

    one.configure(by_name(&[service(&[2])]));
    one.store.merge(&drained);
    assert!(!one.store.marks().contains_key(&at(1)));
}
