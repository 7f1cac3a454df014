//! `vipward diff NODE`: shows how a peer's configuration differs from this node's, by entry and by line.

use std::path::Path;

use vipward_admin::api::Client;

use super::{Exit, operator, print};

pub(super) async fn diff(socket: &Path, node: &str, json: bool) -> Exit {
    match Client::new(socket).diff(node).await {
        // Whether stdout takes colours is seen where it is written.
        Ok(document) if !json => print::out(document.render(true).trim_end()),
        Ok(document) => match serde_json::to_string(&document) {
            Ok(text) => print::out(text),
            Err(error) => {
                print::err(format_args!("error: cannot format the JSON document: {error}"));
                Exit::Failed
            }
        },
        Err(error) => operator::report_client_error(&error),
    }
}
