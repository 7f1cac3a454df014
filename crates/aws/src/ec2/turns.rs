//! Which addresses a preflight tries: a few at a time.
//!
//! EC2 counts a `DryRun` as the call that it tries, so the preflight of a large configuration would
//! use up what a failover needs. A small one is tried as a whole each time.

use std::collections::BTreeMap;

use vipward_core::{AddressId, GroupId};

/// So many addresses of one run: at most ten calls, of the fifty that EC2 lets through at once.
const AT_ONCE: usize = 5;

/// An address of the configuration.
pub(super) type Place = (GroupId, AddressId);

/// What each address was last found to lack, and whose turn it is.
#[derive(Debug, Default)]
pub(super) struct Turns {
    found: BTreeMap<Place, Vec<String>>,
    last: Option<Place>,
    /// How many there are.
    all: usize,
}

impl Turns {
    /// Those to be tried now: what failed last time first, so that it is soon seen to be mended.
    pub(super) fn next(&mut self, all: &[Place]) -> Vec<Place> {
        self.found.retain(|place, _| all.contains(place));
        self.all = all.len();
        let failed = |place: &&Place| self.found.get(place).is_some_and(|it| !it.is_empty());
        // Some of the others have their turn, however many fail.
        let mut next: Vec<Place> = all.iter().filter(failed).take(AT_ONCE / 2).copied().collect();
        let after = self.last.and_then(|last| all.iter().position(|place| *place == last));
        let others = all.iter().cycle().skip(after.map_or(0, |after| after + 1)).take(all.len());
        for place in others {
            if next.len() >= AT_ONCE {
                break;
            }
            if !next.contains(place) {
                next.push(*place);
                self.last = Some(*place);
            }
        }
        next
    }

    /// Notes what a try has found.
    pub(super) fn note(&mut self, place: Place, problems: Vec<String>) {
        self.found.insert(place, problems);
    }

    /// Everything that is known to be wrong.
    pub(super) fn problems(&self) -> impl Iterator<Item = &String> {
        self.found.values().flatten()
    }

    /// How many were never tried.
    pub(super) fn left(&self) -> usize {
        self.all.saturating_sub(self.found.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn places(count: u8) -> Vec<Place> {
        (0..count).map(|id| (GroupId(0), AddressId(id))).collect()
    }

    #[test]
    fn a_few_are_tried_each_time_and_many_in_turn() {
        let mut turns = Turns::default();
        for _ in 0..3 {
            let mut next = turns.next(&places(5));
            next.sort_unstable();
            assert_eq!(next, places(5));
        }
        let (mut turns, mut tried) = (Turns::default(), Vec::new());
        while tried.len() < 12 || turns.left() > 0 {
            let next = turns.next(&places(12));
            assert!(next.len() <= AT_ONCE);
            next.iter().for_each(|place| turns.note(*place, Vec::new()));
            tried.extend(next);
        }
        assert_eq!(tried[..12], places(12));
    }

    #[test]
    fn what_failed_is_tried_each_time_and_forgotten_with_its_address() {
        let mut turns = Turns::default();
        turns.note((GroupId(0), AddressId(9)), vec!["no".to_owned()]);
        for _ in 0..4 {
            assert_eq!(turns.next(&places(12))[0], (GroupId(0), AddressId(9)));
        }
        assert_eq!(turns.problems().count(), 1);
        turns.next(&places(8));
        assert_eq!(turns.problems().count(), 0);
    }
}
