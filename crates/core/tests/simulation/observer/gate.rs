//! I5: who may lead, judged by the configuration that the world gave each node, by what reached
//! it, and by the reference in force: the highest that a majority has on disk or has told of since
//! it started. No node is asked what it believes.

mod elected;
mod probation;
mod told;

use vipward_core::{
    Admission, BootId, Digest, Heartbeat, Input, NodeId, PersistentState, Reference, Request,
    Standing,
};

use crate::clock::{Moment, Nanos};
use crate::observer::{Life, Observer};
use crate::plan::{ARBITER, GROUPS, MACHINES, SEATS};

/// What the judge remembers of all nodes.
#[derive(Clone, Default)]
pub(crate) struct Gate {
    /// By node and life, the first being 1.
    boots: [Vec<BootId>; MACHINES],
    /// By node: the highest reference that its disk has had since it was last lost.
    on_disk: [Option<Reference>; SEATS],
    /// Every reference that was set by one that might.
    references: Vec<Reference>,
    /// When the first was set.
    first_at: Nanos,
    /// What operators asked for: the pairs that they admitted, and to whom they forced a handover.
    asked: Vec<(usize, Digest)>,
    forced: Vec<Option<usize>>,
    /// Every admission that an operator asked for.
    admissions: Vec<Admission>,
    /// How often each was taken out for maintenance: an operator's moves know no budget.
    pub(super) taken_out: [usize; MACHINES],
    /// How often each was asked to come back from maintenance, and has not.
    asked_back: [u32; MACHINES],
    stands: [[Option<Stand>; GROUPS]; MACHINES],
    /// Grants of the present step; judged when it is over.
    grants: Vec<Grant>,
    /// Who has served its probation in the present step.
    served: Option<usize>,
    /// By node: when its last process died.
    died: [Nanos; MACHINES],
    /// By node: when it last said that it would take a group over.
    accepted: [Nanos; MACHINES],
    /// By group: the last handover.
    handed: [Option<Handed>; GROUPS],
    /// By node: each digest with which it was in service since its machine booted, and the reference's at that time.
    in_service: [Vec<(Digest, Digest)>; MACHINES],
    /// The same, only of earlier processes.
    before_restart: [Vec<(Digest, Digest)>; MACHINES],
    /// Every configuration that a master of the first group has had.
    of_masters: Vec<MasterFiles>,
}

/// The configuration of a master of the first group.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
struct MasterFiles {
    /// The reference that the master knew.
    reference: Reference,
    digest: Digest,
    contents: Digest,
}

/// What one life knows, and what the world told it.
#[derive(Clone, Debug)]
pub(crate) struct Passage {
    /// As journaled.
    pub(super) standing: Standing,
    /// What it was told of its configuration, whether that is loaded, and when.
    told: Option<(Digest, bool)>,
    told_at: Nanos,
    /// The digest of its files on disk, if it scans any.
    contents: Option<Digest>,
    /// The configuration with which its fatal check passed, if the last run did.
    in_service: Option<Digest>,
    /// What it last said of itself.
    said: Option<Said>,
    /// The same before the present step.
    said_before: Option<Said>,
    /// The highest reference that it spoke of, and that reached it.
    spoken: Option<Reference>,
    reached: Option<Reference>,
    /// What was in force when it last had to prove itself, and whether it has.
    floor: Option<Reference>,
    /// Since when a newer one is in force than that, in real time.
    newer_since: Option<Nanos>,
    passed: bool,
    absence: Absence,
    /// Since when it is on probation, on its own clock.
    watched_at: Nanos,
    /// When it ceased to be Joining, in real time.
    joined_at: Nanos,
    /// By peer: when the newest of its sends went out that was answered, on its own clock.
    answered: [Option<Nanos>; SEATS],
    views: [View; MACHINES],
    /// By group: the last term that it led.
    led: [u64; GROUPS],
}

/// Why a node has to prove itself.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Absence {
    /// Its process started.
    Birth,
    /// No majority answered it for too long, which is never less than the lease it then had.
    Lapse(Nanos),
    /// It was deposed, or in maintenance, for however long.
    Other,
}

/// What a node says of itself in a heartbeat.
#[derive(Clone, Copy, Debug)]
struct Said {
    digest: Digest,
    standing: Standing,
    preflight_ok: bool,
    /// By group: whether it could lead it.
    able: [bool; GROUPS],
    /// By node: whether it is reachable from the speaker.
    hears: [bool; MACHINES],
}

/// What a node was last told by another.
#[derive(Clone, Copy, Debug, Default)]
struct View {
    boot: Option<BootId>,
    send: u64,
    /// In which life of the speaker.
    life: u32,
    at: Nanos,
    said: Option<Said>,
    /// What the newest life said last, and in which send: a late word of an older one may have come
    /// after it.
    newest: Option<(u32, u64, Said)>,
    /// The life of the other that last answered.
    answered: u32,
}

/// A candidacy, as far as the gate is concerned.
#[derive(Clone, Debug)]
struct Stand {
    term: u64,
    digest: Digest,
    standing: Standing,
    reference: Option<Reference>,
    /// Whether it goes before a node that has the reference but a failing preflight.
    can_claim: bool,
    /// In force when it asked.
    force: Option<Reference>,
    /// Whether it is in service: it has passed the gate, was admitted as far as it knows, or leads
    /// another group.
    serves: bool,
    /// By voter: whether it granted; a better one that it heard then; whether it granted to one of a
    /// cluster whose balancers were all the same.
    granted: [bool; SEATS],
    better: [Option<usize>; MACHINES],
    cold: [bool; MACHINES],
}

#[derive(Clone, Copy, Debug)]
struct Grant {
    voter: usize,
    to: usize,
    group: usize,
    term: u64,
    reference: Option<Reference>,
}

#[derive(Clone, Copy, Debug)]
struct Handed {
    to: usize,
    at: Nanos,
    /// How many references there had been.
    references: usize,
}

impl Passage {
    pub(super) fn new(standing: Standing) -> Self {
        Self {
            standing,
            told: None,
            told_at: 0,
            contents: None,
            in_service: None,
            said: None,
            said_before: None,
            spoken: None,
            reached: None,
            floor: None,
            newer_since: None,
            passed: false,
            absence: Absence::Birth,
            watched_at: 0,
            joined_at: 0,
            answered: [None; SEATS],
            views: [View::default(); MACHINES],
            led: [0; GROUPS],
        }
    }
}

impl Life {
    /// When it started, or was last told of its configuration.
    fn changed_at(&self) -> Nanos {
        self.passage.told_at.max(self.born.real)
    }
}

impl Said {
    fn of(beat: &Heartbeat) -> Self {
        let mut able = [false; GROUPS];
        for group in &beat.groups {
            able[group.group.index()] = group.healthy && group.priority.is_some();
        }
        let hears = std::array::from_fn(|node| beat.hears.contains(&NodeId(node as u8)));
        Self {
            digest: beat.digest,
            standing: beat.standing,
            preflight_ok: beat.preflight_ok,
            able,
            hears,
        }
    }

    /// Whether it is in service with that configuration, and could lead the group.
    fn serves(&self, digest: Digest, group: usize) -> bool {
        self.standing.may_lead() && self.digest == digest && self.able[group]
    }
}

impl Observer {
    /// The highest reference that a majority has recorded; while the voters change, of every list that
    /// counts anywhere.
    fn in_force(&self) -> Option<Reference> {
        let mut known: [Option<Reference>; SEATS] = [None; SEATS];
        for (node, known) in known.iter_mut().enumerate().take(self.voters) {
            let life = &self.lives[node];
            let spoken = life.passage.spoken.filter(|_| life.alive);
            *known = self.gate.on_disk[node].max(spoken);
        }
        if self.arbiter {
            known[ARBITER] = self.gate.on_disk[ARBITER];
        }
        let lives = self.lives.iter().enumerate();
        let listed = lives.filter(|(node, life)| life.config.is_member(NodeId(*node as u8)));
        let by = |(_, life): (usize, &Life)| life.lists.least(|voter| known[voter]);
        let alive = listed.clone().filter(|(_, life)| life.alive).map(by).min();
        alive.or_else(|| listed.map(by).min()).flatten()
    }

    /// A process reads its disk; `tampered` if that is not what was last written.
    pub(crate) fn disk_read(
        &mut self,
        node: usize,
        disk: Option<&PersistentState>,
        tampered: bool,
    ) {
        let read = disk.and_then(|disk| disk.reference);
        let known = &mut self.gate.on_disk[node];
        *known = if tampered { read } else { (*known).max(read) };
    }

    /// A machine's disk is emptied, or gone with it.
    pub(crate) fn disk_emptied(&mut self, node: usize) {
        self.gate.on_disk[node] = None;
    }

    /// The highest reference that the arbiter's records know.
    pub(super) fn gate_stored(&mut self, reference: Option<Reference>) {
        self.gate.on_disk[ARBITER] = reference;
    }

    /// A node writes what it knows into a record.
    pub(super) fn gate_writes(&mut self, node: usize, at: Moment, reference: Option<Reference>) {
        self.speaks(node, at, reference, false);
    }

    /// A node reads what a record knows.
    pub(super) fn gate_reads(&mut self, node: usize, reference: Option<Reference>) {
        let reached = &mut self.lives[node].passage.reached;
        *reached = (*reached).max(reference);
    }

    /// When a node asked for the records that it has read: they answer like a voter.
    pub(super) fn gate_told(&mut self, node: usize, asked: Option<Nanos>) {
        let answered = &mut self.lives[node].passage.answered[ARBITER];
        *answered = (*answered).max(asked);
    }

    pub(crate) fn written(&mut self, node: usize, durable: &PersistentState) {
        let known = &mut self.gate.on_disk[node];
        *known = (*known).max(durable.reference);
    }

    /// A process starts, and has to prove itself.
    pub(super) fn gate_born(&mut self, node: usize, disk: Option<&PersistentState>) {
        self.gate.boots[node].push(self.lives[node].boot);
        self.gate.before_restart[node].clone_from(&self.gate.in_service[node]);
        let config = &self.lives[node].config;
        let maintained = disk.is_some_and(|disk| disk.maintenance) && self.is_balancer(node);
        let told = (!config.scanned).then_some((config.shared, true));
        let standing = if maintained { Standing::Maintenance } else { Standing::Joining };
        self.lives[node].passage = Passage { told, ..Passage::new(standing) };
        self.gate.stands[node] = [const { None }; GROUPS];
        self.gate_forgets();
        self.must_pass(node, Absence::Birth);
    }

    pub(super) fn gate_died(&mut self, node: usize, real: Nanos) {
        self.gate.died[node] = real;
        self.gate_forgets();
    }

    /// A process died, or a disk was lost: less may be in force than before.
    fn gate_forgets(&mut self) {
        let force = self.in_force();
        for node in 0..self.voters {
            let floor = &mut self.lives[node].passage.floor;
            if force < *floor {
                *floor = force;
                self.may_pass(node);
            }
        }
    }

    fn is_balancer(&self, node: usize) -> bool {
        !self.lives[node].config.nodes[node].witness
    }

    fn must_pass(&mut self, node: usize, absence: Absence) {
        let floor = self.in_force();
        let passage = &mut self.lives[node].passage;
        passage.absence = absence;
        passage.floor = floor;
        passage.newer_since = None;
        passage.passed = false;
        self.may_pass(node);
    }

    /// Whether it could have been compared with a reference and found equal, at any time since it
    /// had to.
    fn may_pass(&mut self, node: usize) {
        let passage = &self.lives[node].passage;
        let Some((digest, _)) = passage.told else { return };
        let restarted_under = |reference: &Reference| {
            passage.absence == Absence::Birth
                && self.gate.before_restart[node].contains(&(digest, reference.digest))
        };
        let accepts = |reference: &Reference| {
            Some(*reference) >= passage.floor
                && (reference.digest == digest || restarted_under(reference))
        };
        let passes = passage.floor.is_none()
            || self.gate.references.iter().any(accepts)
            || self.has_master_contents(node, passage.floor);
        self.lives[node].passage.passed |= passes;
    }

    /// Whether a node has the files that a master had on disk under the reference `oldest` or a later one, and has
    /// loaded them or lacks the same loads.
    fn has_master_contents(&self, node: usize, oldest: Option<Reference>) -> bool {
        let passage = &self.lives[node].passage;
        let Some((digest, is_applied)) = passage.told else { return false };
        self.gate.of_masters.iter().any(|master| {
            Some(master.reference) >= oldest
                && master.contents == passage.contents.unwrap_or(digest)
                && (is_applied || master.digest == digest)
        })
    }

    /// Records the configuration with which a node serves, when it sends or stores `reference`.
    fn note_service(&mut self, node: usize, reference: Option<Reference>) {
        let life = &self.lives[node];
        let (Some((digest, _)), Some(reference)) = (life.passage.told, reference) else { return };
        let leads = life.masteries.iter().any(Option::is_some);
        let served = (digest, reference.digest);
        let is_in_service = life.passage.standing.may_lead() && (life.passage.passed || leads);
        if is_in_service && !self.gate.in_service[node].contains(&served) {
            self.gate.in_service[node].push(served);
        }
        let contents = life.passage.contents.unwrap_or(digest);
        let files = MasterFiles { reference, digest, contents };
        if life.masteries[0].is_some() && !self.gate.of_masters.contains(&files) {
            self.gate.of_masters.push(files);
            (0..self.voters).for_each(|node| self.may_pass(node));
        }
    }

    /// A machine starts after it was down.
    pub(crate) fn rebooted(&mut self, node: usize) {
        self.gate.in_service[node].clear();
    }

    /// Something is about to be told to a core: whether it was away for too long is judged before.
    pub(super) fn gate_before(&mut self, node: usize, at: Moment, input: &Input) {
        self.judge_absence(node, at);
        self.lives[node].passage.said_before = self.lives[node].passage.said;
        match input {
            Input::CheckResult { check, passed } if check.index() == crate::availability::FATAL => {
                let passage = &mut self.lives[node].passage;
                passage.in_service = passage.told.map(|told| told.0).filter(|_| *passed);
            }
            Input::Manifest(inventory) => {
                self.lives[node].passage.contents = Some(inventory.contents);
                self.told(node, at, (inventory.digest, inventory.is_applied()));
            }
            Input::Reload(config) if !config.scanned => {
                self.told(node, at, (config.shared, true));
            }
            Input::Request { from, boot, request, .. } => {
                let reference = match request {
                    Request::Heartbeat(beat) => {
                        self.view(node, at, from.index(), *boot, beat);
                        beat.reference
                    }
                    Request::Vote(request) => request.reference,
                    Request::TakeBack(_) | Request::Operator(_) => None,
                };
                let reached = &mut self.lives[node].passage.reached;
                *reached = (*reached).max(reference);
            }
            Input::Answer { from, boot, to_boot, answer, .. }
                if *to_boot == self.lives[node].boot =>
            {
                self.gate_answered(node, from.index(), *boot, answer);
            }
            Input::Admit { node: whom, .. } => {
                let whom = whom.index();
                let passage = &self.lives[node].passage;
                let view = &passage.views[whom];
                // What a dead life said may have come after the word of the living one.
                let known = if whom == node {
                    [passage.told.map(|told| told.0), None]
                } else {
                    [view.said, view.newest.map(|(_, _, said)| said)].map(|it| Some(it?.digest))
                };
                self.gate.asked.extend(known.into_iter().flatten().map(|digest| (whom, digest)));
            }
            Input::Switchover { switchover, .. } if switchover.force => {
                self.gate.forced.push(switchover.to.map(|to| to.index()));
            }
            // Beyond the budget of moves a machine that goes is left once.
            Input::Notices(notices) if !notices.is_empty() => self.gate.taken_out[node] += 1,
            Input::Maintenance { node, on: true, .. } => self.gate.taken_out[node.index()] += 1,
            Input::Maintenance { node, on: false, .. } => {
                self.gate.asked_back[node.index()] += 1;
            }
            _ => {}
        }
    }

    /// A node's standing, as journaled.
    pub(crate) fn standing(&self, node: usize) -> Standing {
        self.lives[node].passage.standing
    }

    /// Whether an operator has taken a node out, and it runs.
    pub(crate) fn is_maintained(&self, node: usize) -> bool {
        self.lives[node].alive && self.standing(node) == Standing::Maintenance
    }

    /// Whether what a node has is in force: the reference follows the master of the first group.
    pub(crate) fn is_in_force(&self, node: usize) -> bool {
        let told = self.lives[node].passage.told.map(|told| told.0);
        self.in_force().map(|reference| reference.digest) == told
    }

    /// Whether a node's configuration is the highest reference that any running node reports.
    pub(crate) fn has_reference(&self, node: usize) -> bool {
        let lives = self.lives.iter().filter(|life| life.alive);
        let highest = lives.filter_map(|life| life.passage.spoken).max();
        let told = self.lives[node].passage.told.map(|told| told.0);
        highest.is_none_or(|reference| Some(reference.digest) == told)
    }
}
