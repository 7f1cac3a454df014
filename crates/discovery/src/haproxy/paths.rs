//! Finds the files that HAProxy's configuration names. HAProxy reads them all at a reload, before it enters its chroot.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use super::stores::Stores;
use crate::files::resolve;
use crate::reader::Reader;
use crate::{Site, TlsServer};

/// The keywords that are followed by the path of a parsed file.
const FILE_KEYWORDS: [&str; 9] = [
    "-f",
    "file",
    "lf-file",
    "errorfile",
    "config",
    "lua-load",
    "lua-load-per-thread",
    "h1-case-adjust-file",
    "crt-list",
];
/// The keywords that are followed by the path of a key, or of certificates that no client receives by themselves.
const KEY_KEYWORDS: [&str; 7] = [
    "account-key",
    "ca-sign-file",
    "ech",
    "httpclient.ssl.ca-file",
    "issuers-chain-path",
    "ssl-dh-param-file",
    "tls-ticket-keys",
];
/// The SNI filter that makes a certificate a default one, as `default-crt` does.
const ANY_NAME: &str = "*";
/// The extensions of the files that are renewed with a certificate.
const CERTIFICATE_COMPANIONS: [&str; 4] = ["key", "issuer", "ocsp", "sctl"];
/// How many names are taken from host maps, and in total.
const MAX_MAPPED_NAMES: usize = 16;
const MAX_NAMES: usize = 256;

/// The directories in which relative paths start.
pub(super) struct Paths {
    initial: PathBuf,
    default_path: DefaultPath,
    stores: Stores,
    ca_base: String,
    state_base: String,
    /// The server names that host maps and the names of certificate files suggest.
    pub(super) names: Vec<Site>,
    /// All keys of the host maps.
    pub(super) mapped_hosts: Vec<String>,
    /// The certificates of the current line.
    pub(super) certificates: Vec<TlsServer>,
}

/// The setting `default-path`.
enum DefaultPath {
    Fixed(PathBuf),
    /// A path relative to the directory of the current configuration file.
    BesideFile(&'static str),
}

impl Paths {
    pub(super) fn new(directory: &Path) -> Self {
        Self {
            initial: directory.to_owned(),
            default_path: DefaultPath::Fixed(directory.to_owned()),
            stores: Stores::default(),
            ca_base: String::new(),
            state_base: String::new(),
            names: Vec::new(),
            mapped_hosts: Vec::new(),
            certificates: Vec::new(),
        }
    }

    pub(super) fn line(&mut self, file: &Path, words: &[&str], reader: &mut Reader) {
        self.certificates.clear();
        let base = match &self.default_path {
            DefaultPath::Fixed(directory) => directory.clone(),
            DefaultPath::BesideFile(relative) => file.with_file_name(relative),
        };
        self.stores.line(&base, words);

        match *words {
            ["default-path", "current"] => {
                self.default_path = DefaultPath::Fixed(self.initial.clone())
            }
            ["default-path", "config"] => self.default_path = DefaultPath::BesideFile("."),
            ["default-path", "parent"] => self.default_path = DefaultPath::BesideFile(".."),
            ["default-path", "origin", path] => {
                self.default_path = DefaultPath::Fixed(resolve(&self.initial, path))
            }
            ["ca-base", path] => path.clone_into(&mut self.ca_base),
            ["pidfile", path] => reader.pid_file = Some(resolve(&self.initial, path)),
            [keyword @ ("chroot" | "server-state-base"), path] => {
                reader.files.written_directories.insert(resolve(&self.initial, path));
                if keyword != "chroot" {
                    path.clone_into(&mut self.state_base);
                }
            }
            ["server-state-file" | "server-state-file-name", path] => {
                reader.files.add_written(&resolve(&self.initial.join(&self.state_base), path));
            }
            ["stats-file" | "backing-file", path] | ["stats", "socket", path, ..]
                if !path.contains(':') =>
            {
                reader.files.add_written(&resolve(&self.initial, path.trim_start_matches("unix@")));
            }
            ["errorfile", _, path] => drop(parsed(&base, path, reader)),
            // The arguments of external programs, and free text.
            ["command" | "description", ..] => {}
            ["load" | "ssl-f-use", ..] => {
                self.companions(&base, words, reader);
                self.arguments(&base, words, reader);
            }
            _ => self.arguments(&base, words, reader),
        }

        // Which of several default certificates a client gets depends on their keys and on HAProxy's version.
        if self.certificates.iter().filter(|server| server.is_default).count() > 1 {
            self.certificates.iter_mut().for_each(|server| server.is_default = false);
        }
    }

    fn arguments(&mut self, base: &Path, words: &[&str], reader: &mut Reader) {
        let selects_host = words.iter().any(|it| super::sections::is_host_sample(it));
        self.trust(base, words, matches!(words, ["bind" | "ssl-f-use", ..]), reader);

        for (&keyword, &value) in words.iter().zip(words.iter().skip(1)) {
            match keyword {
                "crt" => self.certificate(base, value, &[], reader),
                "default-crt" => self.certificate(base, value, &[ANY_NAME], reader),
                _ if KEY_KEYWORDS.contains(&keyword) => {
                    reader.files.certificates.insert(resolve(base, value));
                }
                _ => {}
            }

            for path in maps(value).chain(FILE_KEYWORDS.contains(&keyword).then_some(value)) {
                let file =
                    parsed(base, path, reader).filter(|_| keyword == "crt-list" || selects_host);
                let text = file.and_then(|it| reader.read(&it)).unwrap_or_default();

                for line in text.lines().filter_map(|line| line.split('#').next()) {
                    let fields =
                        line.split_whitespace().map(|field| field.trim_matches(['[', ']']));
                    let fields: Vec<&str> = fields.collect();
                    let Some(entry) = fields.first() else { continue };

                    if keyword == "crt-list" {
                        self.certificate(base, entry, &sni_filters(line), reader);
                        self.companions(base, &fields, reader);
                        self.trust(base, &fields, true, reader);
                    } else {
                        self.suggest(entry, None);
                        self.mapped_hosts.push((*entry).to_owned());
                    }
                }
            }
        }
    }

    /// Records the CA certificates and revocation lists of a line.
    fn trust(&self, base: &Path, words: &[&str], is_for_clients: bool, reader: &mut Reader) {
        let files = &mut reader.files;
        let trusted =
            if is_for_clients { &mut files.client_trust } else { &mut files.backend_trust };
        // Without verification, a listener's `ca-file` only completes the chain of its own certificate.
        let is_chain = words.first() == Some(&"bind")
            && !words.iter().any(|word| matches!(*word, "required" | "optional" | "crt-list"));

        for pair in words.windows(2) {
            let [option @ ("ca-file" | "ca-verify-file" | "crl-file"), name] = *pair else {
                continue;
            };
            let path = resolve(&base.join(&self.ca_base), name);
            files.certificates.insert(path.clone());

            // A name such as `@system-ca` is not a file.
            if is_chain || name.starts_with('@') || !reader.view.may_exist(&path) {
                continue;
            }
            let paths = reader.view.list(&path).unwrap_or_else(|_| [path].into());
            if option == "crl-file" {
                files.revocation_lists.extend(paths.iter().cloned());
            }
            trusted.extend(paths);
        }
    }

    fn certificate(&mut self, base: &Path, path: &str, filters: &[&str], reader: &mut Reader) {
        // An unknown reference to a `crt-store`, or an unresolved variable, is no path.
        let is_literal = !path.contains(['@', '$']);
        let path = self.stores.certificate(base, path);

        let entries = reader.view.list(&path);
        let may_be_directory =
            reader.view.is_dir(&path) || path.extension().is_none_or(|ending| ending == "d");
        if is_literal
            && may_be_directory
            && entries.as_ref().is_err_and(|error| error.kind() != ErrorKind::NotADirectory)
        {
            reader.files.unlisted_certificates.insert(path.clone());
        }

        match &entries {
            Ok(files) => {
                for file in files.iter().filter(|file| is_loaded_from_directory(file)) {
                    if !reader.view.is_dir(file) {
                        self.present(file, filters);
                        reader.files.listed_certificates.insert(file.clone());
                    }
                }
            }
            Err(_) => self.present(&path, filters),
        }

        let entries = entries.into_iter().flatten();
        for file in
            entries.chain([path.clone()]).filter(|it| it.extension().is_some_and(|it| it == "pem"))
        {
            self.suggest(&file.file_stem().unwrap_or_default().to_string_lossy(), file.to_str());
        }

        let companions =
            CERTIFICATE_COMPANIONS.map(|extension| path.with_added_extension(extension));
        reader
            .files
            .server_certificates
            .extend(companions.into_iter().filter(|file| reader.view.exists(file)));
        reader.files.server_certificates.insert(path.clone());

        // HAProxy also loads a key beside the certificate.
        reader.files.certificates.extend([path.with_added_extension("key"), path]);
    }

    /// Records the key and the other files that a certificate's options name.
    fn companions(&self, base: &Path, options: &[&str], reader: &mut Reader) {
        for file in self.stores.companions(base, options) {
            reader.files.server_certificates.insert(file.clone());
            reader.files.certificates.insert(file);
        }
    }

    fn present(&mut self, file: &Path, filters: &[&str]) {
        let mut server = match filters {
            [] | [ANY_NAME] => TlsServer::named_after(file),
            _ => TlsServer::new(file.to_str(), filters),
        };
        server.is_default = self.certificates.is_empty() || filters.contains(&ANY_NAME);

        if !self.certificates.last().is_some_and(|previous| previous.is_paired_with(&server)) {
            self.certificates.push(server);
        }
    }

    fn suggest(&mut self, name: &str, certificate: Option<&str>) {
        let limit = if certificate.is_some() { MAX_NAMES } else { MAX_MAPPED_NAMES };
        if name.contains('.') && self.names.len() < limit {
            self.names.extend(Site::new(name, certificate));
        }
    }
}

/// The positive filters of a line `FILE [OPTIONS] FILTER...` in a `crt-list`.
fn sni_filters(line: &str) -> Vec<&str> {
    let rest = line.split_once(']').or_else(|| line.trim_start().split_once([' ', '\t']));
    let (_, filters) = rest.unwrap_or_default();
    filters.split_whitespace().filter(|filter| !filter.starts_with('!')).collect()
}

fn is_loaded_from_directory(file: &Path) -> bool {
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    let is_companion = name
        .rsplit_once('.')
        .is_some_and(|(_, extension)| CERTIFICATE_COMPANIONS.contains(&extension));
    !name.starts_with('.') && !is_companion
}

/// Records a parsed file. If there is no such file, the word has a different meaning, or is in an inactive branch.
fn parsed(base: &Path, path: &str, reader: &mut Reader) -> Option<PathBuf> {
    let file = resolve(base, path.trim_start_matches("opt@").trim_start_matches("file@"));
    let is_plain_word = !path.contains(['/', '.']) && reader.view.locate(&file).is_none();
    if is_plain_word || reader.view.is_dir(&file) || !reader.view.may_exist(&file) {
        if path.contains('$') {
            reader.report(format!("cannot resolve the variable in {path}"));
        }
        return None;
    }

    reader.files.parsed.insert(file.clone());
    Some(file)
}

/// The files of the converters `map(FILE)` and `map_TYPE(FILE,DEFAULT)` in an expression.
fn maps(word: &str) -> impl Iterator<Item = &str> {
    word.split(",map").skip(1).filter_map(|call| {
        let (_, arguments) = call.split_once('(')?;
        Some(arguments.split([',', ')']).next()?.trim_matches(['"', '\'']))
    })
}
