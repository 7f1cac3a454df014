//! One at a time of each name: what may hang takes one thread, however often it is tried.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Whose turn it is, by name.
pub(crate) struct Turns(Mutex<BTreeMap<String, Arc<Semaphore>>>);

impl Turns {
    pub(crate) const fn new() -> Self {
        Self(Mutex::new(BTreeMap::new()))
    }

    /// Waits until whatever goes by that name is over. The turn ends when it is dropped.
    pub(crate) async fn take(&self, name: &str) -> Option<OwnedSemaphorePermit> {
        let turn = {
            let mut turns = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            turns.retain(|_, turn| Arc::strong_count(turn) > 1); // The others wait for nobody.
            let turn = turns.entry(name.to_owned());
            Arc::clone(turn.or_insert_with(|| Arc::new(Semaphore::new(1))))
        };
        turn.acquire_owned().await.ok() // It is never closed.
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn one_that_hangs_holds_up_its_own_name_only() {
        let turns = Turns::new();
        let soon = Duration::from_millis(20);
        let hangs = turns.take("a").await;
        assert!(timeout(soon, turns.take("a")).await.is_err());
        assert!(timeout(soon, turns.take("b")).await.is_ok());
        drop(hangs);
        assert!(timeout(soon, turns.take("a")).await.is_ok());
        drop(turns.take("c").await);
        assert_eq!(turns.0.lock().unwrap().len(), 1, "what is over is forgotten");
    }
}
