//! Guards for what was released: the data of every release opens, and the surface of the last one
//! is still there.
//!
//! Each folder in `fixtures` is named after a released commit, and the script `add` makes one. It
//! has a data directory and a backup that the commit's binary wrote, and in `state.json` what they
//! hold. [`data`] opens them.
//!
//! `fixtures/surface.txt` lists the subcommands, flags, variables, exit codes, frames, routes, JSON
//! fields and metrics of the last release. [`surface`] guards them, and lists each difference.
//!
//! Never edit a fixture to make a guard pass.

mod data;
mod frames;
mod http_api;
mod jobs;
mod migration;
mod surface;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use crate::harness::SETTLE;
use crate::harness::process::{clean, output};

const ADMIN_TOKEN: &str = "operator";

fn fixtures() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/it/released/fixtures")
}

/// Returns the folders of all releases.
fn releases() -> Vec<PathBuf> {
    let folders = fs::read_dir(fixtures()).expect("the fixtures are there");
    let paths = folders.flatten().map(|entry| entry.path());
    let releases: Vec<_> = paths.filter(|path| path.is_dir()).collect();
    assert!(releases.len() >= 2, "{releases:?}");
    releases
}

/// Runs a build of the program in `dir`, with the admin token.
fn run(binary: &Path, dir: &Path, arguments: &[&str], variables: &[(&str, &str)]) -> Output {
    let mut command = clean(Command::new(binary));
    command
        .args(arguments)
        .current_dir(dir)
        .env("TICKETING_ADMIN_TOKEN", ADMIN_TOKEN)
        .envs(variables.iter().copied());
    output(command, 2 * SETTLE)
}

#[test]
#[ignore = "no test: tests/it/released/add runs it to write the fixtures of a release"]
fn record_release() {
    let variable = |name| std::env::var(name).expect("the script sets it");
    let binary = PathBuf::from(variable("RELEASED_BINARY"));
    let folder = fixtures().join(variable("RELEASED_COMMIT"));
    data::record(&binary, &folder);
    surface::record(&binary);
}
