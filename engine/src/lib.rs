//! Everything that decides about locks, as plain data.
//!
//! A lock service is asked one question again and again: may *this* process do the thing that must
//! never be done twice? This crate answers it. It reads no clock, opens no socket, decides nothing
//! at random and iterates no hash map, so whatever it decides can be decided again: in a test, in a
//! simulation, and on every node of a cluster, with the same result.
//!
//! # The words
//!
//! A *key* is a lock's name. Who gets it holds a *grant*, for as long as its *lease* says or until
//! it is *released*. Each grant has a *token*, the next number of one counter for all keys. The
//! token is what makes the lock worth anything: a process may sleep through the end of its lease
//! and never know, but a store that refuses every write with a smaller token than the greatest it
//! has seen can't be harmed by it. (Kleppmann calls this *fencing* in [How to do distributed
//! locking][fencing]; Chubby has it as *sequencers*, [section 2.4][chubby].)
//!
//! An acquire that finds its key held is a *waiter*, in the order of arrival. Commands travel in
//! *batches*, and each batch carries a *stamp*: the time of the whole cluster.
//!
//! # An acquire, from its arrival to its answer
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
//! 1. The [`Coordinator`] looks whether a limit is reached. If so the answer is `B`, now or never.
//!    Else the acquire takes its place in the queue of its key.
//! 2. Only the first of a queue is asked for, and only when its key is free, or about to be. All
//!    that is due when the last batch is on its way goes into the next one. So batches grow with
//!    the load, and a disk's sync and a round trip to the other nodes are paid for once per batch.
//! 3. [`Consensus`] brings the batch into one order with all others. In a cluster that is a
//!    replicated log: the batch is on the disks of a majority before anything else happens.
//! 4. Every node gives the batch to its [`LockTable`]. The table is a deterministic state machine
//!    in the sense of [Schneider's tutorial][smr]: the same batches in, the same state and outcomes
//!    out.
//! 5. The process that proposed the batch hears of the outcomes in log order, and its coordinator
//!    turns them into answers. No other process acts on them.
//!
//! A release goes the same way and takes the first waiter along: both are in one batch. Under
//! contention a lock changes hands once per commit, not once per two.
//!
//! A story in the form in which the tests tell it (`testscripts/coordinator`); `>` marks the
//! answers here:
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
//! # Claims, renewal and shared locks
//!
//! An acquire of protocol level 2 has a *claim*: a secret id of its call, which is stored in the
//! grant. With it the caller can repeat the acquire after a failover, withdraw it, or *renew* the
//! lease, whichever node leads by then. Its *limit* is the number of holders that it accepts:
//! 1 is an exclusive lock, and more makes a semaphore or a reader. A key has room for a waiter if
//! the number of holders afterwards is within all their limits. Each holder has a *slot*: the
//! lowest number that was free when it got the key.
//!
//! # Sticky grants and runs
//!
//! A *sticky* grant belongs to a holder name instead of a claim, and may last for days or have no
//! end. The queue never hands one out: the caller gets a short grant and converts it. The *record*
//! of a run is a sticky grant on a key of its own, which only the holder of the job's key can
//! write. Records expire, so the table also keeps an entry for each *job*, with its latest run, its
//! latest success and its due time.
//!
//! # Limits
//!
//! Everything that a client can make grow has a limit, and the answer at the limit is `B`. An
//! acquire takes its place when it arrives and keeps it until it is answered, so a client that was
//! let in is not turned away later, and one that came first is served first. A limit that all keys
//! share turns requests away from 90 % of it on until use is below 75 %: steady refusals are easier
//! to live with than a service that flickers. The limit of one key's queue is exact. Releases have
//! a lane of their own, because they are what makes room, and renewals share it.
//!
//! # Time: leases and stamps
//!
//! A lease that ended early would give two processes the same lock. So time is decided like
//! everything else: in the log. The leader stamps a batch when it hands it over; the table's clock
//! moves to that stamp and never back; a grant ends when the clock reaches its deadline, which is a
//! whole lease after the clock of the batch that made it. There is no command "this lease is over",
//! so a leader that was deposed cannot end a lease with a late one.
//!
//! Stamps count nanoseconds of work, not of any calendar. Each leader goes on from the last stamp
//! that it has applied, plus what its *own* monotonic clock counted since it applied it. Applying
//! comes after stamping, so a new leader's time can lag behind, and never runs ahead: a failover
//! makes leases longer, not shorter. (The argument is spelled out where the base is taken, in
//! [`applier`]; [Gray and Cheriton][leases] have the idea of a lease and its
//! dependence on clock *rates*.) While a key is held, there is a stamp at least every second, or
//! every minute if all grants are sticky, so a node that has just restarted is no further behind.
//!
//! The client counts its lease from before it sent the request. Its count therefore ends before the
//! table's does.
//!
//! # Leader epochs: who may speak
//!
//! Grants are replicated; queues are not. A waiter is worth nothing without its connection, which
//! ends with the process that has it. So exactly one coordinator at a time should serve, and one
//! that has been replaced must say nothing wrong before it notices.
//!
//! A [`LeaderEpoch`] is one process leading in one term. It begins when the process applies an
//! entry that it proposed itself ([`Activation`]): by then it knows every grant, stamp and token
//! that came before. It ends at the first doubt, for good. The coordinator keeps all that belongs
//! to an epoch in one value and drops it whole, so nothing of an old epoch can be answered,
//! proposed or matched in a later one.
//!
//! What is said, and why it is true even if another leader exists by then:
//!
//! | answer | rests on |
//! |---|---|
//! | `A` granted, `R` released, `N` not current | an applied batch, and only a leader gets a batch applied |
//! | `T` the wait is over | a batch that was taken after the acquire came, and was applied |
//! | `B` a limit is reached | this process's own numbers: a refusal to try, and nothing about the lock |
//! | `M` ask there, `E` not here | nothing of this session was proposed, and nothing will be |
//! | silence, and a closed connection | an acquire was proposed, and its fate is unknown |
//!
//! # What happens when
//!
//! | fault | result |
//! |---|---|
//! | a client vanishes with a grant on its way | the coordinator releases the grant itself |
//! | a grant is lost with its leader | the client repeats or withdraws its claim at the next one |
//! | a client vanishes with a lock | the lease ends it |
//! | a client sleeps longer than its lease | the key may have a new holder; the store refuses the old token |
//! | a leader dies | waiters ask the next leader; grants, tokens and leases go on |
//! | a leader is cut off | it can't commit, so it grants nothing; its epoch ends within an election timeout |
//! | a batch is lost | its epoch ends: sessions with an acquire in it are closed, all others are refused |
//! | a flood of requests | limits with hysteresis: `B` from 90 % on, until below 75 % |
//!
//! # What is deliberately missing
//!
//! - *Reentrant locks.* They hide the question of who may write behind a convenience.
//! - *Sessions that own locks.* A closed connection says nothing about whether its process still
//!   works. A short lease that is renewed gives a quick takeover without that risk.
//! - *Replicated queues*, and with them an order of waiters that outlives a leader.
//! - *Wall clocks.* The times of a job are data from the log, which only readers compare.
//!
//! # Where to read on
//!
//! [`lock_table`] first: it is small and everything else serves it. Its golden scripts
//! (`testscripts/lock_table`) read like stories. Then [`coordinator`], with scripts of its own;
//! then [`feed`] and [`consensus`], the seam below it, and [`single`], the smallest thing that fits
//! into the seam. What fits into it in a cluster is the crate `raft`, with an [`applier`] on each
//! node.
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
