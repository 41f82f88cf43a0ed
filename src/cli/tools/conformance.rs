//! `ticketing conformance`: checks clients and servers of any language. The cases are in
//! [`conformance`], and docs/reference/CONFORMANCE.md is for their users.

use std::ffi::OsString;

use conformance::result::{CaseResult, Verdict, level_of};
use conformance::{client, server};
use serde_json::json;
use wire::Level;

use crate::cli::connect::ConnectArgs;
use crate::cli::error::{CliError, exit_with};
use crate::cli::exit::EXIT_FAILURE;
use crate::cli::format::FormatArgs;
use crate::cli::runtime::block_on;

/// The arguments of `conformance`.
#[derive(clap::Args, Clone, Debug)]
pub struct ConformanceArgs {
    #[command(subcommand)]
    tested: Tested,
}

/// The side of the protocol that is checked.
#[derive(clap::Subcommand, Clone, Debug)]
enum Tested {
    /// Test the client that a command starts
    Client(ClientArgs),
    /// Test a running server or cluster, over plain TCP only
    Server(ServerArgs),
}

#[derive(clap::Args, Clone, Debug)]
struct ClientArgs {
    #[command(flatten)]
    selection: Selection,
    /// Skip the cases that send the adapter this instruction; can be repeated
    #[arg(long, value_name = "INSTRUCTION")]
    without: Vec<String>,
    /// Also check what the official clients share beyond the protocol: its recommendations, and the
    /// defaults of `once`. Needs --level 3
    #[arg(long)]
    defaults: bool,
    /// The command that starts the client, once for each case
    #[arg(last = true, required_unless_present = "list", value_name = "COMMAND")]
    command: Vec<OsString>,
}

#[derive(clap::Args, Clone, Debug)]
struct ServerArgs {
    #[command(flatten)]
    selection: Selection,
    #[command(flatten)]
    connect: ConnectArgs,
}

/// The cases that are run, and the form of their results.
#[derive(clap::Args, Clone, Debug)]
#[command(mut_arg("json", |json| json.help(
    "Print one JSON object for each case: case, result (passed, failed or not_run), why, seen"
)))]
struct Selection {
    /// Run only this case; can be repeated
    #[arg(long = "case", value_name = "NAME")]
    cases: Vec<String>,
    /// Run the cases up to this protocol level, 1 to 4. A case that --case names is always run
    // The default is the level of the released kit, so that what passed it keeps passing.
    #[arg(long, value_name = "LEVEL", default_value_t = 2,
          value_parser = clap::value_parser!(u8).range(1..=4))]
    level: u8,
    #[command(flatten)]
    format: FormatArgs,
    /// Count a case that cannot be run as failed
    #[arg(long)]
    strict: bool,
    /// List the cases, each with what it requires, without running them
    #[arg(long)]
    list: bool,
}

/// Runs the cases and prints their results.
pub fn run(args: &ConformanceArgs) -> Result<(), CliError> {
    match &args.tested {
        Tested::Client(args) => check_client(args),
        Tested::Server(args) => check_server(args),
    }
}

fn check_client(args: &ClientArgs) -> Result<(), CliError> {
    for instruction in &args.without {
        let mut all = client::CASES.iter().chain(client::DEFAULTS.iter());
        if !all.any(|case| case.uses(instruction)) {
            return Err(CliError::usage(format!(
                "--without is {instruction:?}: no case uses it"
            )));
        }
    }
    let is_by_name = !args.selection.cases.is_empty();
    if args.defaults && !is_by_name && args.selection.level < 3 {
        return Err(CliError::usage("--defaults needs --level 3"));
    }
    let defaults = client::DEFAULTS
        .iter()
        .filter(|_| args.defaults || is_by_name);
    let all = client::CASES.iter().chain(defaults);
    let all = all.filter(|case| !args.without.iter().any(|name| case.uses(name)));
    let Some(cases) = args
        .selection
        .pick(all.map(|case| (case, case.name, case.duty)))?
    else {
        return Ok(());
    };
    block_on(async {
        let mut results = Results::new(&args.selection);
        let (level, command) = (args.selection.level(), args.command.clone());
        client::run_cases(cases, level, command, |result| results.print(result)).await?;
        results.end()
    })
}

fn check_server(args: &ServerArgs) -> Result<(), CliError> {
    let all = server::CASES.iter();
    let Some(cases) = args
        .selection
        .pick(all.map(|case| (case, case.name, case.duty)))?
    else {
        return Ok(());
    };
    let (addresses, auth_token) = args.connect.plain()?;
    let server = server::Server {
        addresses,
        auth_token,
    };
    block_on(async {
        let mut results = Results::new(&args.selection);
        server::run_cases(cases, &server, |result| results.print(result)).await?;
        results.end()
    })
}

impl Selection {
    fn level(&self) -> Level {
        match self.level {
            1 => Level::One,
            2 => Level::Two,
            3 => Level::Three,
            _ => Level::Four,
        }
    }

    /// Returns the chosen ones of `all` cases, which stand before their names and duties. Returns
    /// nothing if they were to be listed, which is done then.
    fn pick<C>(
        &self,
        all: impl Iterator<Item = (C, &'static str, &'static str)> + Clone,
    ) -> Result<Option<Vec<C>>, CliError> {
        for name in &self.cases {
            if !all.clone().any(|(_, known, _)| known == name) {
                return Err(CliError::usage(format!("--case is {name:?}: see --list")));
            }
        }
        let is_chosen = |name: &str| match self.cases.is_empty() {
            true => level_of(name) <= self.level(),
            false => self.cases.iter().any(|chosen| chosen == name),
        };
        let chosen = all.filter(|(_, name, _)| is_chosen(name));
        if !self.list {
            return Ok(Some(chosen.map(|(case, _, _)| case).collect()));
        }
        for (_, name, duty) in chosen {
            if self.format.is_json() {
                say!("{}", json!({ "case": name, "duty": duty }));
            } else {
                say!("{name:34} {duty}");
            }
        }
        Ok(None)
    }
}

/// Prints results and counts them.
struct Results {
    as_json: bool,
    is_strict: bool,
    count: usize,
    failed: usize,
}

impl Results {
    fn new(selection: &Selection) -> Self {
        Self {
            as_json: selection.format.is_json(),
            is_strict: selection.strict,
            count: 0,
            failed: 0,
        }
    }

    fn print(&mut self, result: &CaseResult) {
        self.count += 1;
        let verdict = match result.verdict {
            Verdict::NotRun(why) if self.is_strict => Verdict::Failed(format!("not run: {why}")),
            ref verdict => verdict.clone(),
        };
        self.failed += usize::from(matches!(verdict, Verdict::Failed(_)));
        if self.as_json {
            print_json(result, &verdict);
        } else {
            print_text(result, &verdict);
        }
    }

    /// Prints the number of cases, and fails if any case did.
    fn end(&self) -> Result<(), CliError> {
        if !self.as_json {
            say!("{} cases, {} failed", self.count, self.failed);
        }
        exit_with(if self.failed == 0 { 0 } else { EXIT_FAILURE })
    }
}

fn print_text(result: &CaseResult, verdict: &Verdict) {
    let name = result.name;
    match verdict {
        Verdict::Passed => say!("passed   {name}"),
        Verdict::NotRun(why) => say!("not run  {name}: {why}"),
        Verdict::Failed(why) => {
            say!("failed   {name}: {why}");
            say!("    {}", result.duty);
            for line in &result.seen {
                say!("    {line}");
            }
        }
    }
}

fn print_json(result: &CaseResult, verdict: &Verdict) {
    let (verdict, why) = match verdict {
        Verdict::Passed => ("passed", None),
        Verdict::NotRun(why) => ("not_run", Some(*why)),
        Verdict::Failed(why) => ("failed", Some(why.as_str())),
    };
    say!(
        "{}",
        json!({ "case": result.name, "result": verdict, "why": why, "seen": result.seen })
    );
}
