use super::ConfigClass::{Drifted, Lagging, Outdated, Same};
use super::*;

const OLD: Option<Digest> = Some(Digest([1; 32]));
const NEW: Option<Digest> = Some(Digest([2; 32]));
const OTHER: Option<Digest> = Some(Digest([3; 32]));

/// A standby that has loaded different files than the master, and whose history is unknown.
fn different() -> ConfigFacts {
    ConfigFacts {
        contents: OLD,
        is_loaded: true,
        master_contents: NEW,
        has_master_changed: true,
        ..ConfigFacts::default()
    }
}

/// A standby that has the master's files on disk, but has not loaded them.
fn unloaded(own: Option<Digest>, master: Option<Digest>, is_ahead: bool) -> ConfigFacts {
    let loads = Loads { own, master, is_ahead, ..Loads::default() };
    ConfigFacts { contents: NEW, is_loaded: false, loads, ..different() }
}

#[test]
fn files_and_loads_decide_whether_a_node_is_current() {
    let has_reference = ConfigFacts { has_reference: true, ..different() };
    let cases = [
        ("is the master", ConfigFacts { is_master: true, ..different() }, Same),
        ("has loaded the master's files", ConfigFacts { contents: NEW, ..different() }, Same),
        ("runs the same version as the master", unloaded(OLD, OLD, false), Same),
        ("runs a later version than the master", unloaded(OTHER, OLD, true), Same),
        ("runs an older version than the master", unloaded(OLD, NEW, false), Outdated),
        ("runs an unknown version", unloaded(None, None, false), Outdated),
        ("lacks the master's unloaded edit", has_reference, Lagging),
        ("knows only the reference", ConfigFacts { master_contents: None, ..has_reference }, Same),
        ("lacks the reference", ConfigFacts { master_contents: None, ..different() }, Outdated),
    ];

    for (case, facts, class) in cases {
        let assessment = assess(&facts);
        assert_eq!(
            (assessment.class, assessment.is_up_to_date),
            (class, class != Outdated),
            "{case}"
        );
    }
}

#[test]
fn history_decides_whether_a_different_node_is_outdated() {
    let unchanged = ConfigFacts { is_unchanged: true, ..different() };
    let last_master = ConfigFacts { has_won_last_election: true, ..different() };
    let planned = ConfigFacts { is_absence_planned: true, ..different() };
    let in_service = |facts| ConfigFacts { was_in_service: true, ..facts };
    let only_ahead = |facts| ConfigFacts { has_master_changed: false, ..facts };
    let admitted = ConfigFacts { is_admitted: true, ..different() };

    // The last column shows whether the node's probation advances.
    let cases = [
        ("restarted its daemon", in_service(unchanged), Drifted, History::Unchanged, false),
        (
            "has its own change",
            only_ahead(in_service(unchanged)),
            Drifted,
            History::Unchanged,
            true,
        ),
        ("crashed", only_ahead(unchanged), Outdated, History::Unknown, false),
        ("was edited while stopped", in_service(different()), Outdated, History::Unknown, false),
        ("was the last master", in_service(last_master), Drifted, History::LastMaster, false),
        ("crashed as the last master", last_master, Outdated, History::Unknown, false),
        ("changed in maintenance", only_ahead(planned), Drifted, History::Planned, true),
        ("missed a change in maintenance", planned, Outdated, History::MasterChanged, false),
        ("is admitted", admitted, Outdated, History::Unknown, true),
    ];

    for (case, facts, class, reason, is_up_to_date) in cases {
        let found = assess(&facts);
        assert_eq!(
            (found.class, found.reason, found.is_up_to_date),
            (class, reason, is_up_to_date),
            "{case}"
        );
    }
}

#[test]
fn repair_never_overwrites_a_protected_change() {
    let cases = [
        (false, Some(ChangedSide::Both), true),
        (false, None, true),
        (true, Some(ChangedSide::Master), true),
        (true, Some(ChangedSide::Node), false),
        (true, Some(ChangedSide::Both), false),
        (true, None, false),
    ];

    for (has_protected_change, changed, may_repair) in cases {
        let facts = ConfigFacts { has_protected_change, changed, ..different() };
        let found = assess(&facts);
        assert_eq!((found.may_repair, found.changed), (may_repair, changed), "{facts:?}");
        assert_eq!(assess(&ConfigFacts { contents: NEW, ..facts }).changed, None, "{facts:?}");
    }
}
