//! Patterns that exclude files which a load balancer never reads, or which vipward cannot read.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use globset::Glob;
use walkdir::WalkDir;

/// The names of the backups and copies that editors, configuration management and package managers leave behind.
const LEFTOVERS: &str = "*{~,#,.bak,.bak.*,.old,.orig,.save,.dpkg-*,.ucf-*,.rpmnew,.rpmsave}";
/// The names of the files of an open editor. A load balancer skips hidden files when it includes a whole directory.
const EDITOR_FILES: &str = ".{*.sw?,#*}";
/// How many directory entries are examined, and how much of each file, to find whole-directory includes.
const MAX_ENTRIES: usize = 5_000;
const MAX_FILE_SIZE: u64 = 1 << 20;
/// How many directories the leftover pattern names.
const MAX_DIRECTORIES: usize = 50;

/// A load balancer whose packages use a known layout.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Proxy {
    /// Nginx, with its files in `/etc/nginx`.
    Nginx,
    /// HAProxy, with its files in `/etc/haproxy`.
    Haproxy,
}

impl Proxy {
    /// Both load balancers.
    pub const ALL: [Self; 2] = [Self::Nginx, Self::Haproxy];

    /// The name of the program, of its directory in `/etc` and of its pid file.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Nginx => "nginx",
            Self::Haproxy => "haproxy",
        }
    }

    /// The usual subdirectories, except those that the packages include whole.
    fn usual_directories(self) -> &'static [&'static str] {
        match self {
            Self::Nginx => &["conf.d", "default.d", "sites-available", "snippets"],
            Self::Haproxy => &["conf.d", "errors", "maps"],
        }
    }

    /// The pattern of the directories that a directive includes whole, if it may be such a directive.
    fn included_directory<'a>(self, keyword: &str, argument: &'a str) -> Option<&'a str> {
        match (self, keyword) {
            (Self::Nginx, "include") if argument.ends_with('*') => {
                Some(argument.rsplit_once('/')?.0)
            }
            (Self::Haproxy, "crt" | "ca-file") => Some(argument.trim_end_matches('/')),
            (Self::Nginx | Self::Haproxy, _) => None,
        }
    }
}

/// The `files` and `applied` keys of a generated `[consistency]` table.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Recommendation {
    proxy: Proxy,
    /// The subdirectories in which leftovers are excluded. In any other, the load balancer may read them.
    directories: BTreeSet<String>,
    /// Further exclusions, for files that the daemon cannot read.
    pub unreadable: Vec<String>,
}

impl Recommendation {
    /// The recommendation for the layout of the distributions' packages.
    #[must_use]
    pub fn new(proxy: Proxy) -> Self {
        let directories = proxy.usual_directories().iter().map(|it| (*it).to_owned()).collect();
        Self { proxy, directories, unreadable: Vec::new() }
    }

    /// The recommendation for the configuration in `root`: it covers the existing subdirectories, except those that
    /// the configuration includes whole. Blocks.
    #[must_use]
    pub fn for_directory(proxy: Proxy, root: &Path) -> Self {
        let mut directories = Self::new(proxy).directories;
        let mut included = vec!["sites-enabled".to_owned()];
        for entry in WalkDir::new(root).min_depth(1).into_iter().flatten().take(MAX_ENTRIES) {
            if entry.file_type().is_dir() {
                let relative = entry.path().strip_prefix(root).ok().and_then(Path::to_str);
                directories.extend(relative.filter(|it| is_plain(it)).map(str::to_owned));
            } else if entry.path().is_file() {
                included.extend(included_directories(proxy, entry.path()));
            }
        }
        let is_included = |directory: &str| {
            let path = root.join(directory);
            included.iter().any(|pattern| is_match(&root.join(pattern).to_string_lossy(), &path))
        };
        let directories = directories.into_iter().filter(|it| !is_included(it));
        Self { directories: directories.take(MAX_DIRECTORIES).collect(), ..Self::new(proxy) }
    }

    /// The keys as TOML, with comments, and without a final line break.
    #[must_use]
    pub fn to_toml(&self) -> String {
        let name = self.proxy.name();
        let directories = self.directories.iter().cloned().collect::<Vec<_>>().join(",");
        let mut leftovers =
            vec![format!("!/etc/{name}/**/{EDITOR_FILES}"), format!("!/etc/{name}/{LEFTOVERS}")];
        if !directories.is_empty() {
            leftovers.push(format!("!/etc/{name}/{{{directories}}}/{LEFTOVERS}"));
        }
        let keys =
            [format!("!/etc/{name}/{{ssl,certs}}/**"), format!("!/etc/{name}/**/*.{{key,pem}}")];
        let sections = [
            ("Keys and certificates, which only root can usually read.", &keys[..]),
            (
                "Editor, backup and package leftovers, except in directories that are included whole.",
                &leftovers,
            ),
            ("Not compared, because the vipward user cannot read them.", &self.unreadable),
        ];
        let mut text = format!("files = [\n  \"/etc/{name}/**/*\",\n");
        for (comment, patterns) in sections.into_iter().filter(|(_, it)| !it.is_empty()) {
            let _ = writeln!(text, "  # {comment}");
            for pattern in patterns {
                let _ = writeln!(text, "  {},", toml_string(pattern));
            }
        }
        text + &format!("]\napplied = {{ pid_file = \"/run/{name}.pid\" }}")
    }
}

/// Whether a relative path needs no escaping in a list of alternatives.
fn is_plain(path: &str) -> bool {
    path.chars().all(|it| it.is_ascii_alphanumeric() || "._-/".contains(it))
}

fn is_match(pattern: &str, path: &Path) -> bool {
    Glob::new(pattern).is_ok_and(|glob| glob.compile_matcher().is_match(path))
}

fn included_directories(proxy: Proxy, file: &Path) -> Vec<String> {
    let mut bytes = Vec::new();
    // A file that cannot be read is reported by the scan.
    let _ = std::fs::File::open(file).and_then(|it| it.take(MAX_FILE_SIZE).read_to_end(&mut bytes));
    let text = String::from_utf8_lossy(&bytes);
    let code = text.lines().map(|line| line.split('#').next().unwrap_or_default());
    let is_separator = |it: char| it.is_whitespace() || ";\"'".contains(it);
    let words: Vec<&str> =
        code.flat_map(|line| line.split(is_separator)).filter(|it| !it.is_empty()).collect();
    let directives = words.iter().zip(words.iter().skip(1));
    let included = directives.filter_map(|(keyword, argument)| {
        proxy.included_directory(keyword.trim_start_matches(['{', '}']), argument)
    });
    included.map(str::to_owned).collect()
}

/// Quotes text as a TOML string, whose escapes include those that JSON output uses.
#[must_use]
pub fn toml_string(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

fn escaped(path: &Path) -> String {
    globset::escape(&path.to_string_lossy()).replace('\\', "\\\\")
}

/// The pattern that excludes `path` and similar files beside it, if its name is that of a leftover.
pub(crate) fn leftover_exclusion(path: &Path) -> Option<String> {
    let name = PathBuf::from(path.file_name()?);
    let names = [EDITOR_FILES, LEFTOVERS].into_iter().find(|names| is_match(names, &name))?;
    Some(format!("!{}/{names}", escaped(path.parent()?)))
}

/// The pattern that excludes `path`, and everything below it if it is a directory on this machine. Blocks.
#[must_use]
pub fn exclusion(path: &Path) -> String {
    let below = if path.is_dir() && !path.is_symlink() { "/**" } else { "" };
    format!("!{}{below}", escaped(path))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::Patterns;

    fn patterns(recommendation: &Recommendation) -> Patterns {
        let toml = recommendation.to_toml();
        let quoted = toml.lines().filter(|line| line.starts_with("  \""));
        let parse = |line: &str| serde_json::from_str(line.trim_end_matches(',')).unwrap();
        Patterns::parse(&quoted.map(parse).collect::<Vec<String>>()).unwrap()
    }

    #[test]
    fn leftovers_are_compared_only_where_nginx_may_read_them() {
        let root = tempfile::tempdir().unwrap();
        for directory in ["upstreams", "streams", "conf.d", "sites-enabled", "odd,name"] {
            fs::create_dir(root.path().join(directory)).unwrap();
        }
        let main = format!(
            "stream {{include {}/streams/*;}}\n# include upstreams/*;\ninclude upstreams/*.conf; include \"conf.d/*\";",
            root.path().display()
        );
        fs::write(root.path().join("nginx.conf"), main).unwrap();
        let patterns = patterns(&Recommendation::for_directory(Proxy::Nginx, root.path()));
        let cases = [
            ("nginx.conf", true),
            ("nginx.conf.4711.2026-12-01@10:00:00~", false),
            ("nginx.conf.dpkg-dist", false),
            ("#nginx.conf#", false),
            ("upstreams/a.conf", true),
            ("upstreams/a.conf.bak", false),
            ("snippets/a.conf.rpmnew", false),
            ("sites-enabled/.default.swp", false),
            ("sites-enabled/default~", true),
            ("streams/a~", true),
            ("conf.d/a.conf.orig", true),
            ("created-later/a.conf~", true),
        ];
        for (name, is_compared) in cases {
            assert_eq!(
                patterns.matches(&Path::new("/etc/nginx").join(name)),
                is_compared,
                "{name}"
            );
        }
    }

    #[test]
    fn haproxy_reads_every_file_of_a_certificate_directory() {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir(root.path().join("tls")).unwrap();
        let main = format!("  bind :443 ssl crt {}/tls/ alpn h2\n", root.path().display());
        fs::write(root.path().join("haproxy.cfg"), main).unwrap();
        let patterns = patterns(&Recommendation::for_directory(Proxy::Haproxy, root.path()));
        assert!(patterns.matches(Path::new("/etc/haproxy/tls/site.old")));
        assert!(!patterns.matches(Path::new("/etc/haproxy/errors/503.http.old")));
    }

    #[test]
    fn an_exclusion_matches_a_name_with_special_characters_literally() {
        for name in ["a*b", "{a,b}", "[x]", "back\\slash", "quote\"d"] {
            let path = Path::new("/etc/nginx").join(name);
            let unreadable = vec![exclusion(&path)];
            let patterns =
                patterns(&Recommendation { unreadable, ..Recommendation::new(Proxy::Nginx) });
            assert!(!patterns.matches(&path), "{name}");
            assert!(patterns.matches(Path::new("/etc/nginx/ab")), "{name}");
        }
    }

    #[test]
    fn only_a_leftover_gets_a_suggested_exclusion() {
        let suggestion = |path| leftover_exclusion(Path::new(path));
        assert_eq!(suggestion("/etc/nginx/a/b.conf~"), Some(format!("!/etc/nginx/a/{LEFTOVERS}")));
        assert_eq!(suggestion("/etc/nginx/.b.swp"), Some(format!("!/etc/nginx/{EDITOR_FILES}")));
        assert_eq!(suggestion("/etc/nginx/old.conf"), None);
    }
}
