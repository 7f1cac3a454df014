//! `vipward diff NODE`: shows how a peer's configuration differs from this node's, by entry and by line.

use std::path::Path;

use vipward_admin::api::Client;

use super::{Exit, operator, print};

pub(super) async fn diff(socket: &Path, node: &str, json: bool) -> Exit {
    match Client::new(socket).diff(node).await {
        // Whether stdout takes colours is seen where it is written.
        Ok(document) if !json => print::out(document.render(true).trim_end()),
        Ok(document) => print::json(&document),
        Err(error) => operator::report_client_error(&error),
    }
}
