//! Sends requests to the site, and reports what they show. The core's `site` module judges the results.

mod listener;
mod observer;
mod redirects;
mod request;

pub use listener::Description;
pub(crate) use listener::OBSERVATION_TIMEOUT;
pub use observer::{Observer, Report};
pub use request::{RequestError, Response, is_local_error, root_request, send};
