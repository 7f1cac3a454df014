//! Whether the store keeps its promises, tried on a record of this node's own: the groups' records
//! are not touched while both balancers are well.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::timeout;

use super::store::{Draft, Fault, Kept, Store, Words};
use super::{Arbiter, Stores};
use crate::sdk::one_line;

/// More connections than this are not kept open: each group has one request under way at most.
const MOST: usize = 8;
/// How often a proof begins anew because another process of this node's name is at the same. If the
/// version just read is refused each time, it was not the last one.
const TRIES: usize = 3;

/// What was being done when something failed.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Doing {
    Read,
    Write,
}

impl Words {
    /// The service's name of the request.
    pub(super) fn operation(&self, doing: Doing) -> &'static str {
        let [read, write] = self.operations;
        match doing {
            Doing::Read => read,
            Doing::Write => write,
        }
    }

    fn permission(&self, doing: Doing) -> &'static str {
        let [read, write] = self.permissions;
        match doing {
            Doing::Read => read,
            Doing::Write => write,
        }
    }
}

/// What a proof found.
#[derive(Clone, Debug, Eq, PartialEq)]
enum Shortcoming {
    /// A request failed.
    Fault(Doing, Fault),
    /// A write succeeded although its condition was not met.
    Unconditional,
    /// A read did not show the last write.
    Stale,
}

impl Arbiter {
    /// What stands in the way of this node's use of the store; nothing if all is well. Takes at
    /// most a few times `patience`, and touches no group's record.
    pub async fn preflight(&self) -> Option<Arc<str>> {
        self.try_out("check").await
    }

    /// The same for the running daemon, which does not use a store that fails it.
    pub(super) async fn prove(&self) -> Option<Arc<str>> {
        self.try_out("probe").await
    }

    /// Waits until there are clients.
    pub(super) async fn stores(&self) -> Arc<Stores> {
        let mut stores = self.shared.stores.subscribe();
        match stores.wait_for(Option::is_some).await.map(|stores| stores.clone()) {
            Ok(Some(stores)) => stores,
            // The sender is `self`.
            Ok(None) | Err(_) => std::future::pending().await,
        }
    }

    async fn try_out(&self, suffix: &str) -> Option<Arc<str>> {
        let (shared, stores) = (&self.shared, self.stores().await);
        let key = shared.own_key(&shared.names(), suffix);
        let within = shared.settings.patience;
        let pool = stores.pool();
        let found = Trial { store: &*pool.client, key: &key, within }.run().await;
        let words = pool.client.words();
        match found {
            Ok(()) => {
                shared.unfit.send_replace(None);
                None
            }
            Err(Shortcoming::Fault(doing, fault)) => {
                if matches!(fault, Fault::Timeout | Fault::Failed { .. }) {
                    stores.swap(&pool);
                }
                Some(one_line(trouble(words, doing, &fault, within)))
            }
            Err(shortcoming @ (Shortcoming::Unconditional | Shortcoming::Stale)) => {
                let what = if shortcoming == Shortcoming::Stale {
                    "a read of it does not show the last write"
                } else {
                    "it writes although the record has changed (If-Match or If-None-Match is ignored)"
                };
                let unfit = one_line(format!(
                    "{} cannot be relied on, and its vote counts for nobody, since {what}; use \
                     Amazon's S3 or DynamoDB, or a store whose conditional writes work",
                    words.place
                ));
                shared.unfit.send_replace(Some(Arc::clone(&unfit)));
                Some(unfit)
            }
        }
    }

    /// Uses, and so opens, as many connections as the groups may need at once.
    pub(super) async fn touch(&self) -> Option<Arc<str>> {
        let (shared, stores) = (&self.shared, self.stores().await);
        let names = shared.names();
        let key: Arc<str> = shared.own_key(&names, "probe").into();
        let within = shared.settings.patience;
        let pool = stores.pool();
        let mut reads = JoinSet::new();
        for _ in 0..names.groups.len().clamp(1, MOST) {
            let (store, key) = (Arc::clone(&pool.client), Arc::clone(&key));
            reads.spawn(async move { timeout(within, store.get(&key)).await });
        }
        let mut problem = None;
        while let Some(read) = reads.join_next().await {
            if let Err(fault) = read.unwrap_or(Ok(Ok(None))).unwrap_or(Err(Fault::Timeout)) {
                problem = Some(one_line(trouble(pool.client.words(), Doing::Read, &fault, within)));
            }
        }
        if problem.is_some() {
            stores.swap(&pool);
        }
        problem
    }
}

/// One proof.
struct Trial<'a> {
    store: &'a dyn Store,
    key: &'a str,
    within: Duration,
}

impl Trial<'_> {
    async fn run(&self) -> Result<(), Shortcoming> {
        for _ in 0..TRIES {
            match self.once().await {
                Err(Shortcoming::Fault(Doing::Write, Fault::Changed)) => {}
                ended => return ended,
            }
        }
        Err(Shortcoming::Stale)
    }

    /// Writes twice, as the votes of a takeover are written, and then against either condition.
    async fn once(&self) -> Result<(), Shortcoming> {
        let written = |fault| Shortcoming::Fault(Doing::Write, fault);
        let before = self.get().await?.map(|kept| kept.version);
        let old = self.put(before.as_deref()).await.map_err(written)?;
        let new = self.put(Some(&old)).await.map_err(written)?;
        for over in [Some(&*old), None] {
            match self.put(over).await {
                Err(Fault::Changed) => {}
                Ok(_) => return Err(Shortcoming::Unconditional),
                Err(fault) => return Err(written(fault)),
            }
        }
        match self.get().await? {
            Some(kept) if kept.version == new => Ok(()),
            Some(_) | None => Err(Shortcoming::Stale),
        }
    }

    async fn get(&self) -> Result<Option<Kept>, Shortcoming> {
        let read = timeout(self.within, self.store.get(self.key)).await;
        let read = read.unwrap_or(Err(Fault::Timeout));
        read.map_err(|fault| Shortcoming::Fault(Doing::Read, fault))
    }

    async fn put(&self, over: Option<&str>) -> Result<Arc<str>, Fault> {
        let nonce = format!("{:016x}", getrandom::u64().map_err(|error| no_random(&error))?);
        let text = format!("{{\"about\":\"vipward tries this store here\",\"nonce\":\"{nonce}\"}}");
        let draft = Draft { text, nonce };
        let put = timeout(self.within, self.store.put(self.key, &draft, over, None)).await;
        put.unwrap_or(Err(Fault::Timeout))
    }
}

fn no_random(error: &getrandom::Error) -> Fault {
    Fault::Failed { what: one_line(format!("the system has no random numbers: {error}")) }
}

/// What a fault means to people, and what to do about it: what follows "the arbiter cannot be used:".
pub(super) fn trouble(words: &Words, doing: Doing, fault: &Fault, within: Duration) -> String {
    let (place, operation) = (&words.place, words.operation(doing));
    match fault {
        Fault::Denied { code } if code.starts_with("AccessDenied") => format!(
            "{operation} in {place} is not permitted ({code}); allow this node's role {}",
            words.permission(doing)
        ),
        Fault::Denied { code } => format!(
            "{place} does not accept this node's credentials ({code}); check its role or keys, and \
             its clock"
        ),
        Fault::Refused { code } => match &**code {
            "NoSuchBucket" | "ResourceNotFoundException" => format!(
                "{place} does not exist in this region ({code}); create it, or correct [arbiter]"
            ),
            "PermanentRedirect" | "TemporaryRedirect" | "AuthorizationHeaderMalformed" => format!(
                "{place} is in another region than this node ({code}); take one in its own region"
            ),
            "ValidationException" => format!(
                "{place} refused {operation} ({code}); its partition key must be the string \"id\", \
                 without a sort key"
            ),
            _ => format!("{place} refused {operation} with {code}; correct what the code names"),
        },
        Fault::Timeout => format!(
            "{place} does not answer {operation} within {within:?}; check routes, security groups \
             and DNS from this node to its endpoint"
        ),
        Fault::Changed | Fault::NotStarted | Fault::Failed { .. } => format!(
            "{operation} in {place} failed ({fault}); check that this node reaches its endpoint, \
             and the service's health"
        ),
    }
}
