//! Reads how certbot renews this machine's certificates. `challenge` tests on which port the CA's request ends.

pub(crate) mod challenge;
mod response;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use vipward_core::CHALLENGE_PORT;
use vipward_sys::http::certificate_names;

pub(crate) const DIRECTORY: &str = "/etc/letsencrypt";
const WEBROOT_MAP: &str = "[[webroot_map]]";

/// What answers the CA's challenge.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum Authenticator {
    /// The web server serves a file below this directory, if that is known.
    Webroot(Option<PathBuf>),
    /// certbot itself listens on this port.
    Standalone(u16),
    /// A plugin edits the web server's configuration, or a script answers, so that no redirect applies.
    OtherHttp,
    /// The challenge does not arrive at the VIP.
    NotHttp,
}

/// How certbot renews one name of a certificate.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Renewal {
    pub(crate) name: String,
    pub(crate) authenticator: Authenticator,
}

/// The contents of certbot's directory.
#[derive(Debug, Default)]
pub(crate) struct Renewals {
    pub(crate) known: Vec<Renewal>,
    /// The files that cannot be read, each with the reason.
    pub(crate) unreadable: Vec<String>,
}

impl Renewals {
    /// Reads the renewal files below certbot's `directory`, and their certificates. Blocks.
    pub(crate) fn read(directory: &Path) -> Self {
        let (directory, mut renewals) = (directory.join("renewal"), Self::default());
        let mut paths: Vec<PathBuf> = match directory.read_dir() {
            Ok(entries) => entries.flatten().map(|entry| entry.path()).collect(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            Err(error) => {
                renewals.unreadable.push(format!("{}: {error}", directory.display()));
                Vec::new()
            }
        };
        paths.retain(|path| path.extension().is_some_and(|extension| extension == "conf"));
        paths.sort();

        for path in paths {
            match vipward_sys::file::read_to_string(&path) {
                Ok(text) => renewals.known.extend(parse(&path, &text)),
                Err(error) => renewals.unreadable.push(format!("{}: {error}", path.display())),
            }
        }
        renewals
    }
}

/// The names of the renewal file at `path`.
fn parse(path: &Path, text: &str) -> Vec<Renewal> {
    let (settings, webroots) = text.split_once(WEBROOT_MAP).unwrap_or((text, ""));
    let (settings, webroots) = (assignments(settings), assignments(webroots));
    let setting = |key| settings.get(key).copied();

    // certbot requests the names of the present certificate. The map omits those that needed no challenge last time.
    let certificate = setting("cert").and_then(|path| vipward_sys::file::read(path).ok());
    let mut names = certificate.map(|pem| certificate_names(&pem)).unwrap_or_default();
    if names.is_empty() {
        names.extend(webroots.keys().map(ToString::to_string));
    }
    if names.is_empty() {
        names.extend(path.file_stem().map(|stem| stem.to_string_lossy().into_owned()));
    }

    let last_webroot =
        setting("webroot_path").and_then(|list| list.trim_end_matches(',').rsplit(',').next());
    let authenticator = |name: &str| match setting("authenticator").unwrap_or_default() {
        "webroot" => {
            let directory = webroots.get(name).copied().or(last_webroot);
            Authenticator::Webroot(directory.map(|directory| unquoted(directory).into()))
        }
        "standalone" => {
            let port = setting("http01_port").and_then(|port| port.parse().ok());
            Authenticator::Standalone(port.unwrap_or(CHALLENGE_PORT))
        }
        "manual" if setting("pref_challs").is_some_and(|types| types.contains("dns")) => {
            Authenticator::NotHttp
        }
        "nginx" | "apache" | "manual" => Authenticator::OtherHttp,
        _ => Authenticator::NotHttp,
    };
    names.into_iter().map(|name| Renewal { authenticator: authenticator(&name), name }).collect()
}

fn assignments(text: &str) -> BTreeMap<&str, &str> {
    let lines = text.lines().filter(|line| !line.trim_start().starts_with('#'));
    let pairs = lines.filter_map(|line| line.split_once('='));
    pairs.map(|(key, value)| (key.trim(), unquoted(value))).collect()
}

fn unquoted(value: &str) -> &str {
    value.trim().trim_matches('"')
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::Authenticator::{NotHttp, OtherHttp, Standalone, Webroot};
    use super::*;

    fn renewal(name: &str, authenticator: Authenticator) -> Renewal {
        Renewal { name: name.to_owned(), authenticator }
    }

    #[test]
    fn the_authenticator_is_recognized() {
        for (parameters, authenticator) in [
            ("authenticator = nginx\r\ninstaller = nginx", OtherHttp),
            ("authenticator=webroot", Webroot(None)),
            ("authenticator = standalone\npre_hook = systemctl stop nginx", Standalone(80)),
            ("authenticator = standalone\nhttp01_port = 8402", Standalone(8402)),
            ("authenticator = manual", OtherHttp),
            ("authenticator = manual\npref_challs = dns-01,", NotHttp),
            ("# authenticator = nginx\nauthenticator = dns-route53\ninstaller = nginx", NotHttp),
        ] {
            let text = format!("[renewalparams]\n{parameters}\n");
            assert_eq!(
                parse(Path::new("renewal/shop.example.conf"), &text),
                [renewal("shop.example", authenticator)],
                "{parameters}"
            );
        }
    }

    #[test]
    fn every_name_of_each_readable_certificate_is_listed() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name| directory.path().join(name);
        assert!(Renewals::read(directory.path()).unreadable.is_empty());

        let names = ["a.example", "b.example"].map(str::to_owned);
        fs::write(path("cert.pem"), rcgen::generate_simple_self_signed(names).unwrap().cert.pem())
            .unwrap();
        fs::create_dir_all(path("renewal/broken.conf")).unwrap();
        fs::write(path("renewal/site.conf.bak"), "authenticator = standalone").unwrap();
        let text = format!(
            "cert = {}\n[renewalparams]\nauthenticator = webroot\nwebroot_path = /srv/a, /srv/b\n\
             [[webroot_map]]\na.example = /srv/a\n",
            path("cert.pem").display()
        );
        fs::write(path("renewal/site.conf"), text).unwrap();

        let Renewals { known, unreadable } = Renewals::read(directory.path());
        assert_eq!(
            known,
            [
                renewal("a.example", Webroot(Some("/srv/a".into()))),
                renewal("b.example", Webroot(Some("/srv/b".into())))
            ]
        );
        assert!(unreadable.len() == 1 && unreadable[0].contains("broken.conf"), "{unreadable:?}");
    }
}
