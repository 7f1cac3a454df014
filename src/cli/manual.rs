//! Generates man pages and shell completions from the clap definitions.

use std::fs;
use std::path::Path;

use anyhow::Context as _;
use clap::CommandFactory as _;
use clap_complete::{Shell, generate_to};

use super::Cli;

/// Writes a page for the program and for each of its commands, and a file for each shell.
pub(super) fn write(directory: &Path) -> anyhow::Result<()> {
    let write = || {
        fs::create_dir_all(directory)?;
        clap_mangen::generate_to(Cli::command(), directory)?;
        for shell in [Shell::Bash, Shell::Fish, Shell::Zsh] {
            generate_to(shell, &mut Cli::command(), "vipward", directory)?;
        }
        std::io::Result::Ok(())
    };
    write().with_context(|| format!("{} cannot be written", directory.display()))
}
