//! What operators and failures do to the two nodes. The election is not simulated: it follows the core's documented
//! sequence.

use std::time::Duration;

use vipward_core::Timestamp;
use vipward_core::drain::{Input, Role};

use crate::world::{BRIDGE_START, Faults, MAX_LAG, PROPAGATION_DELAY, World, seconds};

/// How a daemon is stopped.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(crate) enum Stop {
    Upgrade,
    /// An upgrade with `on_stop = "hold"`.
    Hold,
    SystemShutdown,
}

impl World {
    pub(crate) fn prepare(&mut self) {
        let master = self.master;
        self.daemons[master].prepared = false;
        self.input(master, Input::Prepare);
        let prepared = self.run_until(seconds(1), |it| it.daemons[master].prepared);
        self.check(prepared, "the preparation took longer than a switchover waits");
    }

    pub(crate) fn switch_over(&mut self) {
        self.prepare();
        self.change_master();
        self.wait_for_claim();
    }

    fn wait_for_claim(&mut self) {
        self.run_until(seconds(2), |it| it.daemons[it.master].role == Role::Owner);
    }

    /// The master's load balancer dies, and the other node is elected.
    pub(crate) fn fail_over(&mut self) {
        self.bridge_due = Timestamp::NEVER;
        self.set_load_balancer(self.master, false);
        self.change_master();
        self.bridge_due = match self.faults {
            Faults::None => self.now + BRIDGE_START,
            Faults::Isolated => self.now + BRIDGE_START + seconds(1),
            Faults::Any => Timestamp::NEVER,
        };
    }

    /// Kills the master's load balancer and starts it again. Further events may follow during the bridge.
    pub(crate) fn crash_load_balancer(&mut self) {
        let failed = self.master;
        self.fail_over();
        let outage = self.random.up_to(seconds(5));
        self.run(outage);
        if self.now >= self.bridge_due || self.faults == Faults::Any {
            match self.random.below(8) {
                0 => self.restart(failed, Stop::Upgrade),
                1 if self.faults != Faults::None => self.crash(failed, false),
                _ => {}
            }
        }
        self.set_load_balancer(failed, true);
        if self.faults == Faults::None {
            // Moves overlap only in runs with faults.
            self.wait_for_claim();
            self.run(MAX_LAG);
        }
        match self.random.below(4) {
            0 => self.crash_load_balancer(),
            1 => self.switch_over(),
            _ => self.wait_for_claim(),
        }
    }

    /// Stops a daemon, and starts it again.
    pub(crate) fn restart(&mut self, node: usize, stop: Stop) {
        let (requested, system_shutdown) = (self.now, stop == Stop::SystemShutdown);
        self.undisturbed_until = requested + seconds(30);
        self.input(node, Input::StopRequested);
        let announced = self.run_until(seconds(2), |it| it.daemons[node].stop_announced);
        self.check(announced, "the stop was delayed");
        if node == self.master && stop != Stop::Hold {
            self.switch_over();
        }
        if node != self.master {
            // The core keeps a former master running for its residual traffic.
            self.run((self.confirmed.1 + PROPAGATION_DELAY).left(self.now));
        }
        self.daemons[node].links_closed = true;
        self.input(node, Input::Exiting { system_shutdown });
        let limit = requested + seconds(if system_shutdown { 20 } else { 12 });
        let finished = self.run_until(limit.left(self.now), |it| it.daemons[node].finished);
        self.check(finished, "the daemon did not exit in time");
        self.kill(node);
        let mut absence = Duration::from_millis(500) + self.random.up_to(seconds(2));
        if system_shutdown {
            let now = self.now;
            let abandoned =
                self.connections.iter().any(|it| it.home == node && now < it.protected_until);
            let excused = now >= limit || self.faults == Faults::Any;
            self.check(!abandoned || excused, "the daemon exited early while it had connections");
            self.power_off(node);
            absence += seconds(20);
        }
        self.run(absence);
        self.start(node);
    }

    /// Kills a daemon or cuts its machine's power, and starts it again.
    pub(crate) fn crash(&mut self, node: usize, power_loss: bool) {
        self.undisturbed_until = self.now + seconds(15);
        if power_loss {
            self.power_off(node)
        } else {
            self.kill(node)
        }
        if node == self.master {
            // A failover is not prepared, so it may break the failed master's connections.
            self.failed_master = Some(node);
            let now = self.now;
            self.connections
                .iter_mut()
                .filter(|it| it.home == node)
                .for_each(|it| it.protected_until = now);
            self.change_master();
        }
        let absence = self.random.up_to(seconds(if power_loss { 30 } else { 2 }));
        self.run(absence + seconds(if power_loss { 5 } else { 0 }));
        self.start(node);
        if self.failed_master.is_some() {
            self.wait_for_claim();
            self.run(MAX_LAG);
            self.failed_master = None;
        }
    }
}
