//! Runs that every gate repeats. Without optimisation they take minutes, so `.ci/run simulation`
//! runs them, and a plain `cargo test` does not.

use crate::{assert_clean, assert_clean_with};

/// Makes a test of each run, so that they spread over all cores. After `=>` come the situations
/// that its checkers must have judged.
macro_rules! clean_runs {
    ($($name:ident: $arguments:literal $(=> $kinds:expr)?,)*) => {
        $(
            #[test]
            #[ignore = "needs an optimised build"]
            fn $name() {
                let _said = assert_clean($arguments);
                $(for kind in $kinds {
                    assert!(_said.contains(kind), "it judged no {kind}");
                })?
            }
        )*
    };
}

// Runs that showed a defect.
clean_runs! {
    // An old copy passed after a short cut.
    old_copy: "--seed=11 --faults=old-copy --workload=expiry",
    // With snapshots written in place, one passed for another.
    interrupted_snapshot: "--seed=38 --faults=kill-at-call,failed-call --workload=mutex",
    // Entries came faster than the log on a full disk was purged.
    full_disks: "--seed=2 --faults=all-disks-full --workload=mutex",
    // A leader that had been suspended let two nodes of three give their data up.
    suspended_leader: "--seed=105 --faults=several-damaged,suspend --workload=mutex",
    // A host lost its power while a canary was connecting from it.
    power_cut_during_a_dial: "--seed=1962554607",
}

// Runs with mistakes of operators and with hangs. The names in comments are those of the patches in
// `jepsen/bugs` that they found.
clean_runs! {
    // `rivals-ignored`
    rival_cluster: "--seed=21 --faults=recover-beside --workload=expiry",
    // `no-quarantine` and `news-of-lost-cluster`
    recovery: "--seed=5 --faults=recover --workload=expiry",
    // `dead-learner-promoted`
    members_down: "--seed=5 --faults=members-down --workload=expiry",
    // `stalled-leader-stays`
    hung_disk: "--seed=1 --faults=hung-disk --workload=expiry",
    // A stalled leader that could open no connection found no successor.
    hung_log: "--seed=160 --faults=hung-log,connections-refused --workload=expiry",
    // Voters were added while the recovered node waited for a rival's leases, and were ready.
    voters_during_quarantine: "--seed=302 --faults=recover --workload=stale-tokens",
    // `minority-keeps-leader`
    stranded_leader: "--seed=3 --faults=stranded-leader --workload=expiry",
}

// Runs in which a healthy client must keep its lock or its turn, and the patches that they found.
clean_runs! {
    // `dead-waiters-stay`
    vanished_host: "--seed=1 --faults=host-vanishes --workload=expiry",
    // `frozen-waiters-stay`
    frozen_host: "--seed=1 --faults=host-freezes --workload=expiry",
    // `no-spare-slots`
    crowd: "--seed=4 --faults=crowd --workload=expiry",
    // `holder-backs-off`
    outage: "--seed=20 --faults=clients-refused --workload=holders",
    // `token-read-once`
    token_rotation: "--seed=2 --faults=token-rotation --workload=holders",
    dropped_connections: "--seed=1 --faults=connection-dropped --workload=renewals",
}

// Sticky locks, and jobs that run once.
clean_runs! {
    sticky_locks: "--seed=2 --faults=kill,power --workload=sticky" => ["repeated slots"],
    // `acquire-in-quarantine`
    sticky_locks_in_quarantine: "--seed=2 --faults=restore,recover --workload=sticky",
    jobs: "--seed=2 --faults=kill,power --workload=once",
    a_hundred_periods: "--seed=2 --faults=kill,power --periods=100",
    a_hundred_periods_on_five_nodes: "--seed=4 --faults=kill,power,deposed-leader --periods=100",
}

// Slots, urgent waiters and the state of jobs.
clean_runs! {
    pools: "--seeds=2..6 --faults=kill,connections-reset --workload=pools"
        => ["pairs of slots", "replaced slots"],
    urgent_waiters: "--seeds=21..26 --workload=pools" => ["waiters to pass"],
    job_states: "--seeds=2..6 --faults=kill,power --workload=jobs"
        => ["as ok", "as failed", "as running", "as interrupted", "as overdue", "last attempts"],
    // `duplicate-moves-due`, `older-run-moves-back`, `late-success-hides-failure` and
    // `backfill-is-newest`
    runs_out_of_order: "--seed=2 --faults=kill --workload=jobs"
        => ["without a tick", "older runs", "behind a success", "backfills", "peeks"],
    // `future-tick-believed`
    clock_days_ahead: "--seed=4 --faults=kill --workload=jobs" => ["ticks in the future"],
}

// Jobs that end during an outage. They found `outage-ends-run`.
clean_runs! {
    killed_majorities: "--seeds=1..4 --nodes=3 --faults=outage-kill --workload=finishes" => LATE,
    paused_majorities: "--seeds=1..4 --nodes=3 --faults=outage-pause --workload=finishes" => LATE,
    partitions: "--seeds=1..4 --nodes=3 --faults=outage-partition --workload=finishes" => LATE,
    stalled_disks: "--seeds=1..4 --nodes=3 --faults=outage-disk --workload=finishes" => LATE,
    outages_of_one_node:
        "--seeds=1..7 --nodes=1 --faults=outage-kill,outage-pause,outage-disk --workload=finishes"
        => LATE,
    outages_of_five_nodes: "--seeds=1..7 --nodes=5 --workload=finishes \
        --faults=outage-kill,outage-pause,outage-partition,outage-disk" => LATE,
}

const LATE: [&str; 1] = ["finishes after the lease"];

/// A brief run ends while its snapshots are still small.
#[test]
#[ignore = "needs an optimised build"]
fn snapshots_with_many_records_fit_on_a_full_disk() {
    assert_clean_with("--seed=2 --faults=full-disk --workload=jobs");
}

clean_runs! {
    // `leaders-clock-trusted`
    only_a_slow_host_is_refused: "--seeds=0..3 --scenario=skewed-clocks",
}

// Time limits.
clean_runs! {
    killed_leaders_are_replaced_in_time: "--seed=1 --scenario=killed-leaders",
    // `silence-ignored`
    silent_leaders_are_replaced_in_time: "--seed=1 --scenario=silent-leaders",
    rolling_restarts_delay_no_client: "--seed=1 --scenario=rolling-restarts",
    a_killed_holder_is_succeeded_in_time: "--seed=1 --scenario=killed-holder",
    a_stranded_leader_is_replaced_in_time: "--seed=1 --scenario=stranded-leader",
    slow_disks_elect_a_leader: "--seed=1 --scenario=slow-disks",
    hung_followers_are_no_quorum: "--seed=1 --scenario=hung-followers",
    restarted_nodes_elect_at_once: "--seed=1 --scenario=restart-of-all",
    // `quiet-outlasts-outage`
    service_returns_after_every_outage: "--seeds=0..28 --scenario=outages",
    // `dead-connection-trusted`
    a_dropped_connection_is_replaced_in_time: "--seed=1 --scenario=dropped-connection",
    // `acquire-outlives-connection`
    an_outage_leaves_no_grant_behind: "--seeds=0..3 --scenario=late-acquires",
    only_a_request_forms_a_cluster_and_only_one: "--seeds=0..40 --scenario=first-start",
}
