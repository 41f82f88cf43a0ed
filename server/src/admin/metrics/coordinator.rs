//! The metrics of the coordinator and the driver.

use engine::coordinator::CoordinatorMetrics;
use engine::identity::Denial;

use super::page::{Page, Unit};
use crate::driver::{DriverReport, IdentityReport, ReplyMetrics};

pub(super) fn add(page: &mut Page, driver: &DriverReport) {
    page.gauge(
        "ticketing_active",
        "1 if this node decides on requests: in a cluster, as the leader that may serve.",
        driver.active,
    );
    page.gauge(
        "ticketing_protocol_level",
        "The level of the client protocol that this node offers.",
        driver.level as u64,
    );
    requests(page, &driver.replies);
    let metrics = &driver.coordinator;
    page.counter(
        "ticketing_leases_expired_total",
        "Grants that ended by their lease while this node served.",
        metrics.expired,
    );
    page.counter(
        "ticketing_compensating_releases_total",
        "Grants that could not be told to their client and that this node released itself.",
        metrics.given_back,
    );
    page.counter(
        "ticketing_forced_releases_total",
        "Grants that an operator released by force on this node.",
        metrics.forced,
    );
    page.histogram(
        "ticketing_acquire_wait_seconds",
        "Time from acquire to grant. It starts again if a waiter loses its place in the queue.",
        &metrics.waits,
        Unit::Nanos,
    );
    page.histogram(
        "ticketing_lock_hold_seconds",
        "Time from a grant to its end, over all renewals. Earlier leaders' grants are left out.",
        &metrics.holds,
        Unit::Nanos,
    );
    page.histogram(
        "ticketing_batch_commands",
        "Commands in each batch that was proposed; a batch of none only carries time.",
        &driver.replies.batch_commands,
        Unit::One,
    );
    claims(page, metrics);
    gauges(page, driver);
    identities(page, &driver.identities);
}

fn claims(page: &mut Page, metrics: &CoordinatorMetrics) {
    page.labelled_counter(
        "ticketing_renewals_total",
        "Renewals that this node decided, by outcome.",
        "outcome",
        [
            ("renewed", metrics.renewed),
            ("refused", metrics.renewals_refused),
        ],
    );
    page.counter(
        "ticketing_renewed_leases_expired_total",
        "Grants that this node renewed as the leader, and that then expired without a release.",
        metrics.expired_renewed,
    );
    page.counter(
        "ticketing_withdrawals_total",
        "Grants that ended because their client withdrew its claim.",
        metrics.withdrawn,
    );
    page.counter(
        "ticketing_silent_waiters_total",
        "Queued acquires that were dropped because their client stopped sending pings.",
        metrics.silent,
    );
    page.counter(
        "ticketing_replacements_total",
        "Grants that a retry of the same acquire replaced with a new one.",
        metrics.replaced,
    );
}

fn identities(page: &mut Page, identities: &[IdentityReport]) {
    page.twice_labelled_counter(
        "ticketing_identity_denied_total",
        "Requests that an identity may not make, by the field that forbids them.",
        ["identity", "reason"],
        identities.iter().flat_map(|identity| {
            let labels = Denial::ALL.map(|denial| [&*identity.name, denial.as_str()]);
            labels.into_iter().zip(identity.denied)
        }),
    );
    page.labelled_gauge(
        "ticketing_identity_keys",
        "Keys that an identity holds or asks for, as far as this node knows.",
        "identity",
        identities.iter().map(|one| (&*one.name, one.usage.keys)),
    );
    page.labelled_gauge(
        "ticketing_identity_waiters",
        "Acquires of an identity that queue on this node.",
        "identity",
        identities.iter().map(|one| (&*one.name, one.usage.waiters)),
    );
}

fn requests(page: &mut Page, replies: &ReplyMetrics) {
    page.labelled_counter(
        "ticketing_acquires_total",
        "Acquires that this node decided, by outcome.",
        "outcome",
        [
            ("granted", replies.granted),
            ("timed_out", replies.timed_out),
            ("busy", replies.busy),
        ],
    );
    page.labelled_counter(
        "ticketing_releases_total",
        "Releases that this node decided, by outcome.",
        "outcome",
        [
            ("released", replies.released),
            ("not_current", replies.not_current),
        ],
    );
    page.labelled_counter(
        "ticketing_refusals_total",
        "Requests that this node did not decide on, by what it said instead.",
        "reason",
        [
            ("moved", replies.moved),
            ("no_leader", replies.no_leader),
            ("not_active", replies.not_active),
        ],
    );
    page.counter(
        "ticketing_indeterminate_sessions_total",
        "Sessions that were closed because leadership was lost while they had a request in flight.",
        replies.indeterminate,
    );
}

fn gauges(page: &mut Page, driver: &DriverReport) {
    let gauges = &driver.gauges;
    page.gauge(
        "ticketing_waiters",
        "Acquires that queue on this node.",
        gauges.waiters,
    );
    page.gauge(
        "ticketing_sticky_grants",
        "Sticky grants, records of runs and reservations. Above 16,384, only a reserve is left.",
        driver.table.sticky_grants,
    );
    page.gauge(
        "ticketing_endless_locks_with_waiters",
        "Keys that are held without an end and have acquires that queue on this node.",
        gauges.endless_with_waiters,
    );
    page.gauge(
        "ticketing_watches",
        "Watches that wait on this node. Identical HTTP polls through one follower count once.",
        gauges.watches,
    );
    page.labelled_gauge(
        "ticketing_requests_in_flight",
        "Proposed requests without an answer. Renewals and withdrawals count as releases.",
        "kind",
        [
            ("acquire", gauges.acquires_in_flight),
            ("release", gauges.releases_in_flight),
        ],
    );
    page.labelled_gauge(
        "ticketing_admission_closed",
        "1 while new ones are turned away with B: from 90 % of the limit until below 75 %, \
         and while the disk is full and half of the log's reserve is used.",
        "gate",
        [
            ("acquires", gauges.closed.acquires),
            ("waiters", gauges.closed.waiters),
            ("keys", gauges.closed.keys),
            ("disk", gauges.closed.disk),
        ],
    );
}
