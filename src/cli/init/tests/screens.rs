//! What the operator sees in a terminal of 80 by 24: the questions, and the end of the output.

use super::*;

const GUIDE: &str =
    "--arbiter s3=votes --vip eipalloc-0abc,10.0.1.20,10.0.1.21 --probe http://203.0.113.1/";
/// The shell's prompt takes the last of the 24 rows.
const ROWS: usize = 23;

/// The report of `init --start` on the first node.
fn first_report(options: &str) -> Report {
    let plan = planned(&format!("{NODES} {options}"));
    let config = validated(&plan);
    let prerequisites = Prerequisites { config: &config, interfaces: &[] };

    let script = Path::new(SYSTEM_DIRECTORY).join(SCRIPT_FILE);
    let mut steps = next_steps::preparations(&plan, &prerequisites, &script);
    steps.extend(dns::step(&config));
    steps.push(next_steps::join(&plan, Some("lb-a"), None, true));
    steps.push(next_steps::on_this_node("lb-a", &[], true));

    Report {
        token: Some(token_of(&plan).encode()),
        files: vec!["/etc/vipward/vipward.toml".to_owned()],
        firewall: Some(next_steps::firewall(&plan, &prerequisites)),
        summary: Some("Found nginx".to_owned()),
        steps,
        ..Report::default()
    }
}

#[test]
fn the_steps_leave_half_of_the_last_screen_for_the_findings() {
    let lvs = "--balancer lvs --real-servers 10.0.2.11";
    for options in [
        GUIDE,
        "--witness 10.0.3.10 --vip announced=10.0.1.60",
        &format!("--witness 10.0.3.10 --vip announced=10.0.1.60 {lvs}"),
        &format!("--arbiter s3=votes --vip secondary-ip=10.0.1.50 {lvs} --route-tables rtb-0a"),
    ] {
        let steps = first_report(options).next_steps().unwrap();

        assert!(steps.lines().count() <= ROWS / 2, "{steps}");
        assert!(steps.lines().all(|line| line.len() <= 80), "{steps}");
    }
}

#[test]
fn the_token_and_the_lists_precede_the_findings() {
    let report = first_report(GUIDE);

    let reference = report.reference().unwrap();
    assert!(reference.contains("keep it secret:\n-----BEGIN"), "{reference}");
    assert!(reference.contains("Wrote /etc") && reference.contains("(heartbeats)"), "{reference}");
    assert_eq!(report.findings().unwrap(), "Found nginx");
    assert!(report.next_steps().unwrap().contains("1. Allow TCP 7400 and UDP 7601 between"));

    // JSON has no list above its steps.
    assert!(report.complete_steps()[0].contains("(heartbeats)"));
}

#[test]
fn the_heading_counts_the_warnings() {
    let report = Report { warnings: vec![String::new(); 7], ..first_report(GUIDE) };
    assert!(report.next_steps().unwrap().starts_with("Next steps (first read the 7 warnings"));
}

#[test]
fn only_a_command_is_wider_than_the_screen() {
    let vips = "--vip eipalloc-0abc --vip eipalloc-0def,10.0.1.20,10.0.1.21";
    let probes = "--probe http://203.0.113.1/ --probe http://203.0.113.2/";
    let report = first_report(&format!("--arbiter s3=votes --active-active {vips} {probes}"));

    let steps = report.next_steps().unwrap();
    let wide: Vec<&str> = steps.lines().filter(|line| line.len() > 80).collect();
    assert!(
        matches!(wide[..], [line] if line.starts_with("  aws ") && line.ends_with("]'")),
        "{steps}"
    );
}

/// The dialogue's output if the operator accepts every default after the `answers`.
fn questions_for(options: &str, host: &HostFacts, answers: &str) -> String {
    let (input, mut output) = (format!("{answers}{}", "\n".repeat(20)), Vec::new());
    questions::complete(&mut arguments(options), host, &mut input.as_bytes(), &mut output).unwrap();
    String::from_utf8(output).unwrap()
}

#[test]
fn the_port_is_asked_only_if_discovery_cannot_supply_it() {
    let options = "--vip secondary-ip=10.0.1.50";
    let asks = |more: &str, host: &HostFacts| {
        questions_for(&format!("{options} {more}"), host, "").contains("The service's TCP port")
    };

    assert!(!asks("--nodes 10.0.1.10,10.0.1.11", &live_site()));
    assert!(!asks("--nodes i-0a,i-0b", &HostFacts { has_two_programs: true, ..live_site() }));

    assert!(asks("--nodes 10.0.1.10,10.0.1.11", &HostFacts { port: None, ..live_site() }));
    assert!(asks("--nodes 10.0.1.11,10.0.1.12", &live_site()));
    for balancer in ["haproxy", "lvs --real-servers 10.0.2.11"] {
        assert!(asks(&format!("--nodes 10.0.1.10,10.0.1.11 --balancer {balancer}"), &live_site()));
    }
}

#[test]
fn the_discovered_port_is_used_like_an_answer() {
    let host = HostFacts { port: Some(8443), ..live_site() };
    let answers = ["10.0.1.11", "s3=votes", "no", "secondary-ip=10.0.1.50", "", "", "", ""];

    let configuration = answered("", &host, &answers);
    assert!(configuration.contains("https://10.0.1.50:8443/"), "{configuration}");
}

#[test]
fn the_probe_takes_one_question() {
    let host = HostFacts { instance: None, ..live_site() };
    for vip in ["eipalloc-0abc", "secondary-ip=10.0.1.50"] {
        let asked = questions_for(&format!("{NODES} --vip {vip}"), &host, "s3=votes\n");

        let prompts = asked.split_inclusive("]: ");
        let about_probe = prompts.filter(|prompt| prompt.to_lowercase().contains("probe"));
        assert_eq!(about_probe.count(), 1, "{asked}");
    }
}

#[test]
fn a_long_question_is_wrapped_between_words() {
    let options = format!("{NODES} --arbiter s3=votes");
    let asked = questions_for(&options, &HostFacts::default(), "announced=10.0.1.60\nnginx\n");

    let first = asked.split_inclusive(": ").next().unwrap();
    assert!(first.lines().all(|line| line.len() <= 80), "{first}");
    assert!(first.ends_with("\nVIPs, separated by spaces: "), "{first}");
}

#[test]
fn the_installation_leaves_its_warnings_for_the_last_screen() {
    let mut token = token_of(&planned(&format!("{NODES} {GUIDE}")));
    token.configuration =
        token.configuration.replace("[consistency]\n", "[consistency]\nrepair = \"pull\"\n");

    let directory = tempfile::tempdir().unwrap();
    let installation = Target::Directory(directory.path().into()).install(&token, Vec::new());

    let warnings = installation.ok().unwrap().warnings;
    assert!(warnings.iter().any(|warning| warning.contains("pull.conf")), "{warnings:?}");
}
