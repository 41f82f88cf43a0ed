//! `ticketing jobs`: the state of each job of `once`, a check for monitors, and retirement.
//!
//! Handles: *a check that passes because it sees nothing.* It fails if the node cannot know the
//! state, if a scheduled job is missing from a full table, or if no job matches, as after a typo or
//! the restart of a single server.

use clap::Args;
use hyper::StatusCode;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use crate::admin::{Jobs, ListedJob};
use crate::cli::admin_client::{AdminArgs, AdminClient, OutputFormat};
use crate::cli::answering_nodes::AnsweringNodes;
use crate::cli::change::ConfirmArgs;
use crate::cli::error::CliError;
use crate::cli::exit::{EXIT_FAILURE, EXIT_NOT_CURRENT};
use crate::cli::runtime::block_on;
use crate::cli::text_table::{Align, TextTable, grouped};

/// The arguments of `jobs`.
#[derive(Args, Debug)]
pub struct JobsArgs {
    /// Only show the jobs whose keys have this prefix
    prefix: Option<String>,
    /// Only show the jobs that need attention. Exit with 1 if there are any, or no jobs at all
    #[arg(long)]
    check: bool,
    /// Remove a job that is no longer used, which ends its alerts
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
        show(list(&client, &node.admin, prefix).await?, prefix, args)
    })
}

async fn list(client: &AdminClient, admin: &str, prefix: &str) -> Result<Jobs, CliError> {
    let prefix = utf8_percent_encode(prefix, NON_ALPHANUMERIC);
    let answer = client
        .download(admin, &format!("/v1/jobs?prefix={prefix}"))
        .await?;
    if answer.status == StatusCode::NOT_FOUND {
        let line = "the state of the jobs is unknown: this node runs an older version";
        return Err(CliError::unavailable(line).context(admin));
    }
    Ok(serde_json::from_str(&answer.success(admin)?.text)?)
}

fn show(mut listed: Jobs, prefix: &str, args: &JobsArgs) -> Result<(), CliError> {
    let count = listed.jobs.len() as u64;
    let none = (count == 0).then(|| match prefix {
        "" => "no job is known".to_owned(),
        _ => format!("no job with the prefix {prefix:?} is known"),
    });
    let full = "the job table is full, and a scheduled job is missing: see `ticketing status`";
    let full = listed.full.then(|| full.to_owned());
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
        _ if !args.check => say!("{}", [&table(&listed)[..], &problems].concat().join("\n")),
        _ if problems.is_empty() => say!("no job needs attention, of {}", grouped(count)),
        // Monitors show the first line.
        _ => say!("{}", [&problems[..], &table(&listed)].concat().join("\n")),
    }
    if args.check && !problems.is_empty() {
        return Err(CliError::silent(EXIT_FAILURE));
    }
    Ok(())
}

fn table(listed: &Jobs) -> Vec<String> {
    if listed.jobs.is_empty() {
        return Vec::new();
    }
    let columns = ListedJob::COLUMNS.map(str::to_uppercase);
    let mut table = TextTable::new(columns.iter().map(|name| (name.as_str(), Align::Left)));
    for job in &listed.jobs {
        table.row(job.cells(listed.now_unix_ms).into());
    }
    table.lines()
}

async fn retire(client: &AdminClient, args: &JobsArgs, key: &str) -> Result<(), CliError> {
    let leader = AnsweringNodes::leader(client).await?.admin;
    let mut listed = list(client, &leader, key).await?;
    listed.jobs.retain(|job| job.key == key);
    if listed.jobs.is_empty() {
        return Err(CliError::new(
            EXIT_NOT_CURRENT,
            format!("there is no job {key:?}"),
        ));
    }
    let plan = format!(
        "{}\nThis forgets the job's state and last success, and ends its alerts. The records of \
         its runs stay, and its next call brings it back",
        table(&listed).join("\n")
    );
    let change = async {
        let encoded = utf8_percent_encode(key, NON_ALPHANUMERIC);
        let path = format!("/v1/jobs/retire?key={encoded}");
        client.change(&leader, &path).await?.success(&leader)?;
        Ok(format!("{key:?} is retired"))
    };
    args.confirm
        .carry_out(args.admin.output(), &plan, change)
        .await
}
