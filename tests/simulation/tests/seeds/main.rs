//! Some clusters live in virtual time with every run of the tests. The gate adds new seeds.

mod pinned;

use std::process::{Command, Output};

fn simulate(arguments: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_simulation"));
    let output = command.args(arguments).output();
    output.expect("the program was built with this test")
}

/// Returns the output of a brief run, which must be clean.
fn assert_clean(run: &str) -> String {
    assert_clean_with(&format!("--brief {run}"))
}

/// The same, with only these arguments.
fn assert_clean_with(run: &str) -> String {
    let output = simulate(&run.split(' ').collect::<Vec<_>>());
    let said = String::from_utf8_lossy(&output.stdout);
    println!("{said}");
    assert!(output.status.success(), "{run}: {said}");
    said.into_owned()
}

#[test]
fn clusters_survive_the_faults_of_two_seeds() {
    assert_clean("--seed=16");
    assert_clean("--seed=17");
}

#[test]
fn a_seed_repeats_itself_to_the_byte() {
    let run = || simulate(&["--brief", "--seed", "7", "--trace"]).stdout;
    let first = run();
    assert!(first.len() > 10_000, "{}", String::from_utf8_lossy(&first));
    assert!(run() == first, "two runs of one seed differ");
}
