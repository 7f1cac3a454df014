//! Glob patterns of absolute paths that select the configuration files.
//!
//! `*` and `?` do not match `/`, but `**` does. `{a,b}` and `[ab]` are supported. A pattern that starts with `!`
//! excludes its matches, and one that starts with `!!` exempts its matches from all exclusions.

use std::collections::BTreeSet;
use std::path::{Component, Path, PathBuf};

use globset::{Glob, GlobBuilder, GlobSet, GlobSetBuilder};
use vipward_sys::file::Links;

use crate::pull::STAGING_DIR;

/// The maximum number of patterns: enough for any load balancer, and cheap to match.
const MAX_PATTERNS: usize = 64;
/// The characters that make a path component a glob instead of a literal name.
const SPECIAL: [char; 5] = ['*', '?', '[', '{', '\\'];

/// A compiled set of file patterns.
#[derive(Clone, Debug, Default)]
pub struct Patterns {
    wanted: GlobSet,
    /// The original text of each pattern in `wanted`, in the same order.
    texts: Vec<String>,
    unwanted: GlobSet,
    /// Directories that may contain matching files.
    towards: GlobSet,
    /// Directories that are excluded entirely.
    pruned: GlobSet,
    /// The files to which no exclusion applies.
    exempt: Option<Box<Self>>,
    /// Where scans start: the literal prefixes of the patterns, without nested ones.
    roots: Vec<PathBuf>,
    pub(crate) links: Links,
}

impl Patterns {
    /// Compiles patterns that select the files to scan.
    ///
    /// # Errors
    ///
    /// The index and a message for each invalid pattern.
    pub fn parse(texts: &[String]) -> Result<Self, Vec<(usize, String)>> {
        let mut sets = Sets::default();
        let mut mistakes = too_many(texts);
        for (index, text) in texts.iter().enumerate().take(MAX_PATTERNS) {
            let added = match (text.strip_prefix("!!"), text.strip_prefix('!')) {
                (Some(text), _) => sets.exempt.get_or_insert_default().wanted(text),
                (None, Some(text)) => sets.unwanted(text),
                (None, None) => sets.wanted(text),
            };
            mistakes.extend(added.err().map(|sentence| (index, sentence)));
        }
        let patterns = sets.build().map_err(|error| vec![(0, error.to_string())])?;
        if mistakes.is_empty() { Ok(patterns) } else { Err(mistakes) }
    }

    /// Compiles patterns that only filter paths, such as `**/*.pem`. They have no roots to scan.
    ///
    /// # Errors
    ///
    /// The index and a message for each invalid pattern.
    pub fn parse_filter(texts: &[String]) -> Result<Self, Vec<(usize, String)>> {
        let mut sets = Sets::default();
        let mut mistakes = too_many(texts);
        for (index, text) in texts.iter().enumerate().take(MAX_PATTERNS) {
            let added = anywhere(text).map(|glob| sets.wanted.push(glob));
            mistakes.extend(added.err().map(|sentence| (index, sentence)));
        }
        let patterns = sets.build().map_err(|error| vec![(0, error.to_string())])?;
        if mistakes.is_empty() { Ok(patterns) } else { Err(mistakes) }
    }

    /// Sets how a scan treats links. A link that is not followed is compared by its target's path.
    #[must_use]
    pub fn with_links(self, links: Links) -> Self {
        Self { links, ..self }
    }

    /// Whether the patterns select this path. Files staged by a pull never match, nor does certbot's lock.
    #[must_use]
    pub fn matches(&self, path: &Path) -> bool {
        self.wanted.is_match(path)
            && !self.excludes(path)
            && !is_staged(path)
            && !path.ends_with(CERTBOT_LOCK)
    }

    /// Whether a pattern without `!` matches this path, even if it is excluded.
    #[must_use]
    pub fn includes(&self, path: &Path) -> bool {
        self.wanted.is_match(path)
    }

    /// Whether a `!` pattern excludes this path.
    #[must_use]
    pub fn excludes(&self, path: &Path) -> bool {
        self.unwanted.is_match(path)
            && !self.exempt.as_ref().is_some_and(|exempt| exempt.matches(path))
    }

    /// The patterns that match none of these paths, as they were written.
    pub(crate) fn idle<'a>(&self, paths: impl Iterator<Item = &'a str>) -> Vec<&str> {
        let mut idle: BTreeSet<usize> = (0..self.texts.len()).collect();
        let mut matching = Vec::new();
        for path in paths {
            if idle.is_empty() {
                break;
            }
            self.wanted.matches_into(path, &mut matching);
            idle.retain(|index| !matching.contains(index));
        }
        idle.into_iter().filter_map(|index| self.texts.get(index).map(String::as_str)).collect()
    }

    /// The paths at which a scan starts: directories, and files given by their full path.
    #[must_use]
    pub fn roots(&self) -> &[PathBuf] {
        &self.roots
    }

    /// Whether something below this directory may match.
    pub(crate) fn may_hold(&self, directory: &Path) -> bool {
        if directory.file_name().is_some_and(|name| name == STAGING_DIR) {
            // A pull's staged files are not part of the configuration.
            return false;
        }
        let above = |root: &PathBuf| root.starts_with(directory);
        (self.towards.is_match(directory) || self.roots.iter().any(above))
            && !self.is_pruned(directory)
            && !is_staged(directory)
    }

    /// A scan enters an excluded directory only on the way to an exempt file.
    fn is_pruned(&self, directory: &Path) -> bool {
        let Some(exempt) = &self.exempt else { return self.pruned.is_match(directory) };
        !exempt.may_hold(directory) && directory.ancestors().any(|path| self.pruned.is_match(path))
    }
}

/// The file, readable only by root, that certbot keeps in nginx's directory while it runs.
const CERTBOT_LOCK: &str = ".certbot.lock";

/// Whether the path is in a pull's staging directory.
fn is_staged(path: &Path) -> bool {
    path.components().any(|part| part.as_os_str() == STAGING_DIR)
}

fn too_many(texts: &[String]) -> Vec<(usize, String)> {
    let sentence =
        format!("there are more than {MAX_PATTERNS} patterns: combine some with `{{a,b}}` or `**`");
    if texts.len() > MAX_PATTERNS { vec![(MAX_PATTERNS, sentence)] } else { Vec::new() }
}

/// The sets of globs of [`Patterns`] while they are collected.
#[derive(Default)]
struct Sets {
    wanted: Vec<Glob>,
    texts: Vec<String>,
    unwanted: Vec<Glob>,
    towards: Vec<Glob>,
    pruned: Vec<Glob>,
    exempt: Option<Box<Self>>,
    roots: Vec<PathBuf>,
}

impl Sets {
    fn wanted(&mut self, text: &str) -> Result<(), String> {
        if !text.starts_with('/') {
            return Err(format!("`{text}` is not an absolute path"));
        }
        self.wanted.push(glob(text)?);
        self.texts.push(text.to_owned());
        let root = fixed(text);
        if root.parent().is_none() {
            let advice = "name a directory, as in /etc/nginx/**/*";
            return Err(format!("`{text}` would search the whole machine: {advice}"));
        }
        self.lead_towards(text)?;
        self.roots.push(root);
        Ok(())
    }

    fn unwanted(&mut self, text: &str) -> Result<(), String> {
        self.unwanted.push(anywhere(text)?);
        let whole = text.strip_suffix("/**").or_else(|| text.strip_suffix("/**/*"));
        if let Some(directory) = whole {
            self.pruned.push(glob(directory)?);
        }
        Ok(())
    }

    /// Adds the directories that a scan must enter to reach the pattern's matches.
    fn lead_towards(&mut self, text: &str) -> Result<(), String> {
        let mut prefix = String::new();
        let components: Vec<&str> = text.split('/').skip(1).collect();
        for component in components.iter().take(components.len() - 1) {
            // From here on any depth is possible: a `**`, or a `/` inside of braces.
            let open = component.matches('{').count() != component.matches('}').count();
            if open || component.contains("**") {
                self.towards.push(glob(&format!("{prefix}/**"))?);
                return Ok(());
            }
            prefix = format!("{prefix}/{component}");
            self.towards.push(glob(&prefix)?);
        }

        if components.last().is_some_and(|last| last.contains("**")) {
            self.towards.push(glob(&format!("{prefix}/**"))?);
        }
        Ok(())
    }

    fn build(mut self) -> Result<Patterns, globset::Error> {
        self.roots.sort();
        self.roots.dedup_by(|inner, outer| inner.starts_with(outer));
        Ok(Patterns {
            wanted: set(&self.wanted)?,
            texts: self.texts,
            unwanted: set(&self.unwanted)?,
            towards: set(&self.towards)?,
            pruned: set(&self.pruned)?,
            exempt: self.exempt.map(|sets| sets.build().map(Box::new)).transpose()?,
            roots: self.roots,
            links: Links::Follow,
        })
    }
}

fn set(globs: &[Glob]) -> Result<GlobSet, globset::Error> {
    let mut set = GlobSetBuilder::new();
    for glob in globs {
        set.add(glob.clone());
    }
    set.build()
}

/// A glob that need not be bound to a directory.
fn anywhere(text: &str) -> Result<Glob, String> {
    if text.starts_with('/') || text.starts_with("**/") {
        return glob(text);
    }
    Err(format!("`{text}` does not start with / or **/, so it would match nothing"))
}

fn glob(text: &str) -> Result<Glob, String> {
    if text.split('/').any(|component| component == "." || component == "..") {
        return Err(format!("`{text}` contains a . or .. component: remove it"));
    }
    if text.ends_with('/') || text.contains("//") {
        return Err(format!(
            "`{text}` has an empty path component: to match a directory's files, use `DIR/**/*`"
        ));
    }
    let mut builder = GlobBuilder::new(text);
    builder.literal_separator(true).backslash_escape(true);
    builder.build().map_err(|error| format!("`{text}` is not a valid pattern: {}", error.kind()))
}

/// The part of a pattern before its first component with glob characters.
fn fixed(text: &str) -> PathBuf {
    let name =
        |component: &Component<'_>| !component.as_os_str().to_string_lossy().contains(SPECIAL);
    Path::new(text).components().take_while(name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn patterns(texts: &[&str]) -> Patterns {
        let texts: Vec<String> = texts.iter().map(|&text| text.to_owned()).collect();
        Patterns::parse(&texts).unwrap()
    }

    #[test]
    fn an_exemption_overrides_exclusions_but_selects_nothing() {
        let texts =
            ["/lb/**/*", "!!/lb/ssl/ca/*.pem", "!/lb/ssl/**", "!**/*.pem", "!!/other/ca.pem"];
        let patterns = Patterns::parse(&texts.map(str::to_owned)).unwrap();

        let files = ["/lb/ssl/ca/a.pem", "/lb/ssl/site.pem", "/other/ca.pem"];
        assert_eq!(files.map(|path| patterns.matches(path.as_ref())), [true, false, false]);

        let directories = ["/lb/ssl", "/lb/ssl/ca", "/lb/ssl/private"];
        assert_eq!(directories.map(|path| patterns.may_hold(path.as_ref())), [true, true, false]);
        assert!(Patterns::parse(&["!!ca.pem".to_owned()]).is_err());
    }

    #[test]
    fn patterns_select_the_expected_paths() {
        let rows: [(&[&str], &str, bool); 17] = [
            (&["/etc/nginx/**/*"], "/etc/nginx/nginx.conf", true),
            (&["/etc/nginx/**/*"], "/etc/nginx/conf.d/deep/a.conf", true),
            (&["/etc/nginx/**/*"], "/etc/nginx-old/nginx.conf", false),
            (&["/etc/nginx/**"], "/etc/nginx/conf.d/a.conf", true),
            (&["/etc/nginx/*.conf"], "/etc/nginx/nginx.conf", true),
            (&["/etc/nginx/*.conf"], "/etc/nginx/conf.d/a.conf", false),
            (&["/etc/nginx/*"], "/etc/nginx/.hidden", true),
            (&["/etc/nginx/**/*"], "/etc/nginx/.certbot.lock", false),
            (&["/etc/{nginx,haproxy}/*.{conf,cfg}"], "/etc/haproxy/haproxy.cfg", true),
            (&["/etc/{nginx/conf.d,haproxy}/*"], "/etc/nginx/conf.d/a", true),
            (&["/etc/nginx/site-[0-9].conf"], "/etc/nginx/site-7.conf", true),
            (&["/etc/nginx/a?.conf"], "/etc/nginx/a/.conf", false),
            (&["/etc/nginx/\\*.conf"], "/etc/nginx/*.conf", true),
            (&["/etc/nginx/\\*.conf"], "/etc/nginx/a.conf", false),
            (&["/etc/nginx/**/*", "!**/*~"], "/etc/nginx/nginx.conf~", false),
            (&["/etc/nginx/**/*", "!/etc/nginx/cache/**"], "/etc/nginx/cache/a/b", false),
            (&["!/etc/nginx/cache/**", "/etc/nginx/**/*"], "/etc/nginx/cache.conf", true),
        ];

        for (texts, path, expected) in rows {
            let patterns = patterns(texts);
            assert_eq!(patterns.matches(Path::new(path)), expected, "{texts:?} {path}");
            // A scan reaches every match, because it enters all of the parent directories.
            if expected {
                for directory in Path::new(path).ancestors().skip(1) {
                    assert!(patterns.may_hold(directory), "{texts:?} enters {directory:?}");
                }
            }
        }
    }

    #[test]
    fn scans_start_at_the_literal_prefixes() {
        let rows: [(&[&str], &[&str]); 5] = [
            (&["/etc/nginx/**/*"], &["/etc/nginx"]),
            (&["/etc/nginx/nginx.conf"], &["/etc/nginx/nginx.conf"]),
            (&["/etc/nginx/ssl/*", "/etc/nginx/**/*", "/etc/a"], &["/etc/a", "/etc/nginx"]),
            (&["/etc/{nginx,haproxy}/*"], &["/etc"]),
            (&["/etc/nginx/*", "!/etc/haproxy/*"], &["/etc/nginx"]),
        ];
        for (texts, roots) in rows {
            let roots: Vec<PathBuf> = roots.iter().map(PathBuf::from).collect();
            assert_eq!(patterns(texts).roots(), roots, "{texts:?}");
        }
    }

    #[test]
    fn directories_that_cannot_match_are_skipped() {
        let rows: [(&[&str], &str, bool); 9] = [
            (&["/etc/nginx/**/*"], "/etc/nginx/.vipward-pull", false),
            (&["/etc/nginx/*.conf"], "/etc/nginx/conf.d", false),
            (&["/etc/nginx/*/*.conf"], "/etc/nginx/conf.d", true),
            (&["/etc/nginx/*/*.conf"], "/etc/nginx/conf.d/deep", false),
            (&["/srv/*/nginx/**/*"], "/srv/a/apache", false),
            (&["/srv/*/nginx/**/*"], "/srv/a/nginx/b/c/d", true),
            (&["/etc/nginx/**/*", "!/etc/nginx/cache/**"], "/etc/nginx/cache", false),
            (&["/etc/nginx/**/*", "!/etc/nginx/cache/**/*"], "/etc/nginx/cache", false),
            (&["/etc/nginx/**/*", "!/etc/nginx/cache/*"], "/etc/nginx/cache", true),
        ];
        for (texts, directory, expected) in rows {
            let found = patterns(texts).may_hold(Path::new(directory));
            assert_eq!(found, expected, "{texts:?} {directory}");
        }
    }

    #[test]
    fn all_errors_are_reported_together() {
        let texts =
            ["etc/a", "/etc/[a", "/etc/nginx/**/*", "/**/*", "/etc/../a", "/etc/nginx/", "!a"];
        let texts = texts.map(str::to_owned);
        let mistakes = Patterns::parse(&texts).unwrap_err();
        let told: Vec<usize> = mistakes.iter().map(|(index, _)| *index).collect();
        assert_eq!(told, [0, 1, 3, 4, 5, 6], "{mistakes:?}");
        let many = vec!["/etc/nginx/*".to_owned(); MAX_PATTERNS + 1];
        assert_eq!(Patterns::parse(&many).unwrap_err()[0].0, MAX_PATTERNS);
    }

    #[test]
    fn a_filter_needs_no_directory() {
        let filter = |text: &str| Patterns::parse_filter(&[text.to_owned()]);
        assert!(filter("**/*.pem").unwrap().matches(Path::new("/etc/nginx/ssl/a.pem")));
        assert!(filter("/etc/nginx/ssl/*").unwrap().matches(Path::new("/etc/nginx/ssl/a")));
        assert_eq!(filter("*.pem").unwrap_err()[0].0, 0);
    }
}
