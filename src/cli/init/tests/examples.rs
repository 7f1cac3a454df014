//! The files in `config/` have the settings that `init` writes.

use vipward_core::CheckEffect;

use super::*;
use crate::site::fit::CheckTable;

fn example(name: &str) -> Config {
    vipward_config::parse(&fs::read_to_string(format!("config/{name}")).unwrap(), name).unwrap()
}

/// The configuration for the packages' layout, with the grace period and the ports of a discovered load balancer.
fn generated(options: &str) -> Config {
    let nodes = "--nodes 10.0.1.10,10.0.2.10 --witness 10.0.3.10 --region eu-west-1";
    let mut plan = planned(&format!("{nodes} {options}"));
    plan.service = Service::fitted(&plan, &validated(&plan), None).unwrap();

    let proxy = plan.balancer.proxy().unwrap();
    let process = CheckTable::process(proxy, proxy.name(), plan.service.is_all_bridged(&plan));
    let assumed = plan.service.checks.iter_mut().find(|it| it.name == process.name).unwrap();
    *assumed = process;
    plan.service.summary = Some("discovered".to_owned());

    for (group, probe) in &plan.service.probes {
        plan.service.checks.extend(probe.check(group, plan.local_service()));
    }
    validated(&plan)
}

fn file_names() -> impl Iterator<Item = String> {
    fs::read_dir("config").unwrap().map(|it| it.unwrap().file_name().into_string().unwrap())
}

#[test]
fn every_example_has_the_generated_checks_bridge_and_compared_files() {
    for name in file_names() {
        let options = match name.strip_suffix(".toml") {
            // The service of this example is not a load balancer.
            None | Some("no-addresses") => continue,
            // Alibaba Cloud does not support `seamless`.
            Some("alibaba") => "--no-seamless",
            Some("dual-stack") => "--seamless --vip secondary-ip=2001:db8:0:1::50",
            Some("overlay-route" | "secondary-address") => {
                "--seamless --balancer haproxy --port 5432"
            }
            Some("three-balancers") => "--seamless --balancer haproxy",
            Some(_) => "--seamless",
        };
        let (example, generated) =
            (example(&name), generated(&format!("--vip eipalloc-0abc {options}")));

        assert_eq!(example.consistency, generated.consistency, "{name}");
        for group in &example.groups {
            assert_eq!(group.seamless, generated.groups[0].seamless, "{name}");
        }
        let has_comparative =
            example.checks.iter().any(|check| check.effect == CheckEffect::Comparative);
        assert_eq!(has_comparative, !options.contains("--port 5432"), "{name}");
        for mut check in generated.checks {
            check.groups.clone_from(&example.checks[0].groups);
            assert!(example.checks.contains(&check), "{name} lacks {check:?}");
        }
    }
}

#[test]
fn the_active_active_example_is_the_generated_configuration() {
    let generated = generated(
        "--cluster shop-prod --active-active --seamless \
         --vip eipalloc-0abc,10.0.1.20,10.0.2.20 --probe http://203.0.113.1/ \
         --vip eipalloc-0def,10.0.1.21,10.0.2.21 --probe http://203.0.113.2/",
    );

    assert_eq!(example("active-active.toml").canonical, generated.canonical);
}

#[test]
fn the_index_links_to_every_file() {
    let index = fs::read_to_string("config/README.md").unwrap();

    for name in file_names().filter(|it| it != "README.md" && !it.starts_with(['.', '_'])) {
        assert!(index.contains(&format!("]({name})")), "config/README.md lacks {name}");
    }
}
