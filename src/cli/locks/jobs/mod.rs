//! `ticketing jobs`: the state of each job of `once`, a check for monitors, and retirement.
//!
//! Handles: *a check that passes because it sees nothing.* It fails if the node cannot know the
//! state, if a scheduled or failed job is missing from a full table, or if no job matches, as after
//! a typo or the restart of a single server. Nor may `backup-test` stand in for `backup`.

mod table;

use clap::Args;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use ticketing_server::admin::Jobs;

use crate::cli::admin_client::{AdminArgs, AdminClient, OutputFormat};
use crate::cli::answering_nodes::AnsweringNodes;
use crate::cli::change::ConfirmArgs;
use crate::cli::error::{CliError, end_report};
use crate::cli::exit::{EXIT_FAILURE, EXIT_NOT_CURRENT};
use crate::cli::output::terminal_width;
use crate::cli::runtime::block_on;
use crate::cli::text_table::grouped;

/// The maximum number of jobs that the plan for a prefix lists.
const PLANNED_ROWS_MAX: usize = 10;

/// The arguments of `jobs`.
#[derive(Args, Debug)]
pub struct JobsArgs {
    /// Only show the jobs whose keys have this prefix
    prefix: Option<String>,
    /// Only show the jobs that need attention. Exit with 1 if there are any, or no jobs at all.
    /// PREFIX must then be a job's whole key, unless it ends in punctuation such as /
    #[arg(long)]
    check: bool,
    /// Remove a job that is no longer used, which ends its alerts. 'PREFIX*' removes all with that
    /// prefix
    #[arg(long, value_name = "KEY", conflicts_with_all = ["prefix", "check"])]
    retire: Option<String>,
    #[command(flatten)]
    confirm: ConfirmArgs,
    #[command(flatten)]
    admin: AdminArgs,
}

/// Lists, checks or retires. The exit code is 69 if the state of the jobs is unknown.
pub fn run(args: &JobsArgs) -> Result<(), CliError> {
    let client = args.admin.client()?;
    block_on(async {
        if let Some(key) = &args.retire {
            return retire(&client, args, key).await;
        }
        let prefix = args.prefix.as_deref().unwrap_or_default();
        let node = AnsweringNodes::up_to_date(&client).await?;
        let listed = list(&client, &node.admin, prefix).await?;
        end_report(show(listed, prefix, args))
    })
}

async fn list(client: &AdminClient, admin: &str, prefix: &str) -> Result<Jobs, CliError> {
    let prefix = utf8_percent_encode(prefix, NON_ALPHANUMERIC);
    let answer = client
        .download(admin, &format!("/v1/jobs?prefix={prefix}"))
        .await?;
    Ok(serde_json::from_str(&answer.success(admin)?.text)?)
}

fn show(mut listed: Jobs, prefix: &str, args: &JobsArgs) -> Result<(), CliError> {
    let count = listed.jobs.len() as u64;
    let is_key = args.check && prefix.ends_with(|it: char| !it.is_ascii_punctuation());
    let none = match prefix {
        "" if count == 0 => Some("no job is known".to_owned()),
        _ if count == 0 => Some(format!("no job with the prefix {prefix:?} is known")),
        _ if is_key && listed.jobs.iter().all(|job| job.key != prefix) => Some(format!(
            "no job {prefix:?} is known, only others with that prefix. To check a group of jobs, \
             end its prefix in punctuation such as /"
        )),
        _ => None,
    };
    let full = listed.full.then(|| {
        let latest = listed.without_room.as_ref();
        let latest = latest.map_or(String::new(), |key| format!(" (the latest is {key:?})"));
        format!(
            "the job table is full: a scheduled or failed job found no room{latest}. This is \
             reported until you retire that job or another; see `ticketing status`"
        )
    });
    let cut = listed
        .more
        .then(|| "the relayed list is incomplete".to_owned());
    let problems = Vec::from_iter([listed.warning(), none, full, cut].into_iter().flatten());
    listed
        .jobs
        .retain(|job| !args.check || job.needs_attention());
    match args.admin.output() {
        OutputFormat::Json => {
            say!("{}", serde_json::to_string_pretty(&listed)?);
            if args.check && !problems.is_empty() {
                complain!("{}", problems.join("; "));
            }
        }
        _ if args.check && problems.is_empty() => {
            say!("no job needs attention, of {}", grouped(count));
        }
        _ => {
            listed.sort_problems_first();
            let table = table::lines(&listed, width(args));
            // Monitors show the first line.
            say!("{}", [&problems[..], &table].concat().join("\n"));
        }
    }
    if args.check && !problems.is_empty() {
        return Err(CliError::silent(EXIT_FAILURE));
    }
    Ok(())
}

/// Retires the job with this key. If there is none, a final `*` makes the rest a prefix.
async fn retire(client: &AdminClient, args: &JobsArgs, named: &str) -> Result<(), CliError> {
    let leader = AnsweringNodes::leader(client).await?.admin;
    // A list from the leader through a follower may be cut.
    let node = AnsweringNodes::up_to_date(client).await?.admin;
    let stem = named.strip_suffix('*');
    let mut listed = list(client, &node, stem.unwrap_or(named)).await?;
    let keys = listed.jobs.iter().map(|job| &job.key);
    let is_a_key = keys.chain(&listed.without_room).any(|key| key == named);
    let prefix = stem.filter(|_| !is_a_key);
    listed.retain_keys(|key| prefix.map_or(key == named, |prefix| key.starts_with(prefix)));
    listed.sort_problems_first();
    let (parameter, value, subject) = match prefix {
        Some(prefix) => ("prefix", prefix, format!("with the prefix {prefix:?}")),
        None => ("key", named, format!("{named:?}")),
    };
    let plan = match (&listed.jobs[..], &listed.without_room, prefix) {
        ([], None, _) => {
            let line = format!("there is no job {subject}");
            return Err(CliError::new(EXIT_NOT_CURRENT, line));
        }
        ([], Some(key), _) => format!(
            "{key:?} found no room in the job table. This ends the notice about it and about any \
             job before it, but makes no room"
        ),
        (.., None) => format!(
            "{}\nThis forgets the job's state and last success, and ends its alerts. The records \
             of its runs stay, and its next call brings it back",
            table::lines(&listed, width(args)).join("\n")
        ),
        (.., Some(_)) => plan_for_prefix(listed, &subject, width(args)),
    };
    let change = async {
        let value = utf8_percent_encode(value, NON_ALPHANUMERIC);
        let path = format!("/v1/jobs/retire?{parameter}={value}");
        client.change(&leader, &path).await?.success(&leader)?;
        Ok(match prefix {
            Some(_) => format!("the jobs {subject} are retired"),
            None => format!("{subject} is retired"),
        })
    };
    args.confirm
        .carry_out(args.admin.output(), &plan, change)
        .await
}

fn plan_for_prefix(mut listed: Jobs, subject: &str, width: Option<usize>) -> String {
    let count = listed.jobs.len();
    let warning = listed.warning();
    listed.jobs.truncate(PLANNED_ROWS_MAX);
    let mut lines = table::lines(&listed, width);
    if count > PLANNED_ROWS_MAX {
        let others = grouped((count - PLANNED_ROWS_MAX) as u64);
        lines.push(format!("and {others} more"));
    }
    let over = if listed.more { "over " } else { "" };
    lines.extend([
        format!("jobs {subject}: {over}{}", grouped(count as u64)),
        warning.unwrap_or("none of them needs attention".to_owned()),
        "This forgets their states and last successes, and ends their alerts. The records of their \
         runs stay, and a job's next call brings it back"
            .to_owned(),
    ]);
    lines.join("\n")
}

/// Returns the width to which a table must fit. A pipe gets every column.
fn width(args: &JobsArgs) -> Option<usize> {
    terminal_width().filter(|_| args.admin.output() == OutputFormat::Table)
}
