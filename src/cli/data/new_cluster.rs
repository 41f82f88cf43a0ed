//! The part that `recover` and `snapshot restore` share: one stopped node becomes a new cluster
//! whose tokens are above those of the old one. [`raft::recovery`] has the argument.

use std::time::SystemTime;

use clap::builder::TypedValueParser as _;
use clap::{Args, value_parser};
use engine::lock_table::{LockTable, TOKEN_FLOOR_MAX, TokenFloor};
use ticketing_server::input::duration::{Unit, counter};
use ticketing_server::start::peer;
use wire::LEASE_SECONDS_MAX;

use super::node_settings::NodeSettings;
use super::stopped_node::StoppedNode;
use super::token_floor::{Choice, choose};
use crate::cli::change::ConfirmArgs;
use crate::cli::error::CliError;
use crate::cli::format::FormatArgs;
use crate::cli::server_settings::ServerSettings;

/// The arguments that describe the new cluster.
#[derive(Args, Debug)]
pub(super) struct NewClusterArgs {
    /// Advance the token counter by this much, and not to the time in microseconds; must exceed the
    /// number of tokens that may have been granted after this data was written
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..=TOKEN_FLOOR_MAX))]
    tokens_ahead: Option<u64>,
    /// Additional lower bound: every new token is greater than this
    #[arg(long, value_name = "TOKEN", value_parser = value_parser!(u64).range(1..=TOKEN_FLOOR_MAX))]
    tokens_from: Option<u64>,
    /// How long the new cluster waits before granting locks; must cover the longest remaining lease
    /// in the old one
    #[arg(long, value_name = "DURATION", default_value_t = LEASE_SECONDS_MAX,
          num_args = 0..=1, default_missing_value = "250",
          value_parser = counter(Unit::Seconds, 0..=LEASE_SECONDS_MAX.into())
              .try_map(u8::try_from))]
    quarantine: u8,
    #[command(flatten)]
    confirm: ConfirmArgs,
    #[command(flatten)]
    format: FormatArgs,
    #[command(
        flatten,
        next_help_heading = "Settings of the node, by default those of its systemd unit"
    )]
    settings: ServerSettings,
}

impl NewClusterArgs {
    /// Returns the settings of the node.
    pub(super) fn settings(&self) -> Result<NodeSettings, CliError> {
        NodeSettings::find(&self.settings)
    }

    /// Shows the plan for a cluster that goes on from `table`, and carries it out if that was
    /// confirmed. `node` is `None` if there is no data directory yet.
    pub(super) async fn begin(
        &self,
        settings: &NodeSettings,
        node: Option<StoppedNode>,
        known: Option<(LockTable, u8)>,
    ) -> Result<(), CliError> {
        let (table, format_version) = known.unzip();
        let known = table.as_ref().map(LockTable::tokens_granted);
        let now = SystemTime::now();
        let Some(Choice { token, basis }) = choose(known, self.tokens_ahead, self.tokens_from, now)
        else {
            return Err(CliError::usage(format!(
                "{} has no data: pass --tokens-from with a value above every token granted so far",
                settings.data_dir.display()
            )));
        };
        let floor = TokenFloor {
            token,
            quarantine_seconds: self.quarantine,
        };
        let mut plan = plan(settings, known, floor, basis) + &sticky_risks(table.as_ref());
        plan += &job_risks(table.as_ref());
        for verdict in node.iter().flat_map(|node| &node.verdicts) {
            plan += &format!("\n- {} The new cluster drops this verdict.", verdict.risk());
        }
        let change = async {
            let StoppedNode {
                storage, mut state, ..
            } = match node {
                Some(node) => node,
                None => StoppedNode::open(&settings.data_dir).await?,
            };
            state.table = table.unwrap_or_default();
            state.format_version = state.format_version.max(format_version.unwrap_or_default());
            state.table.raise(floor);
            let id = state.begin_cluster(&storage, peer(&settings.own)).await;
            let id = id.map_err(CliError::failure)?;
            Ok(format!(
                "cluster {id:032x} is ready. Start this node, then the others with empty data \
                 directories, and give each its vote with `ticketing members add`"
            ))
        };
        self.confirm
            .carry_out(self.format.get(), &plan, change)
            .await
    }
}

fn plan(settings: &NodeSettings, known: Option<u64>, floor: TokenFloor, basis: &str) -> String {
    let (own, dir) = (&settings.own.client, settings.data_dir.display());
    let known = known.map_or("none".to_owned(), |token| token.to_string());
    let (token, seconds) = (floor.token, floor.quarantine_seconds);
    format!(
        "{own} ({dir}) becomes the only member of a new cluster. This can't be undone.\n\
         Run this on one node only: the others join it with empty data directories.\n\
         New tokens are greater than {token} (newest known token: {known}).\n\
         {basis}\n\
         The new cluster grants nothing for {seconds} s after its start.\n\
         Risks:\n\
         - If a majority of the old cluster is still running, or is started later, both clusters \
         grant the same locks.\n\
         - If the old cluster granted a token above {token}, tokens are granted twice.\n\
         - If an old holder has more than {seconds} s of lease left, a lock can get two holders."
    )
}

/// Returns the risks for sticky locks and records, whose leases outlast any quarantine. Data
/// without any gets the warning too: the old cluster may have made its first one later.
fn sticky_risks(table: Option<&LockTable>) -> String {
    let listing = table.map(|table| table.list("", usize::MAX, table.summary().now));
    let grants = listing.iter().flat_map(|listing| &listing.locks);
    let sticky = grants.filter_map(|listed| listed.lock.sticky());
    let (records, locks): (Vec<_>, Vec<_>) = sticky.partition(|sticky| sticky.is_record());
    let lost = "\n- Sticky locks and records of runs that are not in this data are lost, and the \
                quarantine does not cover them: such a lock can get a second holder, and such a \
                job can run again.";
    match (locks.len(), records.len()) {
        (0, 0) => lost.to_owned(),
        (locks, records) => format!(
            "{lost}\n- Those in this data are kept (sticky locks: {locks}, records: {records}), \
             even if they were released since. Each has the time left that it had then, and can \
             be renewed and released by name."
        ),
    }
}

/// Returns the risk for the alerts of jobs.
fn job_risks(table: Option<&LockTable>) -> String {
    format!(
        "\n- The state of jobs goes back to this data (jobs: {}). Newer jobs and failures are \
         forgotten, so their alerts clear although nothing was fixed. A newer job is not watched \
         until its next call.",
        table.map_or(0, job_count)
    )
}

/// Returns the number of jobs that have an entry.
pub(super) fn job_count(table: &LockTable) -> usize {
    table.jobs("", table.summary().now).jobs.len()
}
