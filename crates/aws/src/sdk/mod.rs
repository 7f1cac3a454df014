//! Client code shared by all AWS services.
//!
//! * `http`: an HTTP client with its own connection pool.
//! * `resolver`: finds an address of an endpoint that accepts connections.
//! * `pools`: replaces a client whose connections may be dead.
//! * `body`: a request body that is sent only if its fence permits it.
//! * `clock`: the time source for signatures.
//! * `credentials`, `source`, `credential_error`: credentials that are refreshed in the background.
//! * `errors`: error code classification and one-line error messages.

mod body;
mod clock;
mod credential_error;
mod credentials;
mod errors;
mod http;
mod pools;
mod resolver;
mod source;

pub(crate) use body::Fenced;
pub(crate) use clock::SigningClock;
pub(crate) use credential_error::of_sts;
pub(crate) use credentials::CredentialCache;
pub(crate) use errors::{chain, is_denied, is_throttled, one_line};
pub(crate) use http::http_client;
pub(crate) use pools::{Pool, Pools};
pub(crate) use source::{CredentialSource, config_loader};
