//! The subcommands, and the error about a command line that can't be parsed.

use std::ffi::OsString;

use clap::error::ErrorKind;
use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};

use super::cluster::{bootstrap, config, dev, health, init, leader, members, serve, status, top};
use super::data::{directory, recover, snapshot};
use super::error::{CliError, end_report, exit_with};
use super::exit::EXIT_USAGE;
#[cfg(target_os = "linux")]
use super::locks::lock::{launch, supervisor};
use super::locks::{acquire, history, inspect, jobs, list, lock, once, release, renew, watch};
use super::tools::{bench, conformance, reference};
use super::{help, output, signals, slips};
use ticketing_server::VERSION;

/// A clustered lock service: named locks with leases and fencing tokens.
#[derive(Parser)]
#[command(name = "ticketing", version = VERSION, disable_help_subcommand = true)]
struct CommandLine {
    #[command(subcommand)]
    command: Subcommands,
}

#[derive(Subcommand)]
enum Subcommands {
    /// Write the certificates, secrets and settings of a cluster
    Init(init::InitArgs),
    /// Run one node: a single server, or a member of a cluster
    Serve(Box<serve::ServeArgs>),
    /// Form a new cluster from empty nodes, at their first start only
    Bootstrap(bootstrap::BootstrapArgs),
    /// Validate or show a server's settings without starting it
    #[command(subcommand)]
    Config(config::ConfigCommand),
    /// Run a local cluster of server processes on loopback
    Dev(dev::DevArgs),
    /// Run a command while holding a lock
    Lock(lock::LockArgs),
    /// Run a job on only one of the hosts that call it
    Once(once::OnceArgs),
    /// Acquire a lock, print its token, and exit without releasing it
    Acquire(acquire::AcquireArgs),
    /// Extend the lease of a lock from `acquire`
    Renew(renew::RenewArgs),
    /// Release a lock by its token or its holder's name
    Release(release::ReleaseArgs),
    /// Print a lock's holders, and a new line whenever they change
    Watch(watch::WatchArgs),
    /// Benchmark a server or cluster with the reference workload
    Bench(bench::BenchArgs),
    /// Test a client or server in any language for protocol conformance
    Conformance(conformance::ConformanceArgs),
    /// Show the status of each node
    Status(status::StatusArgs),
    /// Watch jobs, locks, members, rates and latencies
    Top(top::TopArgs),
    /// Show which jobs have run, are overdue or have failed, and why
    Jobs(jobs::JobsArgs),
    /// List the held locks
    Locks(list::LocksArgs),
    /// Show one lock's token, remaining lease and waiters
    Inspect(inspect::InspectArgs),
    /// Show a job's runs or a lock's holders, or rank keys by wait
    History(history::HistoryArgs),
    /// List, admit, add or remove cluster members
    Members(members::MembersArgs),
    /// Manage cluster leadership
    #[command(subcommand)]
    Leader(leader::LeaderCommand),
    /// Save, inspect or restore a backup of the cluster
    #[command(subcommand)]
    Snapshot(snapshot::SnapshotCommand),
    /// Inspect a stopped node's data, or lift a verdict against it
    #[command(subcommand)]
    Data(directory::DataCommand),
    /// Create a new cluster from one stopped node after a lost quorum
    Recover(recover::RecoverArgs),
    /// Probe a node's readiness or liveness: exit code 0 or 1
    Health(health::HealthArgs),
    /// Print shell completions
    Completions(reference::CompletionsArgs),
    /// Print the man page, or write all man pages to a directory
    Man(reference::ManArgs),
}

/// Subcommands that only this program itself uses, so they are in no help and no man page.
#[cfg(target_os = "linux")]
#[derive(Parser)]
enum Internal {
    /// Supervises the command of a `lock`
    #[command(name = supervisor::NAME)]
    Supervisor(supervisor::SupervisorArgs),
    /// Becomes the command of a `lock`
    #[command(name = launch::NAME)]
    Launch(launch::LaunchArgs),
}

/// Parses the command line and runs one subcommand; returns the exit code. After Ctrl-C on a
/// terminal, the process may die of INT instead.
pub fn run() -> u8 {
    support::tls::install_crypto_provider();
    let Err(error) = parse_and_dispatch() else {
        return 0;
    };
    let is_ctrl_c = error.is_ctrl_c();
    let code = error.report();
    if is_ctrl_c {
        signals::die_of_interrupt();
    }
    code
}

fn parse_and_dispatch() -> Result<(), CliError> {
    #[cfg(target_os = "linux")]
    if let Some(name) = std::env::args_os().nth(1)
        && (name == supervisor::NAME || name == launch::NAME)
    {
        return match Internal::try_parse() {
            Ok(Internal::Supervisor(args)) => supervisor::run(&args),
            Ok(Internal::Launch(args)) => launch::run(&args),
            Err(error) => refuse(&error),
        };
    }
    let mut program = definition();
    let words: Vec<OsString> = std::env::args_os().collect();
    // Arranging the help takes longer than a TLS handshake, so it is done only if it may be shown.
    let parsed = (program.try_get_matches_from_mut(&words))
        .or_else(|_| help::arranged(definition()).try_get_matches());
    match parsed.and_then(|matches| Ok((CommandLine::from_arg_matches(&matches)?, matches))) {
        Ok((line, matches)) => match slips::refusal(&program, &words, &matches) {
            Some(refusal) => Err(CliError::usage(refusal)),
            None => dispatch(line.command),
        },
        Err(error) => match slips::misplaced_help(&words) {
            Some(refusal) if error.kind() == ErrorKind::DisplayHelp => {
                Err(CliError::usage(refusal))
            }
            _ => match slips::key_with_dash(&words, &error) {
                Some(advice) => {
                    let line = in_one_line(&error.to_string());
                    Err(CliError::usage(format!("{line}: {advice}")))
                }
                None => refuse(&error),
            },
        },
    }
}

fn dispatch(command: Subcommands) -> Result<(), CliError> {
    match command {
        Subcommands::Init(args) => init::run(&args),
        Subcommands::Serve(args) => serve::run(&args),
        Subcommands::Bootstrap(args) => bootstrap::run(&args),
        Subcommands::Config(command) => end_report(config::run(&command)),
        Subcommands::Dev(args) => dev::run(&args),
        // These two print only for `--dry-run` and `--show`. A command writes its own output.
        Subcommands::Lock(args) => end_report(lock::run(&args)),
        Subcommands::Once(args) => end_report(once::run(&args)),
        Subcommands::Acquire(args) => acquire::run(&args),
        Subcommands::Release(args) => release::run(&args),
        Subcommands::Renew(args) => renew::run(&args),
        Subcommands::Watch(args) => watch::run(&args),
        Subcommands::Bench(args) => end_report(bench::run(&args)),
        Subcommands::Conformance(args) => end_report(conformance::run(&args)),
        Subcommands::Status(args) => end_report(status::run(&args)),
        Subcommands::Top(args) => end_report(top::run(&args)),
        Subcommands::Jobs(args) => jobs::run(&args),
        Subcommands::Locks(args) => end_report(list::run(&args)),
        Subcommands::Inspect(args) => end_report(inspect::run(&args)),
        Subcommands::History(args) => end_report(history::run(&args)),
        Subcommands::Members(args) => members::run(&args),
        Subcommands::Leader(command) => leader::run(&command),
        Subcommands::Snapshot(command) => snapshot::run(&command),
        Subcommands::Data(command) => directory::run(&command),
        Subcommands::Recover(args) => recover::run(&args),
        // Not a report: a probe that failed for a full disk would get a healthy node restarted.
        Subcommands::Health(args) => health::run(&args),
        Subcommands::Completions(args) => reference::completions(&args, definition()),
        Subcommands::Man(args) => reference::man(&args, definition()),
    }
}

/// Returns the definition that the help, completions and man pages are made from.
pub(super) fn definition() -> clap::Command {
    CommandLine::command()
}

/// Prints the help or the version, or returns the parser's error as one line.
fn refuse(error: &clap::Error) -> Result<(), CliError> {
    match error.kind() {
        ErrorKind::DisplayHelp
        | ErrorKind::DisplayVersion
        | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
            let printed = error.print();
            if error.use_stderr() {
                return exit_with(EXIT_USAGE);
            }
            output::note_write(printed);
            end_report(Ok(()))
        }
        _ => Err(CliError::usage(in_one_line(&error.to_string()))),
    }
}

/// Returns the first paragraph as one line, as clap puts missing arguments on lines of their own,
/// and behind it the name that may have been meant.
fn in_one_line(text: &str) -> String {
    let paragraph = text.lines().take_while(|line| !line.trim().is_empty());
    let words: Vec<_> = paragraph.map(str::trim).collect();
    let line = words.join(" ");
    let line = line.trim_start_matches("error: ");
    let mut tips = text
        .lines()
        .filter_map(|line| line.trim().strip_prefix("tip: "));
    let tip = tips.find(|tip| tip.contains("similar"));
    match tip {
        Some(tip) => format!("{line}: {tip}"),
        None => line.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use ticketing_server::config::{SETTINGS, check_variables, is_own_variable};
    use ticketing_server::input::duration::Unit;

    /// Returns every subcommand that can be run, at any depth.
    fn runnable_commands() -> Vec<clap::Command> {
        let mut program = definition();
        program.build();
        let (mut left, mut found) = (vec![program], Vec::new());
        while let Some(command) = left.pop() {
            left.extend(command.get_subcommands().cloned());
            if !command.is_subcommand_required_set() {
                found.push(command);
            }
        }
        found
    }

    fn accepts(argument: &clap::Arg, value: &str) -> bool {
        let alone = clap::Arg::new("value").value_parser(argument.get_value_parser().clone());
        let command = clap::Command::new("test").arg(alone);
        command.try_get_matches_from(["test", value]).is_ok()
    }

    #[test]
    fn every_command_with_a_result_takes_both_flags_for_json() {
        let without_result = ["serve", "dev", "init", "lock", "completions", "man"];
        for command in runnable_commands() {
            if without_result.contains(&command.get_name()) {
                continue;
            }
            let flag = |name| {
                command
                    .get_arguments()
                    .find(|it| it.get_long() == Some(name))
            };
            let (Some(output), Some(_)) = (flag("output"), flag("json")) else {
                panic!("`{command}` must flatten `FormatArgs`");
            };
            for format in ["json", "text"] {
                assert!(accepts(output, format), "{command} --output {format}");
            }
        }
    }

    #[test]
    fn every_flag_for_a_time_takes_units_and_bare_numbers() {
        let time_words = [
            "ms", "seconds", "minutes", "hours", "days", "timeout", "after", "since", "wait",
            "lease", "hold", "interval",
        ];
        let mut checked = 0;
        for command in runnable_commands() {
            for argument in command.get_arguments() {
                let flag = argument.get_long().unwrap_or_default();
                let names = argument.get_value_names().unwrap_or_default();
                if names
                    .iter()
                    .all(|name| Unit::of_placeholder(name).is_none())
                {
                    let is_time = flag.split('-').any(|word| time_words.contains(&word));
                    let takes_number =
                        argument.get_action().takes_values() && accepts(argument, "2");
                    assert!(
                        !(is_time && takes_number),
                        "{command} --{flag} is no DURATION"
                    );
                } else if SETTINGS.iter().all(|setting| setting.flag != flag) {
                    // Settings are parsed later, together with their variables.
                    for (value, is_valid) in
                        [("2", true), ("2s", true), ("2000ms", true), ("2x", false)]
                    {
                        assert_eq!(
                            accepts(argument, value),
                            is_valid,
                            "{command} --{flag} {value}"
                        );
                    }
                    checked += 1;
                }
            }
        }
        assert!(checked > 20, "only {checked} flags were found");
    }

    fn said(arguments: &[&str]) -> String {
        let line = ["ticketing"].iter().chain(arguments);
        match CommandLine::try_parse_from(line) {
            Ok(_) => panic!("{arguments:?} is understood"),
            Err(error) => in_one_line(&error.to_string()),
        }
    }

    #[test]
    fn the_definition_is_sound() {
        definition().debug_assert();
    }

    #[test]
    fn every_man_page_has_an_example_that_is_understood() {
        let mut program = definition();
        program.build();
        let mut commands = vec![&program];
        while let Some(command) = commands.pop() {
            let examples = reference::man_page::examples(command);
            assert!(
                !examples.is_empty(),
                "reference/examples.txt lacks `{command}`"
            );
            for (_, line) in examples {
                // Every second part is in quotes.
                let parts = line.split('\'').enumerate();
                let words = parts.flat_map(|(index, part)| match index % 2 {
                    0 => Vec::from_iter(part.split_whitespace()),
                    _ => vec![part],
                });
                let words = Vec::from_iter(words.map(OsString::from));
                let matches = definition().try_get_matches_from(&words);
                let matches = matches.unwrap_or_else(|error| panic!("{line}: {error}"));
                assert_eq!(slips::refusal(&program, &words, &matches), None, "{line}");
            }
            commands.extend(command.get_subcommands());
        }
    }

    #[test]
    fn a_refusal_names_what_is_wrong_in_one_line() {
        assert_eq!(
            said(&["lock", "job"]),
            "the following required arguments were not provided: <COMMAND>..."
        );
        assert_eq!(
            said(&["lock", "--kill-after", "soon", "job", "--", "true"]),
            "invalid value 'soon' for '--kill-after <DURATION>': expected seconds, or a duration \
             such as 30s, 2m or 1h"
        );
        assert_eq!(
            said(&["release", "job", "-1"]),
            "unexpected argument '-1' found"
        );
        assert_eq!(
            said(&["relase", "job"]),
            "unrecognized subcommand 'relase': some similar subcommands exist: 'renew', 'release'"
        );
        assert_eq!(
            said(&["serve", "--cluster-peer", "a:1"]),
            "unexpected argument '--cluster-peer' found: a similar argument exists: \
             '--cluster-peers'"
        );
    }

    #[test]
    fn a_server_knows_the_variables_of_all_subcommands() {
        let mut help = String::new();
        for command in definition().get_subcommands_mut() {
            help += &command.render_long_help().to_string();
        }
        let names = help.split(|c: char| !(c.is_ascii_uppercase() || c == '_'));
        let names: BTreeSet<_> = names.filter(|name| is_own_variable(name)).collect();
        assert!(names.contains("TICKETING_ADDRS") && names.contains("TICKETING_ADMIN_ADDRS"));
        let variables = names.iter().map(|name| (name.into(), "x".into()));
        assert_eq!(check_variables(variables), Ok(()));
    }
}
