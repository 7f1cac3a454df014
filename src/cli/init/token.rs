//! The join token, which carries the configuration and the cluster key to the other nodes.
//!
//! It is the Base64 encoding of a SHA-256 checksum and a JSON document, between two marker lines. Short lines survive
//! copying between terminals, which limit the length of an input line.

use std::io::{self, BufRead, IsTerminal as _, Read as _};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::cli::print;
use crate::site::service_unit::ReadAccess;

const BEGIN: &str = "-----BEGIN VIPWARD JOIN TOKEN-----";
const END: &str = "-----END VIPWARD JOIN TOKEN-----";
const LINE_LENGTH: usize = 76;
const CHECKSUM_BYTES: usize = 32;
/// Enough for the largest configuration file.
const MAX_INPUT_BYTES: u64 = 4 << 20;

/// What all nodes share. Not `Debug`, because it contains the key.
#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Token {
    pub(super) configuration: String,
    pub(super) key: String,
    /// The access of the issuing load balancer's service. A node that could read more files or fewer would be out of
    /// sync. `None` if the issuer needs no access, or does not know.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) access: Option<ReadAccess>,
}

impl Token {
    pub(super) fn encode(&self) -> String {
        let document = serde_json::to_vec(self).unwrap_or_default();
        let mut bytes = Sha256::digest(&document).to_vec();
        bytes.extend(document);

        let text = STANDARD.encode(bytes);
        let lines: Vec<_> =
            text.as_bytes().chunks(LINE_LENGTH).map(String::from_utf8_lossy).collect();
        format!("{BEGIN}\n{}\n{END}", lines.join("\n"))
    }

    /// Reads up to the token's last line. Ignores surrounding text and white space, so the lines may have been joined.
    pub(super) fn decode(input: impl BufRead) -> Result<Self, String> {
        let mut text = String::new();
        for line in input.lines() {
            let line = line.map_err(|error| format!("cannot read the join token: {error}"))?;
            let Some((last, _)) = line.split_once(END) else {
                text.push_str(&line);
                continue;
            };
            text.push_str(last);

            let body: String =
                text.rsplit(BEGIN).next().unwrap_or_default().split_whitespace().collect();
            let why =
                "the join token is damaged; copy it again, from its BEGIN line to its END line";
            return Self::verify(&body).ok_or_else(|| why.to_owned());
        }

        Err("the input contains no complete join token; `sudo vipward init --print-token` prints it on a \
             configured node"
            .to_owned())
    }

    fn verify(text: &str) -> Option<Self> {
        let bytes = STANDARD.decode(text).ok()?;
        let (checksum, document) = bytes.split_at_checked(CHECKSUM_BYTES)?;
        if Sha256::digest(document)[..] != *checksum {
            return None;
        }
        serde_json::from_slice(document).ok()
    }

    /// Reads a token from stdin. A terminal does not display it.
    pub(super) fn from_stdin() -> Result<Self, String> {
        let stdin = io::stdin();
        let modes = if stdin.is_terminal() { tcgetattr(&stdin).ok() } else { None };
        if let Some(mut hidden) = modes.clone() {
            hidden.local_modes.remove(LocalModes::ECHO);
            let _ = tcsetattr(&stdin, OptionalActions::Now, &hidden);
            print::err(
                "Paste the join token up to its END line, and press Enter. It is not displayed:",
            );
        }

        let token = Self::decode(stdin.lock().take(MAX_INPUT_BYTES));
        if let Some(modes) = modes {
            // Discards any text after the token, which the shell would otherwise run.
            let _ = tcsetattr(&stdin, OptionalActions::Flush, &modes);
        }
        token
    }
}
