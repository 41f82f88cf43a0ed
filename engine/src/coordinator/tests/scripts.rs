//! Runs the golden scripts in `testscripts/coordinator`. `UPDATE_GOLDENFILES=1` rewrites their
//! expected output, so review the diff before you commit it.
//!
//! Every script begins with a cluster of three nodes, of which the first, `me:1`, serves. A command
//! acts on that node, or on another with the prefix `n2:` or `n3:`. Times are in seconds.
//!
//! - `coordinator [single] [key_waiters=N] [waiters=N] [acquires=N] [keys=N]`: starts over with one
//!   that is not active and has these limits
//! - `elect`: the node wins an election, and its epoch begins with a new entry of the log;
//!   `activate`: it wins one and applies the log until it serves
//! - `leader own|unknown|ADDRESS`, `revoke [EPOCH]`, `disk low|roomy`: changes the status
//! - `stop`, `restart`; `install`: the node installs a snapshot from the one that is furthest ahead
//! - `restore floor=N quarantine=S`: the node restarts from a backup of its table
//! - `open SESSION..`, `ended SESSION [last=REASON]`, `close SESSION..`
//! - `acquire SESSION KEY [wait=S] [lease=S] [owner=N] [late=S]`, where `late` is how long ago the
//!   request was read; `release SESSION KEY token=N`
//! - level 2: `switch`; `hello SESSION..`; `acquire` with `claim=N [attempt=N] [limit=N]
//!   [label=TEXT]`; `renew SESSION KEY token=N claim=N [lease=S]`;
//!   `withdraw SESSION KEY claim=N [token=N]`;
//!   `watch SESSION KEY [wait=S] [after=VERSION]`, by default after the session's last `holders`;
//!   `written SESSION..`, after a long list of holders
//! - level 3: `ping SESSION..`, `silent SESSION..`, `has_waiters SESSION`
//! - sticky grants: `acquire` with `holder=NAME`; `stick SESSION KEY holder=NAME
//!   [seconds=S|forever]
//!   [token=N claim=N] [label=TEXT]`; `unstick SESSION KEY holder=NAME [token=N]`;
//!   `acquire_by_name SESSION KEY holder=NAME seconds=S [limit=N] [label=TEXT]`;
//!   `look_up SESSION KEY holder=NAME seconds=S`;
//!   `begin|begin_once|finish SESSION KEY id=ID token=N claim=N [seconds=S] [label=TEXT]`; `sticky`
//! - level 4: `level_4`; or `format_3` first, and then `format_4`, which appends the switch
//! - further arguments of a request are its attributes; `named` answers the oldest naming
//! - `wall SECONDS`; `retire KEY`; `jobs`; `queue KEY`; `slots SESSION KEY`, of the last `holders`
//! - `identity SESSION [name=NAME] [only=acquire|release] [max_keys=N] [max_hold=S]`: limits what a
//!   session may do
//! - `undelivered KEY token=N`, `force KEY token=N`
//! - `take [max=N]`: a batch goes into the log; `apply`: the oldest is applied; `commit`: both,
//!   until nothing is left; `lose N`: the newest ones never commit
//! - `at T`: advances the time without an event; `tick [T]`: advances it and sends a tick
//! - `serve T`: advances the time to just before T, and commits all stamps that are due until then
//! - `foreign stamp=T|end`: appends another leader's batch with this stamp, or with the last
//!   possible one
//! - `gauges`, `metrics`, `wakeup`

use std::collections::{BTreeMap, VecDeque};
use std::error::Error;
use std::fmt::Write as _;
use std::sync::Arc;

use crate::lock_table::{Batch, Command, STAMP_MAX, Stamp, TokenFloor};
use crate::{LeaderEpoch, Leadership};
use goldenscript::{ArgumentConsumer, Context, Runner};
use wire::{Attributes, Envelope, Holders, Key, Owner, Reason, Reply, Request, Token};

use super::requests::{Outcome, parse};
use super::world::{IDENTITY, ROOMY, World, opened, requester};
use crate::coordinator::{Effect, Event, Limits, Naming, SessionId};
use crate::identity::{Identity, Quota, Right};
use crate::testscripts::{claim_number, parse_time, play, time};

/// The world, the newest list that each session got for each key, and the unanswered namings.
pub(super) struct Script(
    World,
    BTreeMap<(SessionId, Key), Arc<Holders>>,
    VecDeque<Naming>,
);

impl Script {
    pub(super) fn new() -> Self {
        let mut world = World::new(Some("me:1"), ROOMY, 65_536);
        world.lead(Leadership::Own);
        world.activate();
        Self(world, BTreeMap::new(), VecDeque::new())
    }

    fn start_over(&mut self, args: &mut ArgumentConsumer<'_>) -> Outcome<()> {
        let mut limit = |name, default| -> Outcome<usize> {
            Ok(args.take_key(name).map_or(Ok(default), str::parse)?)
        };
        let limits = Limits {
            waiters_per_key_max: limit("key_waiters", ROOMY.waiters_per_key_max)?,
            waiters_max: limit("waiters", ROOMY.waiters_max)?,
            acquires_in_flight_max: limit("acquires", ROOMY.acquires_in_flight_max)?,
            ..ROOMY
        };
        let active_keys_max = limit("keys", 65_536)?;
        let own = match args.next_pos() {
            Some("single") => None,
            _ => Some("me:1"),
        };
        self.0 = World::new(own, limits, u32::try_from(active_keys_max)?);
        Ok(())
    }

    /// The event that a command stands for, if it is one.
    fn event(&mut self, name: &str, args: &mut ArgumentConsumer<'_>) -> Outcome<Option<Event>> {
        Ok(Some(match name {
            "acquire" | "release" | "renew" | "withdraw" | "watch" | "stick" | "unstick"
            | "acquire_by_name" | "look_up" | "begin" | "begin_once" | "finish" => {
                let (session, key) = (session(args)?, key(args)?);
                let seen = self.1.get(&(session, key.clone())).map(|it| it.version());
                let mut args = BTreeMap::from_iter(std::iter::from_fn(|| args.next_key()));
                Event::Request {
                    session,
                    arrived: self.0.clock() - args.remove("late").map_or(Ok(0), parse_time)?,
                    request: parse(name, key, &mut args, seen.unwrap_or_default())?,
                }
            }
            "identity" => {
                let session = session(args)?;
                let mut identity =
                    Identity::unrestricted(args.take_key("name").unwrap_or(IDENTITY));
                match args.take_key("only") {
                    Some("acquire") => identity.rights = vec![Right::Acquire],
                    Some("release") => identity.rights = vec![Right::Release],
                    Some(other) => return Err(format!("no such right: {other}").into()),
                    None => {}
                }
                let keys_max = number(args, "max_keys", usize::MAX)?;
                identity.quota = Some(Quota {
                    keys_max,
                    waiters_max: usize::MAX,
                });
                identity.hold_seconds_max =
                    args.take_key("max_hold").map(str::parse).transpose()?;
                Event::IdentityChanged(session, requester(identity))
            }
            "ended" => Event::InputEnded {
                session: session(args)?,
                last: args.take_key("last").map(reason).transpose()?,
            },
            "undelivered" => Event::Undelivered {
                key: key(args)?,
                token: token(args)?,
            },
            "force" => Event::ForcedRelease {
                key: key(args)?,
                token: token(args)?,
            },
            "named" => {
                let naming = self.2.pop_front().ok_or("no naming waits")?;
                let run = Attributes::default().with("id", naming.call.now);
                Event::Named(naming.session, naming.reply(Ok(run)))
            }
            "wall" => Event::WallClock(positional(args)?.parse::<u64>()? * 1_000),
            "retire" => Event::Retire(key(args)?),
            "level_4" => Event::FormatVersion(4),
            "format_5" => Event::FormatVersion(5),
            "stop" => Event::Stopping,
            _ => return Ok(None),
        }))
    }

    /// Describes effects, and remembers the lists and namings in them.
    fn note(&mut self, effects: &[Effect]) -> String {
        for effect in effects {
            if let Effect::Reply(id, reply) = effect
                && let Reply::Holders { holders, key, .. } = &reply.message
            {
                self.1.insert((*id, key.clone()), Arc::clone(holders));
            } else if let Effect::Name(naming) = effect {
                self.2.push_back((**naming).clone());
            }
        }
        describe(effects)
    }

    /// One event for each session that is named.
    fn each(
        &mut self,
        args: &mut ArgumentConsumer<'_>,
        event: impl Fn(SessionId) -> Event,
    ) -> Outcome<String> {
        let mut output = String::new();
        while let Some(name) = args.next_pos() {
            let effects = self.0.handle(event(parse_session(name)?));
            output.push_str(&describe(&effects));
        }
        Ok(output)
    }

    fn take(&mut self, commands_max: usize) -> Option<String> {
        let batch = self.0.take(commands_max)?;
        Some(describe_batch(&batch))
    }

    fn apply(&mut self) -> Option<String> {
        let version = self.0.node().version;
        let applied = self.0.apply()?;
        let effects = self.note(&applied.effects);
        Some(match applied.batch {
            Some((batch, _)) => format!("applied {}\n{effects}", batch.sequence),
            None if self.0.node().version > version => format!("applied the switch\n{effects}"),
            None => format!("applied an activation\n{effects}"),
        })
    }

    fn commit(&mut self) -> String {
        let mut output = String::new();
        loop {
            let taken = self.take(usize::MAX);
            let applied = self.apply();
            if taken.is_none() && applied.is_none() {
                return output;
            }
            output.extend(taken);
            output.extend(applied);
        }
    }

    fn queue(&self, key: &Key) -> String {
        let inspection = self.0.node().coordinator.inspect(0, key, Token::new(0), 99);
        let waiters = inspection.queue.iter().map(|waiter| {
            let claim = waiter.applicant.claim.map_or(0, claim_number);
            let urgent = if waiter.is_urgent { " urgent" } else { "" };
            let endless = if waiter.is_endless { " forever" } else { "" };
            format!("{claim}{urgent}{endless}")
        });
        format!("queue: [{}]", Vec::from_iter(waiters).join(", "))
    }

    fn jobs(&self) -> String {
        let table = self.0.node().table();
        let jobs = table.jobs("", table.now()).jobs.into_iter().map(|listed| {
            let (job, state) = (&listed.job, listed.run_state().as_str());
            let start = job.latest.started_at.map(|at| at.0);
            let due = job.due.map(|due| (due.at.0, due.grace_seconds));
            format!("{} {state} start={start:?} due={due:?}", job.key)
        });
        format!("jobs: [{}]", Vec::from_iter(jobs).join(", "))
    }

    fn gauges(&self) -> String {
        let gauges = self.0.node().coordinator.gauges();
        format!(
            "sessions={} waiters={} acquires_in_flight={} releases_in_flight={} active_keys={} \
             pending={} batches_in_flight={}\n",
            gauges.sessions,
            gauges.waiters,
            gauges.acquires_in_flight,
            gauges.releases_in_flight,
            gauges.active_keys,
            gauges.pending,
            gauges.batches_in_flight,
        )
    }

    fn metrics(&self) -> String {
        let coordinator = &self.0.node().coordinator;
        let metrics = coordinator.metrics();
        format!(
            "expired={} given_back={} waited={} held={} queues={:?} batches={}\n{:?}",
            metrics.expired,
            metrics.given_back,
            time(metrics.waits.sum()),
            time(metrics.holds.sum()),
            coordinator.longest_queues(1),
            coordinator.batches_in_flight(),
            metrics.busy,
        )
    }
}

impl Runner for Script {
    type Command = goldenscript::Command;

    fn run(&mut self, command: &goldenscript::Command, context: &Context) -> Outcome<String> {
        self.0.here = match context.prefix.as_deref() {
            None => 0,
            Some("n2") => 1,
            Some("n3") => 2,
            Some(other) => return Err(format!("no such node: {other}").into()),
        };
        let mut args = command.consume_args();
        let event = self.event(&command.name, &mut args)?;
        let output = match command.name.as_str() {
            _ if event.is_some() => {
                let effects = self.0.handle(event.expect("just looked"));
                self.note(&effects)
            }
            "coordinator" => {
                self.start_over(&mut args)?;
                String::new()
            }
            "leader" => {
                let leadership = match positional(&mut args)? {
                    "own" => Leadership::Own,
                    "unknown" => Leadership::Unknown,
                    address => Leadership::Other(address.to_owned()),
                };
                describe(&self.0.lead(leadership))
            }
            "activate" => describe(&self.0.activate()),
            "revoke" => describe(&match args.next_pos() {
                Some(epoch) => self.0.revoke_until(LeaderEpoch(epoch.parse()?)),
                None => self.0.revoke(),
            }),
            "switch" => describe(&self.0.switch()),
            "format_4" => {
                self.0.append_switch();
                String::new()
            }
            "format_3" => {
                self.0.begin_in_format_3();
                String::new()
            }
            "slots" => format!(
                "{:?}",
                self.1[&(session(&mut args)?, key(&mut args)?)].slots()
            ),
            "queue" => self.queue(&key(&mut args)?),
            "jobs" => self.jobs(),
            "hello" => self.each(&mut args, |session| Event::Request {
                session,
                arrived: 0,
                request: Request::Hello.into(),
            })?,
            "ping" => self.each(&mut args, |session| Event::Request {
                session,
                arrived: 0,
                request: Request::Ping.into(),
            })?,
            "silent" => self.each(&mut args, Event::Silent)?,
            "written" => self.each(&mut args, Event::ListWritten)?,
            "has_waiters" => {
                let coordinator = &self.0.node().coordinator;
                (coordinator.waiters_of(session(&mut args)?) > 0).to_string()
            }
            "open" => self.each(&mut args, opened)?,
            "close" => self.each(&mut args, Event::Closed)?,
            "take" => {
                let commands_max = number(&mut args, "max", usize::MAX)?;
                self.take(commands_max).unwrap_or("nothing\n".to_owned())
            }
            "apply" => self.apply().ok_or("the log is empty")?,
            "commit" => self.commit(),
            "lose" => {
                self.0.lose(positional(&mut args)?.parse()?);
                String::new()
            }
            "at" => {
                self.0.now = parse_time(positional(&mut args)?)?;
                String::new()
            }
            "tick" => {
                if let Some(at) = args.next_pos() {
                    self.0.now = parse_time(at)?;
                }
                describe(&self.0.handle(Event::Tick))
            }
            "serve" => {
                let (end, mut output) = (parse_time(positional(&mut args)?)?, String::new());
                while let Some(at) = self.0.wakeup().filter(|at| *at < end) {
                    self.0.now = self.0.now.max(at);
                    output += &describe(&self.0.handle(Event::Tick));
                    output += &self.commit();
                }
                output
            }
            "foreign" => {
                self.0.append_foreign(match args.take_key("stamp") {
                    Some("end") | None => STAMP_MAX,
                    Some(at) => Stamp(parse_time(at)?),
                });
                String::new()
            }
            "elect" => {
                self.0.elect();
                String::new()
            }
            "restart" => {
                self.0.restart();
                String::new()
            }
            "restore" => {
                self.0.restore(TokenFloor {
                    token: number(&mut args, "floor", 0)?,
                    quarantine_seconds: number(&mut args, "quarantine", 0)?,
                });
                String::new()
            }
            "install" => {
                self.0.install();
                String::new()
            }
            "disk" => describe(&self.0.fill_disk(positional(&mut args)? == "low")),
            "gauges" => self.gauges(),
            "sticky" => {
                let node = self.0.node();
                let (places, blocked) = (
                    node.table().summary().sticky_grants,
                    node.coordinator.gauges().endless_with_waiters,
                );
                format!("places={places} endless_with_waiters={blocked}")
            }
            "metrics" => self.metrics(),
            "wakeup" => {
                let wakeup = self.0.node().coordinator.wakeup();
                wakeup.map_or("none".to_owned(), time)
            }
            unknown => return Err(format!("no such command: {unknown}").into()),
        };
        args.reject_next()?;
        Ok(output)
    }
}

/// The commands of a batch, in one line.
fn describe_batch(batch: &Batch) -> String {
    let mut output = format!("batch {} at {}:", batch.sequence, time(batch.stamp.0));
    if batch.commands.is_empty() {
        output.push_str(" nothing");
    }
    for (index, command) in batch.commands.iter().enumerate() {
        let comma = if index == 0 { "" } else { "," };
        match command {
            Command::Acquire { key, lease } => {
                write!(output, "{comma} acquire {key} lease={}", lease.seconds())
            }
            Command::AcquireAs {
                key,
                lease,
                applicant,
                ..
            } => {
                let claim = applicant.claim.map_or(0, claim_number);
                let (lease, attempt) = (lease.seconds(), applicant.attempt);
                write!(
                    output,
                    "{comma} acquire {key} lease={lease} claim={claim}.{attempt}"
                )
            }
            Command::Release { key, token, next } => {
                assert_eq!(*next, None, "a hand-over is a command of its own");
                write!(output, "{comma} release {key} token={token}")
            }
            Command::Force { key, token } => write!(output, "{comma} force {key} token={token}"),
            Command::Stick(stick) => write!(output, "{comma} stick {} {}", stick.key, stick.holder),
            Command::Unstick { key, holder, .. } => {
                write!(output, "{comma} unstick {key} {}", holder.0)
            }
            Command::Retire { key } => write!(output, "{comma} retire {key}"),
            Command::Run(run) | Command::RunWith(run, _) | Command::RunWithExtras(run, ..) => {
                write!(output, "{comma} {:?} {}", run.step, run.record)
            }
            Command::Renew { key, token, .. } => {
                write!(output, "{comma} renew {key} token={token}")
            }
            Command::Withdraw { key, claim, .. } => {
                write!(
                    output,
                    "{comma} withdraw {key} claim={}",
                    claim_number(*claim)
                )
            }
        }
        .expect("a string takes it");
    }
    output.push('\n');
    output
}

/// Formats effects, one on each line. Equal ones in a row are counted.
fn describe(effects: &[Effect]) -> String {
    let mut output = String::new();
    // `Effect::Waited` is only for the history.
    let is_shown = |effect: &&Effect| !matches!(effect, Effect::Waited(_));
    let effects = Vec::from_iter(effects.iter().filter(is_shown));
    for equal in effects.chunk_by(|one, other| one == other) {
        output.push_str(&describe_effect(equal[0]));
        if equal.len() > 1 {
            write!(output, " ({} times)", equal.len()).expect("a string takes it");
        }
        output.push('\n');
    }
    output
}

fn describe_effect(effect: &Effect) -> String {
    match effect {
        Effect::Reply(SessionId(id), reply) => format!("s{id}: {}", describe_envelope(reply)),
        Effect::Name(naming) => format!("name {:?}", naming.call),
        Effect::Finish(SessionId(id), None) => format!("s{id}: finish"),
        Effect::Finish(SessionId(id), Some(last)) => {
            format!("s{id}: finish after {}", describe_reply(last))
        }
        Effect::Close(SessionId(id)) => format!("s{id}: close"),
        Effect::ReleaseSettled => "release settled".to_owned(),
        Effect::Expired { key, token, .. } => format!("expired {key} token={token}"),
        Effect::Waited(_) => unreachable!("it is not shown"),
        Effect::Denied { denial, .. } => format!("denied by {}", denial.as_str()),
    }
}

fn describe_envelope(reply: &Envelope<Reply>) -> String {
    let frames = reply.attributes.frames().lines();
    frames.fold(describe_reply(&reply.message), |all, it| all + " " + it)
}

fn describe_reply(reply: &Reply) -> String {
    let owned = |what: &str, owner: &Owner, key: &Key| match owner {
        Owner(0) => format!("{what} {key}"),
        Owner(owner) => format!("{what} {key} owner={owner}"),
    };
    match reply {
        Reply::Granted { token, owner, key } => {
            format!("{} token={token}", owned("granted", owner, key))
        }
        Reply::TimedOut { owner, key } => owned("timed out", owner, key),
        Reply::Busy { owner, key } => owned("busy", owner, key),
        Reply::Released { token, key } => format!("released {key} token={token}"),
        Reply::NotCurrent { token, key } => format!("not current {key} token={token}"),
        Reply::Level(level) => format!("level {}", *level as u8),
        Reply::Claimed {
            token,
            owner,
            waited_ms,
            key,
        } => {
            format!(
                "{} token={token} waited_ms={waited_ms}",
                owned("granted", owner, key)
            )
        }
        Reply::Refused { owner, cause, key } => {
            format!("{}: {}", owned("refused", owner, key), cause.as_str())
        }
        Reply::Renewed {
            owner,
            lease_ms,
            key,
        } => format!("{} lease_ms={lease_ms}", owned("renewed", owner, key)),
        Reply::Withdrawn {
            owner,
            released,
            key,
        } => format!("{} released={released}", owned("withdrawn", owner, key)),
        Reply::Holders {
            owner,
            holders,
            key,
        } => {
            let holders = holders.iter().map(|(token, label)| (token.get(), label));
            format!(
                "{} {:?}",
                owned("holders of", owner, key),
                holders.collect::<Vec<_>>()
            )
        }
        Reply::Sticky {
            owner,
            token,
            left_ms,
            durable,
            key,
        } => {
            let left = match *left_ms {
                Reply::NO_END => "forever".to_owned(),
                left_ms => format!("left_ms={left_ms}"),
            };
            format!(
                "{} token={token} {left} durable={durable}",
                owned("sticky", owner, key)
            )
        }
        Reply::Run {
            owner,
            recorded,
            key,
            label,
            ..
        } => format!("{} recorded={recorded} {label:?}", owned("run", owner, key)),
        Reply::Moved(address) => format!("moved {address}"),
        Reply::Leader(address) => format!("leader {address}"),
        Reply::Error(reason) => format!("error {}", name_of(*reason)),
    }
}

fn name_of(reason: Reason) -> &'static str {
    match reason {
        Reason::BadOp => "bad_op",
        Reason::NoLeader => "no_leader",
        Reason::NotActive => "not_active",
        other => unreachable!("no script says {other:?}"),
    }
}

fn reason(text: &str) -> Outcome<Reason> {
    match text {
        "bad_op" => Ok(Reason::BadOp),
        other => Err(format!("no such reason: {other}").into()),
    }
}

fn positional<'a>(args: &mut ArgumentConsumer<'a>) -> Outcome<&'a str> {
    args.next_pos()
        .ok_or_else(|| "an argument is missing".into())
}

fn session(args: &mut ArgumentConsumer<'_>) -> Outcome<SessionId> {
    parse_session(positional(args)?)
}

fn parse_session(name: &str) -> Outcome<SessionId> {
    let number = name.strip_prefix('s').ok_or("sessions are named s1, s2")?;
    Ok(SessionId(number.parse()?))
}

fn key(args: &mut ArgumentConsumer<'_>) -> Outcome<Key> {
    Ok(positional(args)?.parse()?)
}

fn token(args: &mut ArgumentConsumer<'_>) -> Outcome<Token> {
    let text = args.take_key("token").ok_or("a token is missing")?;
    Ok(Token::new(text.parse()?))
}

fn number<T>(args: &mut ArgumentConsumer<'_>, name: &str, default: T) -> Outcome<T>
where
    T: std::str::FromStr<Err: Error + 'static>,
{
    match args.take_key(name) {
        Some(text) => Ok(text.parse()?),
        None => Ok(default),
    }
}

#[test]
fn every_script_plays_as_written() {
    play("coordinator", Script::new);
}
