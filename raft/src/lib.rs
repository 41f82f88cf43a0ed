//! Consensus: how several nodes behave like one lock table that does not forget.
//!
//! A lock service on one machine is simple: a table in memory says which client holds which key.
//! It is also gone with the machine, and a lock service that forgets a lock has lost the one thing
//! that it was for. So this service runs on three, five or seven machines, and each of them has the
//! whole table. As long as a majority of them is up, locks are granted; and a lock that was granted
//! once is known to every majority there will ever be.
//!
//! The trick is older than this crate. If all nodes begin with an empty table and apply the same
//! commands in the same order, all have the same table. What is left is to agree on the order, and
//! that is what the Raft protocol does. It is described in [a paper][raft] that is a pleasure to
//! read, and at length in [Diego Ongaro's thesis][thesis]. This page assumes neither. It tells what
//! happens to a command on its way through the cluster, what can go wrong, and why that does no
//! harm. Section numbers are for readers who want to know more.
//!
//! [raft]: https://raft.github.io/raft.pdf
//! [thesis]: https://web.stanford.edu/~ouster/cgi-bin/papers/OngaroPhD.pdf
//!
//! # Raft in a minute
//!
//! Time is divided into numbered *terms*. In each term at most one node leads, because a leader
//! needs the votes of a majority and a node has one vote a term (paper, 5.2). Only the leader
//! appends to the *log*; the followers copy it. An entry that a majority has on disk is
//! *committed*: it stays where it is for ever, because a node with an older log does not get the
//! votes of a majority (5.4). What is committed is *applied*, in order, to the table of each node.
//!
//! # What is ours and what is not
//!
//! The protocol itself comes from the [openraft] crate: elections, replication, changes of the
//! membership, and the decision when to send a snapshot. openraft asks for four things, and gets
//! them here:
//!
//! | openraft asks for | it gets |
//! |---|---|
//! | a place for the log and the vote | [`storage::LogStore`], a write-ahead log |
//! | a state machine | [`StateMachine`](state_machine::StateMachine), a thin cover around the [`LockTable`](engine::lock_table::LockTable) |
//! | a network | [`transport`], authenticated TCP connections between the peers |
//! | types and a runtime | [`type_config`], and tokio |
//!
//! A protocol is not a service yet. [`node`] has the rest, the questions that the paper leaves to
//! those who implement it: how does a cluster begin? When may a leader *answer* a client? How does
//! a machine with a new disk get back in? How long may the log grow? Its folders are named after
//! them.
//!
//! # The way of a batch
//!
//! ```text
//!           leader                                      followers
//!  coordinator ─► propose ─► log ──────────────────────► log
//!       ▲                     │ sync                     │ sync
//!       │                     ▼                          ▼
//!       │                 committed ◄──── majority ──────┘
//!       │                     │                          (the next message says so)
//!       └──── feed ◄─────── apply                      apply
//! ```
//!
//! 1. Requests gather in the leader's [coordinator](engine::coordinator) while earlier ones are
//!    under way. Then all of them become one *batch*, and one log entry: Raft and the disks are
//!    paid for once per batch and not once per lock (thesis, 10.2.2). Under load the batches grow
//!    by themselves. The driver stamps the batch with cluster time and calls [`Node::propose`].
//! 2. `node/leadership/proposals` hands it to openraft, for exactly the term that it was made in.
//! 3. The log writes it and makes it durable with one sync. Meanwhile it is on its way to the
//!    followers, whose disks do the same (10.2.1). An acknowledgement never comes before the sync.
//! 4. When a majority has it, it is committed. The leader applies it, and every follower will.
//! 5. The table answers: granted, held, released. All nodes compute the same answers, but only the
//!    leader has clients that wait for them. Its [`Feed`](engine::Feed) tells the coordinator, in
//!    the order of the log.
//!
//! Time travels in the log, too. A lease ends when the *stamp* of an entry has passed its end,
//! never because a node looked at its own clock; [`state_machine`] shows why no lease ends early.
//!
//! # Why a deposed leader does no harm
//!
//! A leader whose network cable was pulled does not know that it was replaced. For a while two
//! nodes believe that they lead. Raft makes sure that only one of them can *commit*, so the old one
//! grants nothing. But it could still *say* something from a table that is out of date.
//!
//! So this crate does not ask "do I lead?" but "do I serve, and since when?" A process serves in a
//! *leader epoch* ([`LeaderEpoch`](engine::LeaderEpoch)). It begins when the process has applied an
//! entry that it proposed itself in its term: from then on it has seen all that was committed
//! before (paper, section 8). It ends, and never comes back, when
//!
//! - no majority has acknowledged anything that was sent within an election timeout (thesis, 6.2);
//! - the term is over, the lead is being transferred, or a proposal has failed;
//! - the process has slept, and can't show that it still leads. This is looked up before each
//!   answer.
//!
//! Batches carry the epoch that they were made in, and a batch whose epoch has ended is not
//! proposed any more. What was under way is *indeterminate*: the client hears that the outcome is
//! not known, because that is the truth.
//!
//! Raft has two ways to answer a question without writing to the log: asking a majority whether one
//! still leads (*ReadIndex*, thesis, 6.4), and trusting a *lease* that the followers' election
//! timers give to the leader (6.4.1). This crate uses neither. "Others hold the lock" is only said
//! after the commit of a batch that was made after the question came. Under load that costs
//! nothing, because batches are always under way, and it does not depend on any clock.
//!
//! # How a cluster begins
//!
//! Raft starts with a membership that all nodes know. One node has to write it down first, and if
//! two do, there are two clusters, each of which grants the same key under token 1. So the nodes
//! that are named in `CLUSTER_PEERS` *agree* on their cluster: all of them must be there, all must
//! promise, all must confirm. It is Paxos with all members as the quorum; `node/bootstrap` has the
//! rules and the proof.
//!
//! # How nodes come and go
//!
//! A node is its data, not its address. One that lost its disk has forgotten its votes, so it comes
//! back as a *new* node with a new id. It receives the log without a vote (a *learner*; thesis,
//! 4.2.1), and when it has caught up it takes the place of the voter that had its address, in one
//! change that needs a majority of the old members and of the new ones (paper, section 6). The old
//! id is never admitted again. Nodes at other addresses stay learners until an operator promotes
//! them. `node/membership` decides all that.
//!
//! The dangerous node is the one that has forgotten without knowing it: a virtual machine that was
//! reset to a snapshot, a volume from a backup. It has the right id and votes as if nothing had
//! happened. Raft can't see that, for it assumes that disks do not go back in time. So each data
//! directory has an *incarnation* that grows while the node lives, and the others remember it. A
//! node takes part only when a majority has confirmed that its data is the newest; the module
//! `incarnation` has the argument and says what remains.
//!
//! # How a dead leader is replaced
//!
//! Normally by patience: followers that have heard nothing for about a second hold an election.
//! Before a node asks for votes it asks whether it would get them (*pre-vote*; thesis, 9.6), so
//! that a node that was cut off does not depose a healthy leader when it comes back.
//!
//! But most leaders do not fall silent, they crash or are restarted, and then the operating system
//! closes their sockets and refuses new connections at once. Followers notice, ask each other, and
//! if a majority has seen the same they do not wait for the timers: `node/leadership/failover`
//! turns the second into milliseconds. It is only a hint. If it is wrong, there is one needless
//! election.
//!
//! # Snapshots, and the length of the log
//!
//! A log that only grows fills every disk, and a restart would apply all of it. So now and then a
//! node writes its table down, and forgets the entries before it (paper, section 7). The table has
//! at most 65,536 keys, which is less than 31 MB, so a snapshot is quickly taken and quickly sent.
//! A few entries are kept for followers that lag a little; those that lag more get the snapshot.
//! `node/disk/log_size` counts bytes, because entries differ in size by a factor of a thousand, and
//! keeps a data directory below [`DATA_BYTES_MAX`](node::DATA_BYTES_MAX).
//!
//! # How formats change
//!
//! Machines are updated one after the other, so for a while two builds share a log. A new build
//! writes what the old one reads, until all members have said that they read more, and none has
//! gone back for an hour. Then one entry of the log, which the old build could read, has every node
//! go on to the new formats. [`format_version`] has the argument, and says how to change a format.
//!
//! # When something breaks
//!
//! | fault | what happens |
//! |---|---|
//! | a follower crashes | nothing, as long as a majority is left; it comes back from its snapshot and log |
//! | the leader crashes | another node leads within milliseconds; clients hear of batches under way that their outcome is unknown |
//! | power cut, of one node or all | what was acknowledged was synced; a torn end of the log was not, and is removed at the start |
//! | partition | the side with a majority goes on; a leader on the other side stops serving within an election timeout |
//! | a process is paused | another node leads; when the paused one wakes, its epoch ends before its first answer |
//! | a clock is set | nothing: only monotonic clocks are read, and none is compared with another host's |
//! | slow disk | answers take longer and batches grow; heartbeats go on beside the writes; a leader gives way to a voter with a faster disk |
//! | hung disk, blocked thread | after three election timeouts without progress the node is not ready, and a leader steps down |
//! | full disk | the log lives on a reserve: releases go on, acquires are turned away, and the log is purged at once |
//! | a write or a sync fails | the node stops: a disk that failed once is not believed again |
//! | lost disk | the node joins as a new one, and replaces its former self after a delay, at most one in an hour |
//! | damaged files | a running node finds them and writes its state anew; a node that starts rebuilds itself from a leader of its cluster |
//! | a majority is lost for good | an operator begins a new cluster above the old tokens: [`recovery`], [`backup`] |
//! | a restore on several nodes | a new cluster grants nothing while another one has a leader at its addresses |
//! | old copy of a data directory | the other nodes refuse it, and it stops with a line that says so |
//! | a build that is too old | its data directory and the other nodes refuse it, and it stops with a line that says so |
//! | a defect: a task panics, an entry can't be read | the node stops; a replica that skips an entry would differ from the others |
//!
//! # What is deliberately missing
//!
//! - *Reads from followers.* There is no question about a lock that may be answered from the past.
//! - *Sessions in the log* (thesis, 6.3), which would let a request be proposed twice. Each is
//!   proposed once; if its fate is not known, the client is told so.
//! - *More than one log.* All keys share one leader and one token counter, so that tokens grow over
//!   all of them.
//! - *Protection from liars.* Nodes that share the secret trust each other, also one that was taken
//!   over.
//!
//! # Where to go on
//!
//! [`node`] for the map of its folders, [`state_machine`] for time and leases, [`transport`] for
//! the connections, and the [`engine`] crate for the locks themselves.

pub mod backup;
mod entry;
pub mod format_version;
mod incarnation;
pub mod migration;
pub mod node;
pub mod recovery;
mod replica;
mod runtime;
pub mod state_machine;
mod status;
pub mod transport;
pub mod type_config;

pub use entry::EntryContent;
pub use node::Node;
pub use replica::Replica;
pub use status::{Leader, Status};
