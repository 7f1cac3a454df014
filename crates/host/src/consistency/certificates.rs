//! Finds the certificates that the compared Nginx or HAProxy files use, and warns about those that need attention.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use tokio::task::spawn_blocking;
use vipward_config::{Check, CheckKind, Config};
use vipward_core::NodeId;
use vipward_sys::http::CertificateValidity;

use super::{Settings, scan_once};
use crate::checks::expiry_warning;

/// Larger files are unlikely to be a load balancer's configuration.
const MAX_FILE_BYTES: u64 = 1 << 20;
/// Debian's Nginx package names this placeholder in a snippet, which is usually not included.
const PLACEHOLDER: &str = "/etc/ssl/certs/ssl-cert-snakeoil.pem";

/// Warns about each certificate that the compared files name if it is overdue for renewal, or if it is not compared
/// itself and the node has no HTTPS check. If the load balancer `is_discovered`, the daemon needs no such check.
pub async fn certificate_warnings(config: &Config, me: NodeId, is_discovered: bool) -> Vec<String> {
    if config.consistency.container_mount().is_some() {
        return Vec::new(); // The files name paths in the container.
    }

    let settings =
        Settings { commands: Vec::new(), packages: Vec::new(), ..Settings::new(config, me) };
    let Ok(scan) = scan_once(&settings).await else { return Vec::new() };
    let is_https = |check: &Check| matches!(&check.kind, CheckKind::Http { url } if url.is_https());
    let monitored = is_discovered || config.checks_of(me).any(is_https);
    spawn_blocking(move || warnings(&scan.files, monitored)).await.unwrap_or_default()
}

fn warnings(files: &[PathBuf], monitored: bool) -> Vec<String> {
    let texts = files.iter().filter(|file| is_small_file(file)).map(fs::read_to_string);
    let certificates: BTreeSet<PathBuf> = texts.flatten().flat_map(|text| named(&text)).collect();

    let warning = |path: &PathBuf| {
        let shown = vipward_sys::terminal::printable(&path.display().to_string());
        let validity = is_small_file(path).then(|| CertificateValidity::of_file(path)).flatten();
        let expiry = validity.and_then(|validity| expiry_warning(&shown, validity));
        let compared = files.iter().any(|file| file.starts_with(path));
        expiry.or_else(|| {
            (!compared && !monitored).then(|| {
                format!(
                    "the certificate {shown} is neither compared nor monitored, so it can expire \
                     unnoticed on a standby; add it to `consistency.files`, or add an HTTPS check if it serves HTTPS \
                     (docs/certificates.md)"
                )
            })
        })
    };

    certificates.iter().filter_map(warning).collect()
}

fn is_small_file(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|it| it.is_file() && it.len() <= MAX_FILE_BYTES)
}

/// The absolute paths without variables that follow Nginx's `ssl_certificate` or HAProxy's `crt`.
fn named(text: &str) -> Vec<PathBuf> {
    let code = text.lines().filter_map(|line| line.split('#').next());
    let words = code.flat_map(|line| line.split([' ', '\t', ';', '{', '"', '\'']));
    let words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();
    let paths = words.windows(2).filter_map(|pair| match pair {
        ["ssl_certificate" | "crt", path] => Some(*path),
        _ => None,
    });
    let paths = paths.filter(|path| *path != PLACEHOLDER);
    paths.filter(|path| path.starts_with('/') && !path.contains('$')).map(PathBuf::from).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_certificates_of_nginx_and_haproxy() {
        let text = "server {ssl_certificate \"/a.pem\"; ssl_certificate_key /a.key;}\n\
                    # ssl_certificate /old.pem;\nssl_certificate /$ssl_server_name.pem;\n\
                    bind :443 ssl crt /certs/ crt relative.pem";
        assert_eq!(named(text), [Path::new("/a.pem"), Path::new("/certs/")]);
    }

    #[test]
    fn a_certificate_must_be_compared_or_monitored() {
        let directory = tempfile::tempdir().unwrap();
        let [site, certificate] = ["site.conf", "site.pem"].map(|it| directory.path().join(it));
        fs::write(&site, format!("ssl_certificate {};", certificate.display())).unwrap();
        let files = [site, certificate];
        assert_eq!(warnings(&files[..1], false).len(), 1);
        assert_eq!(warnings(&files[..1], true).len(), 0);
        assert_eq!(warnings(&files, false).len(), 0);
    }
}
