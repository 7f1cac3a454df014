//! Operator commands (`switchover`, `maintenance`, `admit`, `bootstrap`), each of which waits for the daemon's result,
//! and the reporting of admin client errors.

use std::path::Path;

use vipward_admin::api::{Client, ClientError, OperatorCommand};

use super::{Exit, print};

pub(super) async fn order(socket: &Path, order: OperatorCommand) -> Exit {
    match Client::new(socket).order(&order).await {
        Ok(sentence) => print::out(sentence),
        Err(error) => report_client_error(&error),
    }
}

/// Prints why the daemon was unreachable or refused a request, and returns the matching exit code.
pub(super) fn report_client_error(error: &ClientError) -> Exit {
    print::err(format_args!("error: {error}"));
    if is_no_daemon(error) { Exit::NoDaemon } else { Exit::Failed }
}

pub(super) fn is_no_daemon(error: &ClientError) -> bool {
    matches!(error, ClientError::NoDaemon { .. })
}
