//! A daemon ends itself if its main runtime hangs, but not after a freeze.

use std::process::Command;

use rustix::process::Signal;

use crate::fixture::{Cluster, Process, WITNESS, wait_until};

/// Stops the main runtime's threads in the process `argv[1]`, as a deadlock would, and reaps them when it exits.
const STOP_RUNTIME: &str = r#"
import ctypes, os, pathlib, sys
SEIZE, INTERRUPT, ptrace = 0x4206, 0x4207, ctypes.CDLL(None).ptrace
for task in pathlib.Path(f"/proc/{sys.argv[1]}/task").iterdir():
    if (task / "comm").read_text() == "vipward\n":
        if ptrace(SEIZE, int(task.name), 0, 0) or ptrace(INTERRUPT, int(task.name), 0, 0):
            sys.exit("ptrace is not permitted")
print("stopped", file=sys.stderr)
while True:
    os.wait()
"#;

#[test]
fn a_hung_master_exits_and_a_node_that_was_frozen_for_as_long_continues() {
    let mut cluster = Cluster::settled();
    cluster.node(WITNESS).signal(Signal::STOP);

    let mut python = Command::new("python3");
    python.args(["-c", STOP_RUNTIME, &cluster.node(0).id().to_string()]);
    let tracer = Process::spawn(python, &cluster.plan.path("tracer.log"));
    wait_until("the tracer reports", || tracer.said().ends_with('\n'));
    if tracer.said().contains("not permitted") {
        return vipward_test_support::skip("ptrace is not permitted");
    }

    assert_eq!(cluster.node(0).wait_end(), Some(1));
    assert!(cluster.node(0).said().contains("the main runtime hangs"));

    cluster.node(WITNESS).signal(Signal::CONT);
    wait_until("the standby takes over", || cluster.cloud.holder().as_deref() == Some("eni-0bbb"));
    cluster.ask(WITNESS, &["reload"]).exits(0);
    assert!(!cluster.node(WITNESS).said().contains("the main runtime hangs"));
}
