//! `ticketing completions` and `ticketing man`, made from the definitions that parse the command
//! line, so that they can't differ.

pub(in crate::cli) mod man_page;

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use clap::Command;
use clap_complete::Shell;

use crate::cli::environment::path_parser;
use crate::cli::error::CliError;

/// The arguments of `completions`.
#[derive(clap::Args, Clone, Debug)]
pub struct CompletionsArgs {
    /// The shell
    #[arg(ignore_case = true)]
    shell: Shell,
}

/// The arguments of `man`.
#[derive(clap::Args, Clone, Debug)]
pub struct ManArgs {
    /// Write a page for each subcommand to this directory, instead of printing the main page
    #[arg(long, value_name = "DIR", value_parser = path_parser())]
    out: Option<PathBuf>,
}

/// Prints the completions for a shell.
pub fn completions(args: &CompletionsArgs, mut definition: Command) -> Result<(), CliError> {
    let mut text = Vec::new();
    clap_complete::generate(args.shell, &mut definition, "ticketing", &mut text);
    printed(io::stdout().write_all(&text))
}

/// Prints the man page, or writes all of them.
pub fn man(args: &ManArgs, mut definition: Command) -> Result<(), CliError> {
    definition.build();
    let Some(dir) = &args.out else {
        return printed(man_page::write(&definition, &definition, &mut io::stdout()));
    };
    write_pages(&definition, &definition, dir).map_err(|error| {
        let dir = dir.display().to_string();
        CliError::failure(format!("--out is {dir:?}: {error}"))
    })
}

/// Writes the pages of a command and of all commands below it.
fn write_pages(program: &Command, command: &Command, dir: &Path) -> io::Result<()> {
    let mut page = Vec::new();
    man_page::write(program, command, &mut page)?;
    fs::write(dir.join(format!("{}.1", man_page::name(command))), page)?;
    command
        .get_subcommands()
        .try_for_each(|below| write_pages(program, below, dir))
}

fn printed(written: io::Result<()>) -> Result<(), CliError> {
    written.map_err(|error| CliError::failure(error).context("standard output"))
}
