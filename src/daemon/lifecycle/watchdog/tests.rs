use super::*;

/// The silent round in which a hang is detected, if one thread is in `state` and uses `ticks` of CPU time per round.
fn detected_in(state: char, ticks: u64) -> Option<u64> {
    let mut silence = Silence::default();
    let idle = ThreadSample { state: 'S', user_ticks: 0 };

    (1..1000).find(|round| {
        silence
            .add_round([(1, idle), (2, ThreadSample { state, user_ticks: round * ticks })].into());
        silence.is_hang()
    })
}

#[test]
fn a_deadlock_and_an_endless_loop_are_hangs() {
    assert_eq!(detected_in('S', 0), Some(5));
    assert_eq!(detected_in('R', 200), Some(6));
}

#[test]
fn waiting_for_a_disk_or_a_cpu_is_not_a_hang() {
    assert_eq!(detected_in('D', 0), None);
    assert_eq!(detected_in('R', 0), None);
    assert_eq!(detected_in('R', 5), None);
}

#[test]
fn unknown_thread_states_are_not_evidence() {
    let mut silence = Silence::default();
    (0..1000).for_each(|_| silence.add_round(Threads::new()));
    assert!(!silence.is_hang());
}
