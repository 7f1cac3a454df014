//! Keeps operators' secrets out of public messages.
//!
//! A URL's credentials and query, a header, a rejected value, and a command's arguments and output may be secret. Alarms,
//! webhooks, heartbeats and the read-only port are public, and so is all text that the core receives. The types here are
//! safe to format, so a secret reaches a message only through a call of [`Private::reveal`] or [`Redacted::full`]. Such
//! a call belongs only where the text goes to the local log, the admin socket or the operator's terminal.

use std::fmt;
use std::sync::Arc;

/// The readers of a message.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Audience {
    /// Anyone who can reach the read-only port, a webhook's receiver or the network between the nodes.
    Public,
    /// The users of the admin socket.
    Operator,
}

/// Text that may contain a secret. It cannot be formatted.
#[derive(Clone, Default, Eq, PartialEq)]
pub struct Private(String);

impl Private {
    /// Marks `text` as private.
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    /// The text, for a parser or an operator.
    #[must_use]
    pub fn reveal(&self) -> &str {
        &self.0
    }

    /// Derives a different private text, such as an excerpt.
    #[must_use]
    pub fn map(&self, derive: impl FnOnce(&str) -> String) -> Self {
        Self(derive(&self.0))
    }
}

impl fmt::Debug for Private {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Private(..)")
    }
}

/// A message in two forms. It is formatted in the public one. Cheap to clone.
#[derive(Clone, Default, Eq, PartialEq)]
pub struct Redacted {
    public: Arc<str>,
    /// `None` if the public form omits nothing.
    full: Option<Arc<str>>,
}

impl Redacted {
    /// A message whose `full` form may contain a secret.
    pub fn new(public: impl Into<Arc<str>>, full: impl Into<Arc<str>>) -> Self {
        let (public, full) = (public.into(), full.into());
        Self { full: (full != public).then_some(full), public }
    }

    /// The message `public`, which operators see with `detail` after a colon.
    #[must_use]
    pub fn quoting(public: &str, detail: &Private) -> Self {
        match detail.reveal() {
            "" => public.into(),
            detail => Self::new(public, format!("{public}: {detail}")),
        }
    }

    /// Joins messages with a separator.
    #[must_use]
    pub fn join(messages: &[Self], separator: &str) -> Self {
        let join =
            |form: fn(&Self) -> &str| messages.iter().map(form).collect::<Vec<_>>().join(separator);
        Self::new(join(Self::public), join(Self::full))
    }

    /// Rewrites both forms in the same way.
    #[must_use]
    pub fn map(&self, rewrite: impl Fn(&str) -> String) -> Self {
        Self::new(rewrite(self.public()), rewrite(self.full()))
    }

    /// The form without secrets.
    #[must_use]
    pub fn public(&self) -> &str {
        &self.public
    }

    /// The form for operators.
    #[must_use]
    pub fn full(&self) -> &str {
        self.details().unwrap_or(&self.public)
    }

    /// The form for operators, if it differs from the public one.
    #[must_use]
    pub fn details(&self) -> Option<&str> {
        self.full.as_deref()
    }

    /// The form that `audience` may read.
    #[must_use]
    pub fn text_for(&self, audience: Audience) -> &str {
        match audience {
            Audience::Public => self.public(),
            Audience::Operator => self.full(),
        }
    }
}

impl From<&str> for Redacted {
    fn from(public: &str) -> Self {
        Self { public: public.into(), full: None }
    }
}

impl From<String> for Redacted {
    fn from(public: String) -> Self {
        Self { public: public.into(), full: None }
    }
}

impl fmt::Display for Redacted {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.public)
    }
}

impl fmt::Debug for Redacted {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.public, formatter)
    }
}

/// The public name of a command line, or of its first argument. By mistake, that argument may be a whole command line or
/// the assignment of a variable.
#[must_use]
pub fn program_name(command: &str) -> &str {
    let is_end = |character: char| character.is_whitespace() || character == '=';
    command.split(is_end).next().unwrap_or_default()
}

/// The public name of a command.
#[must_use]
pub fn command_name(argv: &[String]) -> &str {
    argv.first().map_or("", |program| program_name(program))
}

/// A URL without its credentials, query and fragment.
#[must_use]
pub fn public_url(url: &str) -> String {
    let url = url.split(['?', '#']).next().unwrap_or_default();
    let Some((scheme, rest)) = url.split_once("://") else { return url.to_owned() };

    let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    format!("{scheme}://{}{path}", authority.rsplit('@').next().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formatting_never_shows_the_private_text() {
        let output = Private::new("token s3cr3t");
        let failure = Redacted::quoting("exit status: 1", &output);
        let message = Redacted::join(
            &[failure.map(|why| format!("it failed ({why})")), "retry".into()],
            "; ",
        );

        assert_eq!(message.to_string(), "it failed (exit status: 1); retry");
        assert_eq!(message.text_for(Audience::Public), message.to_string());
        assert!(!format!("{message:?} {output:?}").contains("s3cr3t"));
        assert_eq!(
            message.text_for(Audience::Operator),
            "it failed (exit status: 1: token s3cr3t); retry"
        );
        assert_eq!(Redacted::quoting("exit status: 1", &Private::default()).details(), None);
    }

    #[test]
    fn a_command_is_named_by_its_program_alone() {
        for (command, name) in
            [("/opt/test", "/opt/test"), ("curl -u a:b", "curl"), ("TOKEN=x", "TOKEN")]
        {
            assert_eq!(program_name(command), name);
        }
    }

    #[test]
    fn a_url_keeps_only_its_address_and_path() {
        for (url, public) in [
            ("https://a:b@c@host:1/x@y?key=z", "https://host:1/x@y"),
            ("http://[::1]?key=a@b", "http://[::1]"),
            ("http://host/#key", "http://host/"),
        ] {
            assert_eq!(public_url(url), public);
        }
    }
}
