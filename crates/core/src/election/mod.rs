//! One group: who leads, who stands, and who votes for whom.

pub(crate) mod arbiter;
pub(crate) mod candidate;
pub(crate) mod damping;
pub(crate) mod duties;
pub(crate) mod eligibility;
pub(crate) mod group;
pub(crate) mod handover;
pub(crate) mod hold;
pub(crate) mod mastership;
pub(crate) mod prevention;
pub(crate) mod takeover;
pub(crate) mod timers;
pub(crate) mod turn;
pub(crate) mod vip_checks;
pub(crate) mod voter;
