//! `vipward status`: fetches the daemon's status document and prints it as JSON, as a summary or in full.

mod bridge;
#[cfg(test)]
pub(super) mod fixture;
mod long;
mod lvs;
mod short;
mod watch;

use std::fmt::Write as _;
use std::path::Path;

pub(super) use short::{ago, check};
use vipward_admin::api::{Client, ClientError, StatusDocument};
pub(super) use watch::watch;

use super::operator::report_client_error;
use super::style::BAD;
use super::{Exit, StatusFormat, print};

pub(super) async fn status(socket: &Path, form: StatusFormat) -> Exit {
    let client = Client::new(socket);
    let document = match client.status_text().await {
        Ok(document) => document,
        Err(error) => return report_client_error(&error),
    };

    let status = match client.parse_status(&document) {
        Ok(status) => status,
        Err(error) => {
            // Another tool may understand the text. The exit code is a failure either way.
            if form == StatusFormat::Json {
                print::out(document.trim_end());
            }
            return report_client_error(&error);
        }
    };

    let text = if form == StatusFormat::Json { document } else { page(&status, form) };
    match print::out(text.trim_end()) {
        Exit::Done if status.groups.iter().any(|group| group.master.is_none()) => Exit::NoMaster,
        exit @ (Exit::Done
        | Exit::Failed
        | Exit::Usage
        | Exit::NoDaemon
        | Exit::NoMaster
        | Exit::Warning
        | Exit::Critical) => exit,
    }
}

/// Returns the daemon's JSON text and the document parsed from it.
async fn fetch(socket: &Path) -> Result<(String, StatusDocument), ClientError> {
    let client = Client::new(socket);
    let text = client.status_text().await?;
    let status = client.parse_status(&text)?;
    Ok((text.trim_end().to_owned(), status))
}

/// Renders the status as text, after a notice if a drill is running.
fn page(status: &StatusDocument, form: StatusFormat) -> String {
    let mut text = String::new();
    if let Some(drill) = &status.drill {
        // Writing to a string cannot fail.
        let _ = writeln!(
            text,
            "{BAD}a drill is running{BAD:#} on {}: {}; run `sudo vipward drill stop` there to end it",
            drill.node, drill.id
        );
    }

    // As above.
    let _ = match form {
        StatusFormat::Short => short::write(&mut text, status),
        StatusFormat::Long | StatusFormat::Json => long::write(&mut text, status),
    };
    text
}
