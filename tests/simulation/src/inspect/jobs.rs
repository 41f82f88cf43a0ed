//! Reads the state of the jobs from every node, for the checker `jobs`.

use std::sync::Arc;

use checker::history::{EventKind, JobReport, Recorder, ReportedFailure, ReportedJob};
use engine::lock_table::{ListedJob, WallTime};
use raft::Node;

use crate::cluster::Cluster;
use crate::context::unix_ms;

/// Time between two readings, in milliseconds.
pub(crate) const READ_MS: u64 = 100;

/// Starts a reading in each node that has just shown its token counter.
pub(crate) fn read(cluster: &Cluster) {
    for host in &cluster.nodes {
        let Some(seen) = &host.seen else { continue };
        let (recorder, tokens) = (
            Arc::clone(&cluster.recorder),
            seen.progress.table.tokens_granted,
        );
        host.with_node(|node| drop(tokio::spawn(record(Arc::clone(node), tokens, recorder))));
    }
}

async fn record(node: Arc<Node>, tokens_granted: u64, recorder: Arc<Recorder>) {
    let Some(listing) = node.jobs(String::new()).await else {
        return;
    };
    let now_s = unix_ms() / 1_000;
    let reported = |listed: &ListedJob| {
        let job = &listed.job;
        ReportedJob {
            job: job.key.as_str().into(),
            state: listed.state(WallTime(now_s)).as_str().into(),
            run_state: listed.run_state().as_str().into(),
            id: job.latest.id.as_str().into(),
            runner: job.latest.runner.as_str().into(),
            token: job.latest.token.map_or(0, |token| token.get()),
            attempt: job.latest.attempt,
            late_s: job.due.map(|due| due.at.0 + u64::from(due.grace_seconds)),
            last_success: job.success.as_ref().map(|it| it.id.as_str().into()),
            failure: listed.failure().map(|failure| ReportedFailure {
                id: failure.id.as_str().into(),
                is_interrupted: failure.is_interrupted,
            }),
        }
    };
    let jobs = listing.jobs.iter().map(reported).collect();
    recorder.write(EventKind::Jobs(JobReport {
        tokens_granted,
        now_s,
        jobs,
    }));
}
