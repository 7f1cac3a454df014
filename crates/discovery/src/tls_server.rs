//! The configured certificates of a listener, and the server names that select them.

use std::net::IpAddr;
use std::path::Path;

use regex::RegexBuilder;

/// Replaces a wildcard. Unlike `www`, this label belongs to no other server.
const WILDCARD_LABEL: &str = "vipward-wildcard";
/// The parts of a file name that tell apart two certificates for the same names.
const KEY_TYPES: [&str; 3] = ["rsa", "ecdsa", "ecc"];
const EXTENSIONS: [&str; 3] = ["pem", "crt", "cer"];

/// A server of nginx, or a certificate or a list of host names of HAProxy.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct TlsServer {
    /// The certificate as the configuration names it, if known.
    pub certificate: Option<String>,
    /// The DNS names that select the server.
    pub names: Vec<String>,
    /// The regular expressions of further names.
    pub expressions: Vec<String>,
    /// Whether `names` are unknown or only guessed, and may select a different certificate.
    pub is_guessed: bool,
    /// Whether a handshake without a name selects the server.
    pub is_default: bool,
}

impl TlsServer {
    /// `patterns` are names, wildcards or nginx's regular expressions.
    pub(crate) fn new(certificate: Option<&str>, patterns: &[impl AsRef<str>]) -> Self {
        let is_variable = |pattern: &str| pattern.contains('$') && !pattern.starts_with('~');
        let texts = || patterns.iter().map(AsRef::<str>::as_ref);
        Self {
            certificate: certificate.map(str::to_owned),
            names: texts().flat_map(examples).filter(|name| is_server_name(name)).collect(),
            expressions: texts()
                .filter_map(|pattern| pattern.strip_prefix('~'))
                .map(str::to_owned)
                .collect(),
            is_guessed: !patterns.is_empty() && texts().all(is_variable),
            ..Self::default()
        }
    }

    /// A certificate of HAProxy. The file also has the private key, so only its name is used.
    pub(crate) fn named_after(file: &Path) -> Self {
        let domain = domain_of(file);
        let patterns = Vec::from_iter(domain.contains('.').then(|| format!(".{domain}")));
        Self { is_guessed: true, ..Self::new(Some(&file.to_string_lossy()), &patterns) }
    }

    /// Whether both files seem to have the same certificate, with different key types. A client receives only one of them.
    pub(crate) fn is_paired_with(&self, other: &Self) -> bool {
        let identity = |server: &Self| {
            let file = Path::new(server.certificate.as_ref()?);
            Some((file.parent()?.to_owned(), domain_of(file)))
        };
        self.names == other.names && identity(self) == identity(other)
    }

    /// Whether any client can receive the certificate, unlike that of a second server that is named `_`.
    #[must_use]
    pub fn is_selectable(&self) -> bool {
        self.is_default || self.is_guessed || !self.names.is_empty() || !self.expressions.is_empty()
    }

    /// Whether one of the regular expressions matches `name`.
    #[must_use]
    pub fn has_expression_for(&self, name: &str) -> bool {
        let compile = |text: &String| RegexBuilder::new(text).case_insensitive(true).build();
        self.expressions.iter().flat_map(compile).any(|expression| expression.is_match(name))
    }
}

fn examples(pattern: &str) -> Vec<String> {
    let pattern = pattern.to_ascii_lowercase();
    match pattern.strip_prefix('.') {
        Some(domain) => vec![domain.to_owned(), format!("{WILDCARD_LABEL}.{domain}")],
        None => vec![pattern.replace('*', WILDCARD_LABEL)],
    }
}

fn is_server_name(name: &str) -> bool {
    let is_label = |label: &str| {
        (1..64).contains(&label.len())
            && !label.starts_with('-')
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    name != "_"
        && name.len() < 254
        && name.parse::<IpAddr>().is_err()
        && name.split('.').all(is_label)
}

/// The domain that a name such as `_.shop.example-rsa.pem` or `shop_example.pem` suggests.
fn domain_of(file: &Path) -> String {
    let name = file.file_name().unwrap_or_default().to_string_lossy().replace('_', ".");

    let mut domain = name.trim_start_matches(['*', '.']);
    while let Some((rest, ending)) = domain.rsplit_once(['.', '-'])
        && (KEY_TYPES.contains(&ending) || EXTENSIONS.contains(&ending))
    {
        domain = rest;
    }
    domain.to_owned()
}
