//! How much a number may be that a peer says: no more than a configuration allows or elections make.
//! What is higher would be kept, on disk too, and told on, and no node could ever do better.

use std::time::Duration;

use vipward_core::{Permille, ReferenceVersion, Term, Timing};

use super::WireError;

/// Terms grow by a thousand with each restart, and references more slowly: this many were not made
/// by elections. The arbiter's record has the same bound.
const NUMBERS: u64 = Term::END.0;
/// The longest lease that a configuration makes.
const LEASE: Duration = Timing::HEARTBEAT_INTERVAL.1.saturating_mul(Timing::MISSES.1);
/// The longest `restart_grace` of a configuration: for so long a place is kept.
pub(super) const PLACE: Duration = Duration::from_secs(3600);

/// The longest fault, and what is measured around it.
const DRILL: Duration = Duration::from_secs(1800);

/// A term.
pub(super) fn term(value: u64) -> Result<Term, WireError> {
    number("term", value).map(Term)
}

/// The version of a reference, or of what an operator admitted.
pub(super) fn version(term: u64, count: u64) -> Result<ReferenceVersion, WireError> {
    let count = number("reference's version", count)?;
    Ok(ReferenceVersion { term: self::term(term)?, count })
}

/// A lease, or what is left of one.
pub(super) fn lease(micros: u64) -> Result<Duration, WireError> {
    duration("lease", micros, LEASE)
}

/// For how long a place is kept.
pub(super) fn place(micros: u64) -> Result<Duration, WireError> {
    duration("place kept", micros, PLACE)
}

/// For how long a drill is open.
pub(super) fn drill(micros: u64) -> Result<Duration, WireError> {
    duration("drill", micros, DRILL)
}

/// A share in thousandths.
pub(super) fn share(permille: u16) -> Result<Permille, WireError> {
    let absurd = || WireError::Absurd { what: "share", value: permille.to_string() };
    (permille <= Permille::ALL.0).then_some(Permille(permille)).ok_or_else(absurd)
}

fn number(what: &'static str, value: u64) -> Result<u64, WireError> {
    let absurd = || WireError::Absurd { what, value: value.to_string() };
    (value < NUMBERS).then_some(value).ok_or_else(absurd)
}

fn duration(what: &'static str, micros: u64, most: Duration) -> Result<Duration, WireError> {
    let value = Duration::from_micros(micros);
    let absurd = || WireError::Absurd { what, value: format!("{value:?}") };
    (value <= most).then_some(value).ok_or_else(absurd)
}
