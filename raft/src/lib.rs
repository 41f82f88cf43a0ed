//! Consensus: makes several nodes behave like one lock table that survives failures.
//!
//! A lock service on one machine is simple: a table in memory records which client holds which key.
//! But if that machine fails, the table is lost, and a key that is still in use can be granted
//! again. So this service runs on several machines, usually three or five, and each has a full copy
//! of the table. The cluster grants locks while a majority of them is up, and every future majority
//! knows of every lock that was granted.
//!
//! The technique is state machine replication. If all nodes start with an empty table and apply the
//! same commands in the same order, they end up with the same table. The hard part is to agree on
//! the order, which is the job of the Raft protocol. Raft is described in [a very readable
//! paper][raft], and in more detail in [Diego Ongaro's thesis][thesis]. You need neither to read
//! this page, which follows a command through the cluster and then explains what can go wrong. The
//! section numbers are for further reading.
//!
//! [raft]: https://raft.github.io/raft.pdf
//! [thesis]: https://web.stanford.edu/~ouster/cgi-bin/papers/OngaroPhD.pdf
//!
//! # Raft in a minute
//!
//! Time is divided into numbered *terms*. Each term has at most one leader, because a leader needs
//! the votes of a majority and each node votes only once per term (paper, 5.2). Only the leader
//! appends to the *log*, and the followers copy it. An entry of the leader's term is *committed*
//! once a majority has it on disk, and so are all entries before it. A committed entry is never
//! lost or replaced, because a node that lacks it cannot win an election (5.4). Each node *applies*
//! the committed entries to its table, in order.
//!
//! # What openraft provides
//!
//! The [openraft] crate implements the protocol itself: elections, replication, membership changes,
//! and the decision when to send a snapshot. It needs four things from us:
//!
//! | openraft needs | we provide |
//! |---|---|
//! | storage for the log and the vote | [`storage::LogStore`], a write-ahead log |
//! | a state machine | [`StateMachine`](state_machine::StateMachine), a thin wrapper around the [`LockTable`](engine::lock_table::LockTable) |
//! | a network | [`transport`], authenticated TCP connections between the peers |
//! | types and a runtime | [`type_config`], and tokio |
//!
//! The paper leaves many practical questions to the implementer. How does a cluster start? When may
//! a leader reply to a client? How does a machine with a new disk rejoin? How long may the log
//! grow? [`node`] answers them, with one folder for each subject.
//!
//! # The path of a batch
//!
//! ```text
//!           leader                                      followers
//!  coordinator ─► propose ─► log ──────────────────────► log
//!       ▲                     │ sync                     │ sync
//!       │                     ▼                          ▼
//!       │                 committed ◄──── majority ──────┘
//!       │                     │                          (learn of it with the next message)
//!       └──── feed ◄─────── apply                      apply
//! ```
//!
//! 1. Requests collect in the leader's [coordinator](engine::coordinator) while earlier ones are in
//!    flight. Together they become one *batch*, which is one log entry. So replication and disk
//!    syncs are paid for once per batch, not once per lock (thesis, 10.2.2), and batches grow by
//!    themselves under load. The server's driver task stamps the batch with cluster time and passes
//!    it to [`Replica`], which calls [`Node::propose`].
//! 2. `node/leadership/proposals` hands the batch to openraft, which accepts it only in the term in
//!    which it was made.
//! 3. The leader writes the entry to its log and syncs it. In parallel it sends the entry to the
//!    followers, which do the same (10.2.1). No node acknowledges an entry before its sync.
//! 4. Once a majority has the entry, it is committed. The leader applies it, and the followers do
//!    so shortly afterwards.
//! 5. The lock table returns an outcome for each command, such as granted, held or released. All
//!    nodes compute the same outcomes, but only the leader has clients that wait for them. Its
//!    [`Feed`](engine::Feed) delivers them to the coordinator, in log order.
//!
//! # Why no lease ends early in a failover
//!
//! Time is replicated through the log too. A lease expires when the table applies an entry whose
//! *stamp* has reached the lease's deadline. The table never reads a clock.
//!
//! Suppose that a lease of 30 s is granted at stamp 100 s. While it runs, the leader stamps an
//! entry at least once a second. (Once a minute is enough if all grants are sticky.) The leader
//! dies just after the entry with stamp 110 s.
//!
//! A new leader takes over 1 s after that entry was stamped. It continues from 110 s, and adds the
//! time on its own monotonic clock since it applied the entry. It cannot have applied the entry
//! before the entry was stamped, so it adds at most 1 s. Cluster time is then at most 111 s, and
//! the lease has at least 19 s left.
//!
//! So cluster time can fall behind real time, which lengthens leases, but it never runs ahead. The
//! client counts its 30 s from a moment no later than the stamping of its grant, so it stops
//! relying on the lock before the table expires the lease. This assumes only that clocks run at
//! about the same rate. [`engine::applier`] has the full argument.
//!
//! # Why a deposed leader grants nothing
//!
//! A leader that is cut off from the network does not know that it has been replaced, so for a
//! while two nodes believe that they lead. But a client gets a grant or a renewal only after its
//! entry is committed, and the old leader can commit no new entry: a majority has moved on to a
//! later term, and rejects its appends.
//!
//! That leaves replies which change nothing, such as "another client holds the lock". The old
//! leader's table may be stale, so these need care too. Raft has two ways to serve a read without
//! writing to the log: checking with a majority that the node still leads (*ReadIndex*, thesis,
//! 6.4), and relying on a leader *lease* that follows from the followers' election timers (6.4.1).
//! This crate uses neither. An acquire times out only after the commit of a batch that was made
//! after the request arrived. That commit proves that the node was still the leader, without
//! relying on any clock. Under load it costs nothing, because batches are always in flight.
//!
//! The old leader could still give stale answers that need no commit, such as the holders that a
//! watch reports. It must also let its clients go, so that they can find the new leader. So a
//! process serves only during a *leader epoch* ([`LeaderEpoch`](engine::LeaderEpoch)).
//!
//! An epoch starts when the process applies an entry that it proposed itself in its current term,
//! because by then it has applied everything that was committed earlier (paper, section 8). The
//! epoch ends permanently when:
//!
//! - the leader loses contact with a majority (thesis, 6.2): no message that it sent within the
//!   last election timeout has been acknowledged by a majority;
//! - the term ends, a leadership transfer starts, or a proposal fails;
//! - the process was paused for so long that it cannot show that it still leads. The driver checks
//!   this each time it wakes, before it handles any request.
//!
//! Each batch belongs to the epoch in which it was made, and is not proposed once that epoch has
//! ended. A batch that was already in flight may still be committed by the next leader. Its outcome
//! is *indeterminate*, so the server does not report its acquires as either granted or refused: it
//! closes their sessions.
//!
//! # How a cluster starts
//!
//! Raft assumes an initial membership that all nodes agree on. Some node has to write it first, and
//! if two nodes do so independently, there are two clusters that can both grant the same key with
//! token 1. So the nodes in `CLUSTER_PEERS` first agree on one cluster: all of them must be
//! reachable, and all must take part in both rounds, the promise and the confirmation. This is
//! Paxos with the full membership as the quorum. By default it starts only on an operator's
//! `ticketing bootstrap`, because nodes cannot tell a first start from volumes that failed to
//! mount. `node/bootstrap` has the rules and the proof.
//!
//! # How nodes join and leave
//!
//! A node is identified by its data, not by its address. A node that has lost its disk has
//! forgotten its votes, so it returns as a *new* node with a new id. At first it is a *learner*,
//! which receives the log but does not vote (thesis, 4.2.1). After it has caught up, it replaces
//! the voter that had its address, in one change that needs a majority of both the old and the new
//! members (paper, section 6). The old id is never admitted again. A node at a new address remains
//! a learner until an operator promotes it. `node/membership` makes these decisions.
//!
//! The dangerous case is a node that has lost data without knowing it, such as a virtual machine
//! that was reset to a snapshot, or a volume that was restored from a backup. It has the right id,
//! and would vote as if nothing had happened. Raft cannot detect that, because it assumes that
//! disks never go back in time. So each data directory has an *incarnation*, a counter that grows
//! as the node runs and that its peers remember. A node takes part in Raft only after a majority
//! has confirmed that its data is current. The module `incarnation` has the argument, and lists the
//! cases that it cannot detect.
//!
//! # How a failed leader is replaced
//!
//! openraft starts an election when a follower has received nothing from its leader for one and a
//! half to two election timeouts, which is 1.5 to 2 s by default. Before a node requests votes, it
//! checks that it would get them (*pre-vote*; thesis, 9.6). So a node that was cut off does not
//! depose a healthy leader when it returns.
//!
//! Holders cannot renew while there is no leader, so a voter starts the election sooner when it has
//! better evidence than the timer. These cases are all in `node/leadership`:
//!
//! - **The leader's process crashed or was restarted** (`failover`). Its operating system closes
//!   its sockets and refuses new connections at once. The followers check with each other, and if a
//!   majority has seen the same, they elect a new leader within milliseconds.
//! - **The leader is silent** (`silence`), because its host lost power, froze or was cut off. When
//!   a heartbeat is overdue, each voter probes the leader. If a majority gets neither a heartbeat
//!   nor a reply, the election starts, by default after about 450 ms if the network and the disks
//!   are fast.
//! - **There is no leader**, because all nodes have restarted (`first_election`), or an outage has
//!   just ended (`leaderless`).
//!
//! Each of these only requests an ordinary election with pre-vote, which Raft allows at any time.
//! So safety depends on none of them, and a false alarm costs one needless election.
//!
//! # Snapshots and the size of the log
//!
//! A log that only grows would fill the disk, and a restart would have to replay all of it. So from
//! time to time a node saves its table as a snapshot, and purges the entries that the snapshot
//! covers (paper, section 7). The table is bounded and encodes to less than 31 MB, so a snapshot is
//! quick to take and to send. A few entries are kept for followers that lag slightly, and those
//! that lag further get the snapshot. `node/disk/log_size` measures the log in bytes, because
//! entries vary in size by a factor of a thousand. It keeps a data directory below
//! [`DATA_BYTES_MAX`](node::DATA_BYTES_MAX).
//!
//! # How formats change
//!
//! Nodes are upgraded one at a time, so for a while two builds share one log. The new build keeps
//! writing the old formats until every member has reported, for an hour by default, that it can
//! read the new ones. Until then you can roll back. The leader then commits one entry, itself in
//! the old format, that switches every node to the new formats. [`format_version`] has the argument
//! and the cases that skip the wait, and explains how to change a format.
//!
//! # When something breaks
//!
//! | fault | what happens |
//! |---|---|
//! | a follower crashes | the cluster continues while it has a majority; the follower restarts from its snapshot and log |
//! | the leader crashes | another node leads within milliseconds; the outcome of requests in flight is unknown |
//! | the leader's host goes silent | another node leads after about half an election timeout |
//! | a power cut, on one node or all | everything that was acknowledged had been synced; the last write to the log may be torn, and is removed at startup (see [`storage`]) |
//! | a network partition | the side with a majority continues; a leader on the other side stops serving within an election timeout |
//! | the leader's process is paused | another node leads; when the paused one wakes, its epoch ends before it handles a request |
//! | a wall clock is changed | leases and elections are unaffected, because they use only monotonic clocks |
//! | a slow disk | replies take longer and batches grow; heartbeats do not wait for writes; a leader hands over to a voter with a faster disk |
//! | a hung disk or a blocked thread | after three election timeouts without progress the node reports that it is not ready, and a leader steps down |
//! | a full disk | the log uses its reserve of spare files and is purged early; acquires are refused, but releases continue |
//! | a write or a sync fails | the node stops, because it can no longer tell what is on its disk |
//! | a lost disk | the node joins under a new id and replaces its old one after a delay, at most one node per hour by default |
//! | corrupt files | a running node rewrites them from its state in memory; a starting node rebuilds itself from a leader of its cluster |
//! | a majority is lost permanently | an operator starts a new cluster whose tokens are above the old ones: [`recovery`], [`backup`] |
//! | a backup is restored on several nodes | a new cluster grants nothing while another one has a leader at its addresses |
//! | an old copy of a data directory | the other nodes refuse the node, and it stops with a message that explains why |
//! | a build that is too old | it refuses the data directory, or its peers refuse it; it stops with a message that explains why |
//! | a bug: a task panics, or an entry cannot be decoded | the node stops, because a replica that skipped an entry would diverge from the others |
//!
//! # What is deliberately left out
//!
//! - *Reads from followers.* A follower's table may be stale, so it never decides whether a client
//!   gets or keeps a lock. It serves only for information, such as an operator's list of locks.
//! - *Client sessions in the log* (thesis, 6.3), which would make it safe to propose a request
//!   twice. Each request is proposed once. If its outcome is unknown, the client has to handle
//!   that.
//! - *Sharding.* All keys share one log, one leader and one token counter, so tokens increase
//!   across all keys.
//! - *Byzantine fault tolerance.* Nodes that share the cluster secret trust each other, even if one
//!   has been compromised.
//!
//! # Where to read next
//!
//! [`node`] has a map of its folders, [`state_machine`] connects the lock table to openraft, and
//! [`transport`] follows an append to a follower and back. The locks themselves are in the
//! [`engine`] crate.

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
