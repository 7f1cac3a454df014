//! The patterns of a generated `[consistency]` table, which exclude the files that are not configuration.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use globset::Glob;
use vipward_sys::main_process::Proxy;
use vipward_sys::quoting::toml_string;

use crate::Locator;

/// The names of the backups and copies that editors, configuration management and package managers leave behind.
const LEFTOVERS: &str = "*{~,#,.bak,.bak.*,.old,.orig,.save,.dpkg-*,.ucf-*,.rpmnew,.rpmsave}";
/// The names of manual backups, such as `nginx.conf.20261229`. They are less certain than the usual leftovers, so they
/// are excluded only where discovery shows that the load balancer does not read them.
pub const BACKUP_NAMES: &str =
    "*{.conf[._-]*[0-9],.cfg[._-]*[0-9],[._-]20[0-9][0-9][01-]*[0-9],.backup,.bkp,[_-]bak}";
/// The usual directories of keys and certificates.
const CERTIFICATE_DIRECTORIES: &str = "{ssl,certs}/**";
/// The names of the files of an open editor. A load balancer skips hidden files when it includes a whole directory.
const EDITOR_FILES: &str = ".{*.sw?,#*}";
/// The usual names of keys, certificates and the files that are renewed with them.
const CERTIFICATES: &str = "*.{key,pem,crt,cer,csr,der,ocsp,p12,pfx}";
/// The shorter list of release 0.3.0.
const EARLIER_CERTIFICATES: &str = "*.{key,pem}";
/// The names of dynamic modules and libraries. Without an underscore, the name may be that of a site in the domain `.so`.
const LIBRARIES: &str = "{*_*.so,*.so.[0-9]*}";
/// Version control data differs between two checkouts of one commit. In a submodule, `.git` is a file.
const VERSION_CONTROL: [&str; 2] = ["!**/.{git,hg,svn,bzr}/**", "!**/.git"];

/// The keys of a generated `[consistency]` table. Exclusions include their leading `!`.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Recommendation {
    /// The patterns of the compared files.
    pub compared: Vec<String>,
    /// The exclusions of keys and certificates.
    pub keys: Vec<String>,
    /// The exclusions of programs and their modules.
    pub binaries: Vec<String>,
    /// The exclusions of editor, backup and package leftovers.
    pub leftovers: Vec<String>,
    /// The exclusions of version control data, logs and state files.
    pub state: Vec<String>,
    /// The exclusions of a Compose project's definition and environment.
    pub compose: Vec<String>,
    /// The exclusions of the entries of links to directories.
    pub links: Vec<String>,
    /// The exclusions of files that the daemon cannot read.
    pub unreadable: Vec<String>,
    /// The `!!` patterns of the configuration files that an exclusion would match.
    pub exemptions: Vec<String>,
    /// The patterns of the files whose content is never transmitted.
    pub digest_only: Vec<String>,
    /// The regular expressions of the lines that differ between nodes.
    pub ignore: Vec<String>,
    /// How to find the load balancer.
    pub applied: Option<Locator>,
}

impl Recommendation {
    /// The recommendation for the layout of the distributions' packages.
    #[must_use]
    pub fn new(proxy: Proxy) -> Self {
        let root = Path::new("/etc").join(proxy.name());
        let applied = Some(Locator::PidFile(format!("/run/{}.pid", proxy.name()).into()));
        Self { applied, ..Self::for_directory(&root, proxy.usual_directories()) }
    }

    /// The exclusions that apply in every directory.
    #[must_use]
    pub fn without_files() -> Self {
        Self {
            leftovers: vec![format!("!**/{EDITOR_FILES}")],
            state: VERSION_CONTROL.map(str::to_owned).into(),
            ..Self::default()
        }
    }

    /// Compares everything below `root`. Leftovers are excluded only in `root` and in `subdirectories`, because the
    /// load balancer may read every file of any other directory.
    #[must_use]
    pub fn for_directory(root: &Path, subdirectories: &[impl AsRef<Path>]) -> Self {
        let root = literal_pattern(root);
        let mut files = Self {
            compared: vec![format!("{root}/**/*")],
            keys: vec![
                format!("!{root}/{CERTIFICATE_DIRECTORIES}"),
                format!("!{root}/**/{CERTIFICATES}"),
            ],
            binaries: vec![format!("!{root}/**/{LIBRARIES}")],
            ..Self::without_files()
        };

        files.leftovers.push(format!("!{root}/{LEFTOVERS}"));
        let names: Vec<_> = subdirectories.iter().map(|it| literal_pattern(it.as_ref())).collect();
        if !names.is_empty() {
            files.leftovers.push(format!("!{root}/{{{}}}/{LEFTOVERS}", names.join(",")));
        }
        files
    }

    /// The value of `consistency.files`.
    #[must_use]
    pub fn patterns(&self) -> Vec<String> {
        self.sections().into_iter().flat_map(|(_, patterns)| patterns).cloned().collect()
    }

    /// The keys as TOML, with comments, and without a final line break.
    #[must_use]
    pub fn to_toml(&self) -> String {
        let mut text = "files = [\n".to_owned();
        for (comment, patterns) in self.sections().into_iter().filter(|(_, it)| !it.is_empty()) {
            text.extend(comment.map(|it| format!("  # {it}\n")));
            text.extend(patterns.iter().map(|it| format!("  {},\n", toml_string(it))));
        }
        text.push(']');

        for (key, values) in [("digest_only", &self.digest_only), ("ignore", &self.ignore)] {
            let values: Vec<String> = values.iter().map(|it| toml_string(it)).collect();
            if !values.is_empty() {
                let _ = write!(text, "\n{key} = [{}]", values.join(", "));
            }
        }

        if let Some(locator) = &self.applied {
            let path = toml_string(&locator.path().to_string_lossy());
            let _ = write!(text, "\napplied = {{ {} = {path} }}", locator.key());
        }
        text
    }

    fn sections(&self) -> [(Option<&str>, &[String]); 9] {
        let leftovers =
            "Editor, backup and package leftovers, except in directories that are included whole.";
        [
            (None, &self.compared),
            (
                Some("Keys and server certificates, which each node may renew separately."),
                &self.keys,
            ),
            (
                Some("Program binaries, which differ while the nodes are being patched."),
                &self.binaries,
            ),
            (Some(leftovers), &self.leftovers),
            (Some("Version control data, logs and state files."), &self.state),
            (Some("Compose files, which may hold secrets."), &self.compose),
            (
                Some("Links whose targets may differ. The files below them are compared."),
                &self.links,
            ),
            (Some("Not compared, because the vipward user cannot read them."), &self.unreadable),
            (Some("Configuration that is compared despite these exclusions."), &self.exemptions),
        ]
    }
}

/// Whether `pattern` is one of the exclusions that are generated for every site. Unlike any other exclusion, it does not
/// show that the operator has decided about a file.
#[must_use]
pub fn is_standard_exclusion(pattern: &str) -> bool {
    let endings = [
        LEFTOVERS,
        BACKUP_NAMES,
        EDITOR_FILES,
        CERTIFICATE_DIRECTORIES,
        CERTIFICATES,
        EARLIER_CERTIFICATES,
        LIBRARIES,
    ];
    VERSION_CONTROL.contains(&pattern)
        || pattern.starts_with('!') && endings.iter().any(|ending| pattern.ends_with(ending))
}

fn is_match(pattern: &str, path: &Path) -> bool {
    Glob::new(pattern).is_ok_and(|glob| glob.compile_matcher().is_match(path))
}

/// The pattern that matches only `path`, also as one of several alternatives in braces.
#[must_use]
pub fn literal_pattern(path: &Path) -> String {
    globset::escape(&path.to_string_lossy()).replace('\\', "\\\\").replace(',', "\\,")
}

/// The pattern that excludes `path` and similar files beside it, if its name is that of a leftover.
pub(crate) fn leftover_exclusion(path: &Path) -> Option<String> {
    let name = PathBuf::from(path.file_name()?);
    let names = [EDITOR_FILES, LEFTOVERS].into_iter().find(|names| is_match(names, &name))?;
    Some(format!("!{}/{names}", literal_pattern(path.parent()?)))
}

/// The pattern that excludes `path`, and everything below it if it is a directory on this machine. Blocks.
#[must_use]
pub fn exclusion(path: &Path) -> String {
    let below = if path.is_dir() && !path.is_symlink() { "/**" } else { "" };
    format!("!{}{below}", literal_pattern(path))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Patterns;

    fn patterns(recommendation: &Recommendation) -> Patterns {
        let toml = recommendation.to_toml();
        let quoted = toml.lines().filter(|line| line.starts_with("  \""));
        let parse = |line: &str| serde_json::from_str(line.trim_end_matches(',')).unwrap();
        Patterns::parse(&quoted.map(parse).collect::<Vec<String>>()).unwrap()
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
