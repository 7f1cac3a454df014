//! Locates the configuration of nginx, from its command line and the options with which it was built.

mod certificates;
mod cookies;
pub(crate) mod directives;
pub(crate) mod routes;
pub(crate) mod syntax;
mod upstreams;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead as _, BufReader, Read as _};
use std::path::Path;

use vipward_sys::main_process::MainProcess;
use vipward_sys::procfs;

use crate::files::resolve;
use crate::process::{cannot_resolve, working_directory};
use crate::reader::Reader;

/// The start of the string that `nginx -V` prints.
const BUILD_MARKER: &[u8] = b"configure arguments:";
const MAX_PROGRAM_BYTES: u64 = 64 << 20;
/// The prefix and the main file of the usual images.
const IMAGE_LAYOUTS: [(&str, &str); 4] = [
    ("/etc/nginx", "/etc/nginx/nginx.conf"),
    ("/etc/angie", "/etc/angie/angie.conf"),
    ("/usr/local/nginx", "/usr/local/nginx/conf/nginx.conf"),
    ("/usr/local/openresty/nginx", "/usr/local/openresty/nginx/conf/nginx.conf"),
];
const TEMPORARY_DIRECTORIES: [&str; 5] = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];

pub(crate) fn read(process: &MainProcess, program: Option<&Path>, reader: &mut Reader) {
    let given = options(&process.words);
    let build = match process.mounts {
        Some(_) => build_options(&procfs::path(process.process.pid, "exe"))
            .or_else(|| Some(image_layout(reader))),
        None => program.and_then(build_options),
    };
    let Some(build) = build.or_else(|| given.contains_key(&'c').then(BTreeMap::new)) else {
        return reader.report("cannot read the default paths from the program's file");
    };

    let built =
        |key: &str, default: &str| build.get(key).map_or(default, String::as_str).to_owned();
    let setting =
        |option, key, default| given.get(&option).cloned().unwrap_or_else(|| built(key, default));

    let prefix = setting('p', "--prefix", "/usr/local/nginx");
    let main = setting('c', "--conf-path", "conf/nginx.conf");
    if cannot_resolve(process, &Path::new(&prefix).join(&main)) {
        return reader.report_relative(&prefix);
    }

    let prefix = resolve(&working_directory(process), &prefix);
    let main = resolve(&prefix, &main);

    reader.has_master = true;
    reader.test_arguments = vec![
        "-t".into(),
        "-q".into(),
        format!("-p{}/", prefix.display()),
        format!("-c{}", main.display()),
    ];
    for option in ['e', 'g'] {
        reader.test_arguments.extend(given.get(&option).map(|value| format!("-{option}{value}")));
    }

    reader.pid_file = Some(resolve(&prefix, &built("--pid-path", "logs/nginx.pid")));
    reader.error_log =
        directives::log_file(&prefix, &setting('e', "--error-log-path", "logs/error.log"));
    let access_log = resolve(&prefix, &built("--http-log-path", "logs/access.log"));
    for log in reader.error_log.iter().chain([&access_log]) {
        reader.files.add_written(log);
    }

    for name in TEMPORARY_DIRECTORIES {
        let path =
            built(&format!("--http-{}-temp-path", name.replace('_', "-")), &format!("{name}_temp"));
        reader.files.written_directories.insert(resolve(&prefix, &path));
    }

    directives::read(&prefix, &main, given.get(&'g').map_or("", String::as_str), reader);
}

/// The values of the command line's options. The process title has lost the quotes, so a value extends to the next option.
pub(crate) fn options(words: &[String]) -> BTreeMap<char, String> {
    let line = words.join(" ");
    let options = line.split(" -").skip(1).filter_map(|option| {
        let mut characters = option.trim_start_matches('q').chars();
        Some((characters.next()?, characters.as_str().trim().to_owned()))
    });
    options.collect()
}

/// The options that `nginx -V` would print.
fn build_options(program: &Path) -> Option<BTreeMap<String, String>> {
    let mut file = BufReader::new(File::open(program).ok()?.take(MAX_PROGRAM_BYTES));
    let mut string = Vec::new();
    while !string.starts_with(BUILD_MARKER) {
        string.clear();
        file.read_until(0, &mut string).ok().filter(|length| *length > 0)?;
    }

    let words = shlex::split(String::from_utf8_lossy(&string).trim_end_matches('\0'))?;
    let pairs = words.iter().filter_map(|word| word.split_once('='));
    Some(pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect())
}

/// Replaces the build options of a container's program, which only root may read, with the layout that is mounted.
fn image_layout(reader: &Reader) -> BTreeMap<String, String> {
    let mounted = IMAGE_LAYOUTS.into_iter().find(|(_, main)| reader.view.exists(main.as_ref()));
    let (prefix, main) = mounted.unwrap_or(IMAGE_LAYOUTS[0]);
    [("--prefix".into(), prefix.into()), ("--conf-path".into(), main.into())].into()
}
