//! `ticketing completions` and `ticketing man`, made from the definitions that parse the command
//! line, so that they can't differ.

pub(super) mod man_page;

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use clap::Command;
use clap_complete::Shell;

use super::environment::path_parser;
use super::exit::EXIT_FAILURE;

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
    /// The folder that gets a page for each subcommand; without it the main page is printed
    #[arg(long, value_name = "DIR", value_parser = path_parser())]
    out: Option<PathBuf>,
}

/// Prints the completions for a shell; returns the exit code.
pub fn completions(args: &CompletionsArgs, mut definition: Command) -> u8 {
    let mut text = Vec::new();
    clap_complete::generate(args.shell, &mut definition, "ticketing", &mut text);
    exit_code(io::stdout().write_all(&text))
}

/// Prints the man page, or writes all of them; returns the exit code.
pub fn man(args: &ManArgs, mut definition: Command) -> u8 {
    definition.build();
    let Some(dir) = &args.out else {
        return exit_code(man_page::write(&definition, &definition, &mut io::stdout()));
    };
    match write_pages(&definition, &definition, dir) {
        Ok(()) => 0,
        Err(error) => {
            complain!("--out is {:?}: {error}", dir.display().to_string());
            EXIT_FAILURE
        }
    }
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

fn exit_code(written: io::Result<()>) -> u8 {
    match written {
        Ok(()) => 0,
        Err(error) => {
            complain!("standard output: {error}");
            EXIT_FAILURE
        }
    }
}
