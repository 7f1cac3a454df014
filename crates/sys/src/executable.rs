//! Checks whether a program could be started, without running it.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::Read as _;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{Access, access};

use crate::redaction::program_name;

/// The search path to use if the daemon's environment has no `PATH`.
const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// How much of a script the kernel reads to find its interpreter.
const MAX_SHEBANG_BYTES: u64 = 256;

/// The `PATH` of child processes.
pub(crate) fn search_path() -> OsString {
    std::env::var_os("PATH").unwrap_or_else(|| OsString::from(DEFAULT_PATH))
}

/// Checks that this user can execute `program` and, if it is a script, its interpreter. Blocks on disk I/O.
///
/// # Errors
///
/// A public message that names the file and the problem.
pub fn check(program: &str) -> Result<(), String> {
    check_program(program).map_err(|problem| match program_name(program) {
        name if name == program => problem,
        name => format!(
            "the program that begins with {name:?} cannot be run; its name must not include arguments or variables"
        ),
    })
}

fn check_program(program: &str) -> Result<(), String> {
    let path = if program.contains('/') {
        PathBuf::from(program)
    } else {
        std::env::split_paths(&search_path())
            .map(|directory| directory.join(program))
            .find(|path| check_file(path).is_ok())
            .ok_or_else(|| {
                format!("{program:?} is not in PATH; install it, or give its full path")
            })?
    };
    check_file(&path)?;
    let Some(interpreter) = interpreter(&path) else { return Ok(()) };
    check_file(&interpreter).map_err(|problem| format!("the interpreter of {path:?}: {problem}"))
}

fn check_file(path: &Path) -> Result<(), String> {
    let metadata = path.metadata().map_err(|error| format!("cannot access {path:?}: {error}"))?;
    if metadata.is_file() && access(path, Access::EXEC_OK).is_ok() {
        return Ok(());
    }
    Err(format!("{path:?} is not an executable file; check its mode and owner"))
}

/// The program after `#!`. A carriage return is part of its name, as it is for the kernel.
fn interpreter(script: &Path) -> Option<PathBuf> {
    let mut start = Vec::new();
    File::open(script).ok()?.take(MAX_SHEBANG_BYTES).read_to_end(&mut start).ok()?;
    let line = start.strip_prefix(b"#!")?.split(|byte| *byte == b'\n').next()?;
    let name = line.split(|byte| b" \t".contains(byte)).find(|word| !word.is_empty())?;
    Some(PathBuf::from(OsStr::from_bytes(name)))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn only_an_executable_file_with_an_existing_interpreter_passes() {
        let directory = tempfile::tempdir().unwrap();
        let script = |text: &str, mode: u32| {
            let path = directory.path().join("script");
            std::fs::write(&path, text).unwrap();
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).unwrap();
            check(path.to_str().unwrap())
        };
        assert_eq!(script("#! /bin/sh -e\ntrue\n", 0o755), Ok(()));
        assert!(script("#!/bin/sh\n", 0o644).unwrap_err().contains("not an executable file"));
        assert!(script("#!/bin/sh\r\n", 0o755).unwrap_err().contains("interpreter"));
        assert_eq!(check("sh"), Ok(()));
        for program in ["vipward-no-such-program", "/vipward/no-such-program", "/"] {
            assert!(check(program).is_err(), "{program}");
        }
        assert!(!check("/usr/bin/curl -u a:s3cr3t").unwrap_err().contains("s3cr3t"));
    }
}
