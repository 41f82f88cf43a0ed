//! Draws from the seed what the command line of a run leaves open: the number of nodes, TLS, some
//! settings of the nodes, and which faults happen.
//!
//! A run has only some of all faults: each then happens several times, and some of them together.
//! Faults that are left out can't hide what the others would show, which is why tests with random
//! subsets of features find more than tests with all
//! ([Groce et al., Swarm Testing](https://users.cs.utah.edu/~regehr/papers/swarm12.pdf)). Runs with
//! consecutive seeds share all faults among themselves.
//!
//! What was drawn stands in the command that repeats the run, so that the command still means the
//! same when there are new faults or settings to draw from.

use clap::ValueEnum;

use super::args::{FaultList, RunArgs, SettingList, Tls};
use crate::cluster::{
    DOWNGRADE_MINUTES, DOWNGRADE_MINUTES_MAX, ELECTION_TIMEOUT, SNAPSHOT_ENTRIES,
    SNAPSHOT_ENTRIES_OFTEN,
};
use crate::nemesis::{CROWDED_CONNECTIONS, Fault};
use checker::Error;

/// How many faults a run has at most, unless they are named. In five minutes, each happens about
/// three times.
const FAULTS_PER_RUN_MAX: u64 = 12;

const MAX_CONNECTIONS: &str = "MAX_CONNECTIONS";

/// The settings that are drawn, with their values. One that stands there twice is drawn more often.
const SETTINGS: &[(&str, &[&str])] = &[
    (ELECTION_TIMEOUT, &["500", "1000", "2000"]),
    (SNAPSHOT_ENTRIES, &["1000", "16384"]),
    ("MAX_WAITERS", &["2", "2048", "2048"]),
    (MAX_CONNECTIONS, &["144", "1024"]),
];

/// Returns the arguments with everything decided. What was given stays as it is, and does not
/// change what is drawn for the rest.
pub(super) fn complete(
    args: &RunArgs,
    is_possible: impl Fn(Fault) -> bool,
) -> Result<RunArgs, Error> {
    let seed = args.seed.unwrap_or_default();
    let mut random = fastrand::Rng::with_seed(seed);
    let nodes = if random.bool() { 5 } else { 3 };
    let tls = if random.bool() { Tls::On } else { Tls::Off };
    let mut settings = SettingList::default();
    for (name, values) in SETTINGS {
        let value = values[random.usize(..values.len())];
        settings.0.insert((*name).to_owned(), value.to_owned());
    }
    let is_possible = |fault| {
        is_possible(fault) && (args.nodes != Some(1) || Fault::OF_ONE_NODE.contains(&fault))
    };
    let faults = match &args.faults {
        Some(faults) => faults.clone(),
        None => faults(seed, is_possible),
    };
    let impossible = faults
        .0
        .iter()
        .copied()
        .filter(|fault| !is_possible(*fault));
    let impossible = FaultList(impossible.collect());
    if !impossible.0.is_empty() {
        return Err(Error::of(
            "--faults",
            format!("not possible here: {impossible}"),
        ));
    }
    if faults.0.contains(&Fault::Snapshots) {
        let often = SNAPSHOT_ENTRIES_OFTEN.to_string();
        settings.0.insert(SNAPSHOT_ENTRIES.to_owned(), often);
    }
    if faults.0.contains(&Fault::Crowd) {
        let fewer_than_a_crowd = CROWDED_CONNECTIONS.to_string();
        settings
            .0
            .insert(MAX_CONNECTIONS.to_owned(), fewer_than_a_crowd);
    }
    if faults.0.contains(&Fault::Update) {
        let longer_than_a_run = DOWNGRADE_MINUTES_MAX.to_string();
        settings
            .0
            .insert(DOWNGRADE_MINUTES.to_owned(), longer_than_a_run);
    }
    settings
        .0
        .extend(args.settings.iter().flat_map(|given| given.0.clone()));
    Ok(RunArgs {
        seed: Some(seed),
        nodes: args.nodes.or(Some(nodes)),
        tls: args.tls.or(Some(tls)),
        faults: Some(faults),
        settings: Some(settings),
        ..args.clone()
    })
}

/// Chooses the faults of a run among those that are possible.
fn faults(seed: u64, is_possible: impl Fn(Fault) -> bool) -> FaultList {
    let all = Fault::value_variants().iter().copied();
    let (mut faults, impossible): (Vec<Fault>, Vec<Fault>) =
        all.partition(|fault| is_possible(*fault));
    if !impossible.is_empty() {
        println!("not possible here: {}", FaultList(impossible));
    }
    let runs = (faults.len() as u64).div_ceil(FAULTS_PER_RUN_MAX);
    fastrand::Rng::with_seed(seed / runs).shuffle(&mut faults);
    let (own, runs) = ((seed % runs) as usize, runs as usize);
    FaultList(faults.into_iter().skip(own).step_by(runs).collect())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::super::args::parse;
    use super::*;

    fn complete_line(line: &str) -> Result<RunArgs, String> {
        let is_possible = |fault| fault != Fault::ClockJump;
        complete(&parse(line).unwrap(), is_possible).map_err(|error| error.to_string())
    }

    #[test]
    fn a_fault_that_was_asked_for_has_to_be_possible() {
        let faults =
            |names: &str| complete_line(&format!("--faults {names}")).map(|args| args.faults);
        let error = "--faults: not possible here: clock-jump".to_owned();
        assert_eq!(faults("kill,clock-jump"), Err(error));
        assert_eq!(faults("kill"), Ok(Some(FaultList(vec![Fault::Kill]))));
        assert!(faults("kill --nodes 1").is_err() && faults("outage-kill --nodes 1").is_ok());
        assert_eq!(faults("none"), Ok(Some(FaultList(vec![]))));
    }

    #[test]
    fn consecutive_seeds_share_all_faults_that_are_possible() {
        let all = Fault::value_variants().len() - 1;
        let runs = all.div_ceil(FAULTS_PER_RUN_MAX as usize);
        let mut seen = BTreeSet::new();
        for seed in (0..).skip(10 * runs).take(runs) {
            let faults = complete_line(&format!("--seed {seed}"))
                .unwrap()
                .faults
                .unwrap()
                .0;
            assert!(faults.len() <= FAULTS_PER_RUN_MAX as usize);
            seen.extend(faults);
        }
        assert_eq!(seen.len(), all);
    }

    #[test]
    fn what_was_given_stays_and_changes_nothing_else() {
        let drawn = complete_line("--seed 7").unwrap();
        let nodes = if drawn.nodes == Some(3) { 5 } else { 3 };
        let line = format!("--seed 7 --nodes {nodes} --settings MAX_WAITERS=9,ADMIN_BIND=off");
        let given = complete_line(&line).unwrap();
        assert_eq!(given.nodes, Some(nodes));
        assert_eq!((given.tls, &given.faults), (drawn.tls, &drawn.faults));
        let mut settings = drawn.settings.unwrap();
        for (name, value) in [("MAX_WAITERS", "9"), ("ADMIN_BIND", "off")] {
            settings.0.insert(name.into(), value.into());
        }
        assert_eq!(given.settings, Some(settings));
    }

    #[test]
    fn the_command_that_repeats_a_run_leaves_nothing_to_draw() {
        for seed in 0..20 {
            let drawn = complete_line(&format!("--seed {seed}")).unwrap();
            let command = drawn.repeat();
            let (_, line) = command.split_once(" -- run ").expect("it is `run`");
            assert_eq!(parse(line).unwrap().repeat(), command);
            assert_eq!(complete_line(line).unwrap().repeat(), command);
        }
    }
}
