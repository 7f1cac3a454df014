//! What every way to AWS needs, whichever service it leads to.
//!
//! * `http`: an HTTP client with connections of its own. `pools`: such clients, thrown away and
//!   replaced when the connections of one may be dead.
//! * `body`: a request's body, which leaves only if its fence opens.
//! * `clock`: the time in signatures.
//! * `errors`: which codes mean what, and an error in one line.

mod body;
mod clock;
mod errors;
mod http;
mod pools;

pub(crate) use body::Fenced;
pub(crate) use clock::SigningClock;
pub(crate) use errors::{chain, is_denied, is_throttled, one_line};
pub(crate) use http::http_client;
pub(crate) use pools::{Pool, Pools};
