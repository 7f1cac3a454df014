//! The configuration consistency check, which keeps a load balancer with stale files from becoming master.
//!
//! # The model
//!
//! "The master" is the current or last master of the first group. The configuration that it has loaded is the
//! *reference*. Each load balancer compares itself with the master, and reports its class in its heartbeats. If each
//! classified its peers instead, nodes that have seen different versions of a dead master's files could block each
//! other's elections.
//!
//! [`assess`](class::assess) is the only decision. The first row that applies gives the class:
//!
//! | The node | Class | It may |
//! | --- | --- | --- |
//! | is the master, or has the master's files on disk and has loaded no older version than the master | `Same` | receive any move |
//! | has exactly the reference, but lacks an edit that the master has not loaded yet | `Lagging` | replace a failed master, after the nodes that are `Same` |
//! | differs, but has missed no change | `Drifted` | replace a failed master, after the nodes above |
//! | differs, and may have missed a change | `Outdated` | not become master: it is quarantined |
//!
//! A node has missed no change in three cases, which [`History`] names:
//!
//! 1. Its machine has kept running, and neither its files nor the reference have changed since it was last in service.
//!    A node in service records both at each step, so it never becomes `Outdated`: it drifts.
//! 2. It won the last election, and its machine has kept running.
//! 3. Its absence was planned, and the master has not changed since the two were last the same. An absence is planned if
//!    it began in service, with maintenance mode or with a clean stop, and the files were not edited during the stop.
//!
//! The exception is probation, during which a node that the master leaves behind is `Outdated` if it has only just
//! returned, or if a repair is configured. Three overrides let an `Outdated` node serve: `vipward admit`, `last_resort`,
//! and a cold start in which all load balancers have the same new files.
//!
//! A repair copies the master's files. It is allowed unless it could overwrite a change that the node has had in service
//! or during a planned absence, and that the master lacks.
//!
//! # Files
//!
//! `class` has the decision, and `facts` gathers its input. `reference`, `master`, `changes`, `absence` and `admissions`
//! record the evidence, and `repair` the progress of a repair. `peers` interprets the classes that other nodes report.
//! `node/standing.rs` turns the class into an eligibility state, with the timers of `cluster/rejoin.rs`.
//! `inputs` compares the discovered files outside `consistency.files`, which affect no class.

mod absence;
mod admissions;
mod changes;
mod class;
mod facts;
mod inputs;
mod master;
mod peers;
mod reference;
mod repair;
mod state;

pub(crate) use class::{ConfigClass, History};
pub(crate) use master::FirstGroup;
pub(crate) use state::Consistency;
