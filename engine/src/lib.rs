//! The core of the lock service: it decides who holds each lock, who is next, and when a lease
//! expires.
//!
//! This crate does no I/O. It reads no clock, makes no random decision and iterates no hash map.
//! Time and requests come in as arguments, and decisions go out as values. So the same input gives
//! the same result on every node of a cluster, in a test, and in a simulation.
//!
//! There are two main parts:
//!
//! - The [`LockTable`] is the replicated state: the grants, the token counter and the cluster's
//!   time. Every node has one, and changes it only by applying the log.
//! - The [`Coordinator`] holds what only the leader knows: the clients' connections (*sessions*),
//!   the queues, and the requests that have no reply yet. It decides what to propose to the log,
//!   and turns the results into replies.
//!
//! Between them is the trait [`Consensus`], which the crate `raft` implements for a cluster, and
//! [`SingleNode`] for a server that runs alone.
//!
//! # Terms
//!
//! A *key* is the name of a lock. A client that acquires it holds a *grant*, until it *releases*
//! the grant or the grant's *lease* expires. An acquire that has to queue is a *waiter*. Waiters
//! are served in order of arrival, except that urgent ones go first.
//!
//! Each grant has a *token*, the next number from one counter for all keys. Tokens matter because a
//! lease alone is not safe: a process can be paused until its lease has expired, and then continue
//! to write without knowing. A store that rejects every write with a smaller token than the largest
//! it has seen is safe from such a process. Kleppmann calls this *fencing* in [How to do
//! distributed locking][fencing], and Chubby has *sequencers* for it ([section 2.4][chubby]).
//!
//! The lock table takes *commands*, and returns an *outcome* for each. Commands are proposed in
//! *batches*. A batch is one log entry, and carries a *stamp*, which is the cluster's time.
//!
//! Two features build on plain locks, and have [a section below](#sticky-grants-and-runs). A
//! *sticky* grant belongs to a *holder name* that the client chooses, such as `deploy-freeze`, and
//! can outlive the process that took it. A *job* is work that must be done only once, such as each
//! night's backup. The client that is doing the work is its *runner*.
//!
//! # The path of an acquire
//!
//! ```text
//!            Event::Request                      take_batch()
//!  session ────────────────► Coordinator ─────────────────────► Consensus::propose
//!                             queues, admission,                     │
//!                             requests without an outcome            │ one order, for all nodes
//!                                  ▲                                 ▼
//!  session ◄───────────────────────┘◄──────────────────────── LockTable::apply
//!            Effect::Reply            Event::Applied                 outcomes
//! ```
//!
//! 1. The coordinator refuses the acquire if a limit is reached. Otherwise it adds the acquire to
//!    the queue of its key.
//! 2. The head of the queue is proposed once the key has room for it. A holder whose release is
//!    already proposed counts as gone. While batches are in flight, new commands collect for the
//!    next one. So batches grow with the load, and all commands of a batch share one disk sync and
//!    one round trip to the other nodes.
//! 3. [`Consensus`] puts the batches into one order. In a cluster that is the Raft log, and a batch
//!    is *committed* once it is on the disks of a majority.
//! 4. Every node applies the committed batch to its lock table. The table is a deterministic state
//!    machine in the sense of [Schneider's tutorial][smr]: the same batches give the same state and
//!    the same outcomes.
//! 5. The process that proposed the batch passes the outcomes to its coordinator, in log order, and
//!    the coordinator replies. No other process replies to them.
//!
//! A release takes the same path, and the next waiter's acquire goes into the same batch, directly
//! behind it. So a contended lock changes hands in one commit instead of two.
//!
//! Here is such a handover in the notation of the golden scripts in `testscripts/coordinator`, with
//! `>` before each reply:
//!
//! ```text
//! acquire s1 job lease=10
//! acquire s2 job lease=10 wait=60
//! commit                          > s1: granted job token=1
//! release s1 job token=1
//! commit                          > s1: released job token=1
//!                                 > s2: granted job token=2
//! ```
//!
//! # Why no lease ends early
//!
//! If a lease expired before its holder expected, two processes could hold the same lock. Clocks of
//! different hosts disagree, so no node expires a lease by its own clock. Time is replicated
//! through the log, like everything else.
//!
//! The leader stamps each batch just before it proposes it. Applying the batch moves the table's
//! clock forward to that stamp, never back. A grant's deadline is the table's clock at the time of
//! the grant plus the lease, and the grant expires when a later stamp reaches that deadline. There
//! is no command that expires a lease, so a deposed leader cannot send one late.
//!
//! A stamp is a count of nanoseconds, unrelated to any wall clock. A new leader first applies all
//! earlier entries. It then continues from the last stamp in the log, and adds the time that has
//! passed on its *own* monotonic clock since it *applied* the last entry with that stamp. (Several
//! entries can have the same stamp, because cluster time may stand still, as described below.)
//!
//! Suppose that a lease of 30 s is granted at stamp 100 s, and the leader dies. A follower has
//! applied that entry 2 s after it was stamped, and becomes the leader 5 s later. Its stamps begin
//! at 105 s, although 107 s would be exact. So the lease expires 32 s after it was granted.
//!
//! The error is always in that direction, because a node can only apply an entry after it was
//! stamped. Between any two stamps, at least as much real time has passed as their difference. A
//! failover, a restart or a snapshot can therefore make a lease longer, but never shorter.
//! [`applier`] has the full argument.
//!
//! The client must stop relying on its lock before the table expires it. So the client counts its
//! lease from a moment that is no later than the stamp: the moment at which it sent the request.
//!
//! Suppose that a client asks for a lease of 30 s at 0 s, and waits in the queue for 20 s. Counting
//! from 0 s would leave it only 10 s. So the reply reports the wait, and the client counts its
//! lease from 20 s to 50 s. The reported wait must never be too long, so the leader measures it
//! only up to the grant's stamp, and subtracts 0.1 % for the drift of clocks.
//!
//! All this assumes that the hosts' clocks run at nearly the same *rate*, as every lease does
//! ([Gray and Cheriton][leases]). They need not show the same time.
//!
//! Two more rules keep leases from getting much too long, or ending at a bad moment:
//!
//! - Suppose that a cluster has stamped nothing for an hour, and then restarts. It continues from
//!   the last stamp, so that hour is never counted, and every lease lasts an hour longer. To keep
//!   this gap small, the leader stamps a batch at least once a second while a grant can expire,
//!   even an empty batch. Once a minute is enough if all grants are sticky, since those are usually
//!   long.
//! - Suppose that a runner finishes its work during an outage. If its lease expired before it could
//!   report the result, the job would run again. So cluster time stops when a runner has 10 s of
//!   its lease left, and from there advances only while batches commit. Such a stop makes all other
//!   leases longer too, which is safe.
//!
//! # Why a deposed leader grants nothing
//!
//! A leader that is cut off does not know at once that another has been elected, and its
//! coordinator continues to take requests. That is safe because the coordinator never grants a lock
//! from its own state. It replies with a grant only after the batch has been committed and applied.
//! A batch is proposed only in the Raft term in which it was made, and once a majority has moved to
//! a later term, the old leader cannot commit it. A batch that did commit is in the log of every
//! later leader, so they all know its grants.
//!
//! Even a timeout waits for a commit, since a deposed leader may believe that a key is held when
//! its successor has freed it. The leader first commits a batch that it built after the acquire
//! arrived, even an empty one. That proves that its view of the key was correct at some moment
//! between the request and its reply. The key may have been freed since that moment.
//!
//! The table shows what each kind of reply rests on. The letters are the names of the replies in
//! the protocol.
//!
//! | reply | why it is true, even if there is a new leader by now |
//! |---|---|
//! | granted, renewed, released, not current | it is the outcome of a committed batch |
//! | timed out (`T`) | a batch that was proposed after the acquire arrived has committed, so this node still led then |
//! | busy (`B`) | it only reports that this acquire got no grant, and nothing about who holds the lock |
//! | moved (`M`), or no leader here (`E`) | it only promises that this node will grant none of the session's unanswered acquires: none has been proposed, and the node never proposes them afterwards |
//! | no reply, and the connection is closed | an acquire was proposed, and the next leader may still commit it |
//!
//! Some replies need no commit, and may be out of date, but none of them promises a lock. A *watch*
//! reports the holders of a key, and is only advisory. An acquire may also be refused at once, for
//! example because it asks for a sticky grant under a holder name that seems to have the key
//! already.
//!
//! A coordinator serves for one [`LeaderEpoch`]: one process leading in one term. The epoch begins
//! when the process applies an entry that it proposed itself ([`Activation`]), because by then it
//! has applied every earlier grant, stamp and token. The epoch ends for good as soon as leadership
//! is in doubt: on a new term, a failed proposal, or an election timeout without a response from a
//! quorum. The coordinator keeps all the state of an epoch in one value and drops it whole, so
//! nothing from an old epoch can be answered or proposed in a later one, or be matched with its
//! outcomes.
//!
//! That includes the queues. Grants are replicated, but a waiter is useless without its connection,
//! so after a failover the clients queue again at the new leader.
//!
//! # Claims, renewal and shared locks
//!
//! From protocol level 2, an acquire has a *claim*: a secret id of the call, which is stored in the
//! grant. With its claim a caller can retry the acquire after a failover, *withdraw* it, or *renew*
//! the lease, whichever node leads by then. A withdrawal ends whichever grant was made under the
//! claim. An identity may have a *maximum hold*, the longest time for which renewals let it keep a
//! key.
//!
//! An acquire also has a *limit*, the number of holders that it accepts. A limit of 1 is an
//! exclusive lock, and a higher one makes a semaphore or a read lock. A key has room for a waiter
//! if the number of holders, including the waiter, is within the limit of every one of them. Each
//! holder gets a *slot*, the lowest number that was free when it got the key.
//!
//! # Sticky grants and runs
//!
//! A *sticky* grant belongs to a holder name instead of a claim, and may last for days or never
//! expire. The queue never hands one out, because the waiter may have died, and the key would then
//! be blocked for days. The caller gets an ordinary, *short* grant, and *converts* it with a second
//! request.
//!
//! A *job* is a key under which work is done once for each *run*, such as tonight's backup. A
//! caller acquires the job's key, and sends two *steps*: a begin before the work, and a finish
//! after it.
//!
//! The steps leave a *record* of the run, and a later caller that finds the record skips the work.
//! A record is a sticky grant on a key of its own, which only a holder of the job's key can write.
//!
//! The table has room for only so many sticky grants. So a begin puts a *reservation* on the job's
//! grant, which keeps room for the record until the finish.
//!
//! Records expire, so the table also keeps an entry for each job. The entry has the latest run, the
//! last success, and the *due time* by which the next run should begin.
//!
//! If a job runs on a schedule, each run has a *tick*, the wall time for which it was scheduled.
//!
//! # Limits
//!
//! Everything that a client can cause to grow has a limit on the server. (These limits are
//! unrelated to an acquire's own limit on holders.) An acquire that would exceed one is refused as
//! busy. An admitted acquire counts against the limits until its reply, so later acquires cannot
//! take its room.
//!
//! There are limits on acquires in flight, on waiters and on *active keys*, which are the keys that
//! are held or waited for. These three have hysteresis: refusals begin at 90 % and continue until
//! use is below 75 %. Steady refusals are easier to handle than a service that flaps. The limit on
//! one key's queue is exact.
//!
//! Releases are what makes room, and a refused renewal would cost a holder its lock. So both use
//! the *lane*, a separate bounded queue, to which none of these limits applies.
//!
//! # Faults
//!
//! | fault | result |
//! |---|---|
//! | a client disconnects before it gets its grant | the coordinator releases the grant itself |
//! | the leader dies before it has sent a grant | the client retries or withdraws its claim at the next leader |
//! | a client dies while it holds a lock | the lease expires |
//! | a client is paused for longer than its lease | the key may have a new holder; a store that checks tokens rejects the old one |
//! | the leader dies | waiters retry at the next leader; grants, tokens and leases are kept |
//! | the leader is cut off | it cannot commit, so it grants nothing; its epoch ends within an election timeout |
//! | a batch is lost | the epoch ends: sessions with a proposed acquire are closed, and other requests are refused, although a release or renewal that was proposed may still commit |
//! | a flood of requests | acquires are refused as busy; releases and renewals continue |
//!
//! # What is deliberately missing
//!
//! - *Reentrant locks.* They are convenient, but obscure which part of a program may write.
//! - *Locks that belong to a session.* A closed connection does not show that its process has
//!   stopped working. A short lease that is renewed gives a quick takeover without that risk.
//! - *Replicated queues.* Waiters lose their order in a failover.
//! - *Wall clocks in leases.* The steps of a run carry wall times, which order a job's runs, show
//!   when it is overdue, and let the leader refuse a caller whose clock is slow. They never end a
//!   lease.
//!
//! # Where to read on
//!
//! Begin with [`lock_table`]. Its `mod.rs` has the safety rules, and the code for acquire, renew
//! and release. The files beside it add sticky grants, runs, jobs and snapshots, and can wait. The
//! golden scripts in `testscripts/lock_table` show the table at work.
//!
//! Then read [`coordinator`], which has scripts of its own. [`consensus`] and [`feed`] are its
//! interface to the log, and [`single`] is the smallest implementation of that interface. In a
//! cluster, the crate `raft` implements it, with an [`applier`] on each node.
//!
//! [`Coordinator`]: coordinator::Coordinator
//! [`LockTable`]: lock_table::LockTable
//! [fencing]: https://martin.kleppmann.com/2016/02/08/how-to-do-distributed-locking.html
//! [chubby]: https://www.usenix.org/conference/osdi-06/chubby-lock-service-loosely-coupled-distributed-systems
//! [smr]: https://www.cs.cornell.edu/fbs/publications/SMSurvey.pdf
//! [leases]: https://dl.acm.org/doi/10.1145/74850.74870

pub mod applier;
pub mod consensus;
pub mod coordinator;
pub mod feed;
mod few;
pub mod history;
pub mod identity;
mod key_map;
pub mod lock_table;
pub mod single;
#[cfg(test)]
mod testscripts;
#[cfg(test)]
mod witness;

pub use consensus::Consensus;
pub use feed::{Activation, Feed, LeaderEpoch, Leadership, Status, level_of};
pub use single::SingleNode;
