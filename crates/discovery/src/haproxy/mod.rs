//! Locates the configuration of HAProxy from its command line, and reads it line by line.

mod backends;
mod host_rules;
mod paths;
mod sections;
mod stores;
pub(crate) mod syntax;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use vipward_sys::main_process::MainProcess;
use vipward_sys::procfs;

use self::paths::Paths;
use self::sections::Sections;
use crate::files::resolve;
use crate::process::{cannot_resolve, working_directory};
use crate::reader::Reader;
use crate::unit_environment;

pub(crate) fn read(process: &MainProcess, reader: &mut Reader) {
    let values = |option: &'static str| {
        let pairs = process.words.iter().zip(process.words.iter().skip(1));
        pairs.filter(move |(word, _)| *word == option).map(|(_, value)| value)
    };
    let trailing = process.words.iter().skip_while(|it| *it != "--").skip(1);
    let sources: Vec<&String> = values("-f").chain(trailing).collect();

    // A process without a master has entered its chroot since it read the files.
    let pid = process.process.pid;
    let environment = procfs::environment(pid);
    let initial = environment.get("PWD").map(PathBuf::from);
    let has_sources =
        |it: &PathBuf| sources.iter().all(|source| reader.view.exists(&it.join(source)));
    let directory = match values("-C").next() {
        Some(directory) => resolve(&initial.unwrap_or_else(|| "/".into()), directory),
        None if process.process.workers().is_empty() => {
            initial.filter(has_sources).unwrap_or_else(|| working_directory(process))
        }
        None => working_directory(process),
    };

    reader.test_arguments = vec!["-c".into(), "-C".into(), directory.display().to_string()];
    reader.test_arguments.extend(values("-L").flat_map(|name| ["-L".into(), name.clone()]));
    reader.has_master = process.words.iter().any(|it| it.starts_with("-W"));

    let mut lacks_environment = environment.is_empty() && process.mounts.is_none();
    let (mut parser, mut variables) = (Parser::new(&directory, environment), BTreeSet::new());
    for source in sources {
        let given = Path::new(values("-C").next().map_or("", String::as_str)).join(source);
        if cannot_resolve(process, &given) {
            reader.report_relative(&given.to_string_lossy());
            continue;
        }

        let source = resolve(&directory, source);
        let shown = source.display().to_string();
        let files = match reader.view.is_dir(&source) {
            true => reader.expand(&format!("{}/*.cfg", glob::Pattern::escape(&shown))),
            false => vec![source],
        };
        reader.test_arguments.extend(["-f".into(), shown]);

        for file in files {
            let text = reader.read(&file).unwrap_or_default();
            if lacks_environment && (text.contains('$') || text.contains("setenv")) {
                parser.environment = unit_environment::read(pid);
                lacks_environment = false;
            }
            variables.extend(text.lines().flat_map(syntax::variable_names));
            parser.text(&file, &text, reader);
        }
    }
    parser.finish(reader);

    if process.mounts.is_none() {
        reader.files.environment = unit_environment::files_of(pid, &variables);
    }
    if let Some(path) = values("-p").next_back() {
        reader.pid_file = Some(resolve(&directory, path));
    }
}

/// Reads all branches of conditional blocks. The kernel's sockets show which listeners are in effect.
pub(crate) struct Parser {
    environment: BTreeMap<String, String>,
    paths: Paths,
    sections: Sections,
}

impl Parser {
    pub(crate) fn new(directory: &Path, environment: BTreeMap<String, String>) -> Self {
        Self { environment, paths: Paths::new(directory), sections: Sections::default() }
    }

    pub(crate) fn text(&mut self, file: &Path, text: &str, reader: &mut Reader) {
        for line in text.lines() {
            let mut words = syntax::words(line, &self.environment);

            // In an address, HAProxy expands variables even without quotes.
            if let [keyword, address, ..] = &mut words[..]
                && keyword == "bind"
            {
                *address = syntax::words(&format!("\"{address}\""), &self.environment).concat();
            }
            let words: Vec<&str> = words.iter().map(String::as_str).collect();

            match words[..] {
                ["presetenv", name, _] if self.environment.contains_key(name) => {}
                ["setenv" | "presetenv", name, value] => {
                    self.environment.insert(name.to_owned(), value.to_owned());
                }
                ["master-worker", ..] => reader.has_master = true,
                ["cookie", name, ref options @ ..] if options.contains(&"insert") => {
                    reader.persistence_cookies.insert(name.to_owned());
                }
                ["bind", address, ..] if address.contains('$') => {
                    reader.report(format!("cannot resolve the variable in `bind {address}`"));
                    reader.has_unresolved_address = true;
                }
                _ => {}
            }
            self.paths.line(file, &words, reader);
            self.sections.line(&words, &self.paths.certificates);
        }
    }

    pub(crate) fn finish(self, reader: &mut Reader) {
        reader.pools = self.sections.pools();
        reader.declared = self.sections.listeners(&self.paths.names, &self.paths.mapped_hosts);
    }
}
