//! Every order of events on one connection, shortest first: for two acquires and a release at
//! level 1, and for two acquires under claims and a renewal at level 4.
//!
//! The real table runs between callers and a server that knows only the frames. A table has
//! channels and can't be copied, so each order is played from the start. `SIMULATION_DEPTH` sets
//! the number of steps.

use std::sync::Mutex;

use tokio::sync::oneshot::error::TryRecvError;
use tokio::sync::{Semaphore, oneshot};
use wire::envelope::decode_request;
use wire::{Claim, Decode, Label, Lease, Level, Limit, Request};

use super::*;
use crate::call::backlog::EndingClaim;
use crate::call::claim::{BackgroundWithdrawal, CallClaim, ClaimTerms};
use crate::call::request::{
    AcquireCall, RELEASE_TIMEOUT, ReleaseCall, ReleaseCaller, Repeatable, RepeatableCall,
};

const DEPTH: usize = 7;

/// The waits of the acquires: one ends before the first probe, and one after it.
const WAITS: [Duration; 2] = [Duration::from_millis(700), Duration::from_secs(3)];

const RELEASED: Token = Token::new(9);
const RENEWAL: Owner = Owner(9);

/// The time after its deadline within which a caller is promised an answer.
const LATE_MAX: Duration = Duration::from_millis(500);

/// Acquires are named by their index in [`WAITS`].
#[derive(Clone, Copy, Debug)]
enum Step {
    Acquire(usize),
    Release,
    Renew,
    DropCaller(usize),
    Write,
    Grant(usize),
    TimeOut(usize),
    /// The server has received the withdrawal of this acquire.
    Overtake(usize),
    AnswerRelease,
    AnswerRenewal,
    /// Time goes on to the table's next timer.
    Tick,
    Supersede,
    Close,
    Refuse,
    Lose,
    /// The connection is lost, and the socket took no byte of the last write.
    LoseWrite,
}

#[derive(Default)]
struct BackgroundReleases(Mutex<Vec<Token>>);

impl BackgroundRelease for BackgroundReleases {
    fn release_in_background(&self, _: Key, token: Token, _: Option<EndingClaim>) {
        self.0.lock().unwrap().push(token);
    }
}

#[derive(Default)]
struct Withdrawals(Mutex<Vec<Claim>>);

impl BackgroundWithdrawal for Withdrawals {
    fn withdraw_in_background(&self, _: Key, claim: EndingClaim) {
        self.0.lock().unwrap().push(claim.secret);
    }
}

/// The knowledge of the caller and of the server about one call.
struct Observed<T> {
    /// `None` once the caller has its answer or is gone.
    caller: Option<oneshot::Receiver<Result<T, Error>>>,
    deadline: Instant,
    sent: Option<SentFrame>,
    is_answered: bool,
}

impl<T> Observed<T> {
    fn new(caller: oneshot::Receiver<Result<T, Error>>, deadline: Instant) -> Self {
        Self {
            caller: Some(caller),
            deadline,
            sent: None,
            is_answered: false,
        }
    }

    fn is_at_server(&self) -> bool {
        self.sent.is_some() && !self.is_answered
    }

    fn note_frame(&mut self, frame: SentFrame) {
        assert!(self.caller.is_some(), "a call is sent after its end");
        assert!(self.sent.replace(frame).is_none(), "a call is sent twice");
    }

    fn forget_frame_from(&mut self, offset: u64) {
        self.sent = self.sent.filter(|sent| sent.offset < offset);
    }

    /// Returns the answer that has reached the caller since the last look.
    fn take_answer(&mut self, now: Instant) -> Option<Result<T, Error>> {
        let answer = self.caller.as_mut()?.try_recv();
        assert!(
            !matches!(answer, Err(TryRecvError::Closed)),
            "a call is lost"
        );
        let answer = answer.ok()?;
        assert!(now <= self.deadline + LATE_MAX, "an answer is late");
        self.caller = None;
        Some(answer)
    }
}

/// One connection with its callers and its server.
struct Trial {
    level: Level,
    steps: Vec<Step>,
    now: Instant,
    /// `None` once the connection has ended.
    table: Option<PendingRequests>,
    permits: Arc<Semaphore>,
    background: Arc<BackgroundReleases>,
    acquires: [Option<Observed<Grant>>; 2],
    /// The second one is that of a call which retries.
    claims: [Arc<CallClaim>; 2],
    withdrawals: Arc<Withdrawals>,
    /// For each acquire, whether its caller got a ticket, and whether it was granted without that.
    kept: [bool; 2],
    orphaned: [bool; 2],
    release: Option<Observed<ReleaseOutcome>>,
    renewal: Option<Observed<LeaseValidity>>,
    /// The releases and probes that the server has not answered.
    at_server: VecDeque<(wire::Release, ClockReading)>,
    /// The sending of the last release that the server answered. Its next decision is no earlier.
    decided_after: Option<ClockReading>,
    /// The offsets of the bytes of the last write.
    last_write: std::ops::Range<u64>,
    handed_on: Vec<Call>,
}

fn key() -> Key {
    "k".parse().unwrap()
}

fn owner(index: usize) -> Owner {
    Owner(index as u64)
}

impl Trial {
    fn new(level: Level) -> Self {
        let (now, background) = (Instant::now(), Arc::<BackgroundReleases>::default());
        let round_trip = Duration::from_secs(1);
        let mut table = PendingRequests::new(
            background.clone(),
            Clock::Paused(now),
            true,
            round_trip,
            now,
        );
        table.negotiation.offered(level);
        table.negotiation.declined();
        let withdrawals = Arc::<Withdrawals>::default();
        let claims = [false, true].map(|retries| {
            let terms = ClaimTerms {
                limit: Limit::EXCLUSIVE,
                label: Label::default(),
                needs_claim: false,
                holder: None,
                retries,
                backlog: None,
                is_urgent: false,
                forever_from: None,
            };
            CallClaim::draw(withdrawals.clone(), key(), terms).unwrap()
        });
        Self {
            level,
            claims,
            withdrawals,
            kept: [false; 2],
            orphaned: [false; 2],
            renewal: None,
            steps: Vec::new(),
            now,
            table: Some(table),
            permits: Arc::new(Semaphore::new(3)),
            background,
            acquires: [None, None],
            release: None,
            at_server: VecDeque::new(),
            decided_after: None,
            last_write: 0..0,
            handed_on: Vec::new(),
        }
    }

    fn table(&mut self) -> &mut PendingRequests {
        self.table.as_mut().unwrap()
    }

    fn acquire(&mut self, index: usize) -> &mut Observed<Grant> {
        self.acquires[index].as_mut().unwrap()
    }

    fn is_withdrawn(&self, index: usize) -> bool {
        let withdrawn = self.withdrawals.0.lock().unwrap();
        withdrawn.contains(&self.claims[index].secret)
    }

    fn possible_steps(&self) -> Vec<Step> {
        let Some(table) = &self.table else {
            return Vec::new();
        };
        let release_waits = self
            .release
            .as_ref()
            .is_some_and(|call| call.caller.is_some());
        let is_level4 = self.level == Level::Four;
        let has_superseded = self
            .steps
            .iter()
            .any(|step| matches!(step, Step::Supersede));
        let has_requests = table.acquires.has_callers() || table.repeatables.len() > 0;
        let mut steps = vec![
            (Step::Release, !is_level4 && self.release.is_none()),
            (Step::Renew, is_level4 && self.renewal.is_none()),
            (
                Step::AnswerRenewal,
                self.renewal.as_ref().is_some_and(Observed::is_at_server),
            ),
            (Step::Write, table.has_output(self.now)),
            (Step::AnswerRelease, !self.at_server.is_empty()),
            (Step::Tick, table.next_tick(self.now).is_some()),
            (
                Step::Supersede,
                (release_waits || is_level4 && has_requests) && !has_superseded,
            ),
            (Step::Close, table.acquires.has_callers()),
            (Step::Refuse, true),
            (Step::Lose, true),
            (
                Step::LoseWrite,
                matches!(self.steps.last(), Some(Step::Write)),
            ),
        ];
        for (index, acquire) in self.acquires.iter().enumerate() {
            match acquire {
                None => steps.push((Step::Acquire(index), true)),
                Some(call) => steps.extend([
                    (Step::DropCaller(index), call.caller.is_some()),
                    (Step::Grant(index), call.is_at_server()),
                    (Step::TimeOut(index), call.is_at_server()),
                    (
                        Step::Overtake(index),
                        call.is_at_server() && self.is_withdrawn(index),
                    ),
                ]),
            }
        }
        steps
            .into_iter()
            .filter_map(|(step, is_possible)| is_possible.then_some(step))
            .collect()
    }

    fn take(&mut self, step: Step) {
        self.steps.push(step);
        let now = self.now;
        match step {
            Step::Acquire(index) => self.call_acquire(index),
            Step::Release => self.call_release(),
            Step::Renew => self.call_renew(),
            Step::AnswerRenewal => self.answer_renewal(),
            Step::Overtake(index) => self.overtake(index),
            Step::DropCaller(index) => {
                self.acquire(index).caller = None;
                self.table().cancel(owner(index), now);
                self.claims[index].end_without_ticket();
            }
            Step::Write => self.write(),
            Step::Grant(index) => self.grant(index),
            Step::TimeOut(index) => self.time_out(index),
            Step::AnswerRelease => self.answer_release(),
            Step::Tick => self.tick(),
            Step::Supersede => self.handed_on = self.table().superseded(now),
            Step::Close => self.table().close(now),
            Step::Refuse => {
                self.acquires
                    .iter_mut()
                    .flatten()
                    .for_each(|call| call.is_answered = true);
                self.end(DisconnectReason::Refused, self.last_write.end);
            }
            Step::Lose => self.end(DisconnectReason::Lost, self.last_write.end),
            Step::LoseWrite => self.end(DisconnectReason::Lost, self.last_write.start),
        }
        self.check();
    }

    fn call_acquire(&mut self, index: usize) {
        let ((reply, caller), now) = (oneshot::channel(), self.now);
        let call = AcquireCall {
            owner: owner(index),
            claim: self.claims[index].clone(),
            attempt: 1,
            lease: Lease::from_seconds(30).unwrap(),
            immediate: false,
            deadline: now + WAITS[index],
            await_answer: false,
            was_queued: false,
            reply,
            permit: Arc::new(self.permits.clone().try_acquire_owned().unwrap()),
        };
        self.acquires[index] = Some(Observed::new(caller, call.deadline));
        self.table().submit(Call::Acquire(call), now);
    }

    fn call_release(&mut self) {
        let ((reply, caller), now) = (oneshot::channel(), self.now);
        let call = ReleaseCall {
            key: key(),
            token: RELEASED,
            claim: None,
            owner: Owner::default(),
            deadline: now + RELEASE_TIMEOUT,
            sent: false,
            caller: Some(ReleaseCaller::new(reply)),
            _permit: self.permits.clone().try_acquire_owned().unwrap(),
        };
        self.release = Some(Observed::new(caller, call.deadline));
        self.table().submit(Call::Release(call), now);
    }

    fn call_renew(&mut self) {
        let ((reply, caller), now) = (oneshot::channel(), self.now);
        let call = RepeatableCall {
            owner: RENEWAL,
            key: key(),
            request: Repeatable::Renew {
                token: RELEASED,
                claim: Claim::new([1; 16]).unwrap(),
                lease: Lease::from_seconds(9).unwrap(),
                patience: Duration::from_secs(3),
                reply,
            },
            deadline: now + Duration::from_secs(2),
            sent: false,
            permit: Arc::new(self.permits.clone().try_acquire_owned().unwrap()),
        };
        self.renewal = Some(Observed::new(caller, call.deadline));
        self.table().submit(Call::Repeatable(call), now);
    }

    /// The new lease counts from the sending of the renewal.
    fn answer_renewal(&mut self) {
        let now = self.now;
        let reply = Reply::Renewed {
            owner: RENEWAL,
            lease_ms: 9000,
            key: key(),
        };
        self.table().reply(reply, now).unwrap();
        let is_here = !self
            .handed_on
            .iter()
            .any(|call| matches!(call, Call::Repeatable(_)));
        let call = self.renewal.as_mut().unwrap();
        call.is_answered = true;
        if call.caller.is_some() && is_here {
            let renewed = call.take_answer(now).unwrap().unwrap();
            assert_eq!(renewed.since, call.sent.unwrap().at);
        }
    }

    fn overtake(&mut self, index: usize) {
        let (now, owner, cause) = (self.now, owner(index), Cause::Superseded);
        self.table()
            .reply(
                Reply::Refused {
                    owner,
                    cause,
                    key: key(),
                },
                now,
            )
            .unwrap();
        self.acquire(index).is_answered = true;
    }

    fn write(&mut self) {
        let (now, offset, mut bytes) = (self.now, self.last_write.end, Vec::new());
        self.table().encode(&mut bytes, usize::MAX, offset, now);
        // Their ticks would use up the steps that lead to deadlines, and they change no call.
        self.table().liveness = Liveness::default();
        self.table().heartbeat = Heartbeat::default();
        self.last_write = offset..offset + bytes.len() as u64;
        let frame = SentFrame {
            at: self.table().clock.now(),
            offset,
        };
        while let Decode::Complete(request, length) = decode_request(&bytes, self.level) {
            bytes.drain(..length);
            match request.message {
                Request::Acquire(acquire) => {
                    self.acquire(acquire.owner.0 as usize).note_frame(frame)
                }
                Request::Claim(acquire) => {
                    let index = acquire.owner.0 as usize;
                    assert!(!self.is_withdrawn(index), "it follows its withdrawal");
                    self.acquire(index).note_frame(frame);
                }
                Request::Renew(_) => self.renewal.as_mut().unwrap().note_frame(frame),
                Request::Ping => {}
                Request::Hello
                | Request::Withdraw(_)
                | Request::Watch(_)
                | Request::Named(_)
                | Request::Stick(_)
                | Request::Unstick(_)
                | Request::Run(_) => {
                    unreachable!()
                }
                Request::Release(release) => {
                    assert_eq!(self.level, Level::One, "level 4 needs no probes");
                    if release.token == RELEASED {
                        self.release.as_mut().unwrap().note_frame(frame);
                    }
                    self.at_server.push_back((release, frame.at));
                }
            }
        }
    }

    /// The caller gets a grant that comes in time. Any other grant is released, once.
    fn grant(&mut self, index: usize) {
        let (now, decided_after, token) = (self.now, self.decided_after, Token::new(1));
        let (owner, key, is_claimed) = (owner(index), key(), self.level == Level::Four);
        let reply = match is_claimed {
            true => Reply::Claimed {
                token,
                owner,
                waited_ms: 0,
                key,
            },
            false => Reply::Granted { token, owner, key },
        };
        // Any withdrawal so far may have overtaken this request.
        let secret = self.claims[index].secret;
        self.withdrawals
            .0
            .lock()
            .unwrap()
            .retain(|claim| *claim != secret);
        self.table().reply(reply, now).unwrap();
        let released = std::mem::take(&mut *self.background.0.lock().unwrap());
        let call = self.acquire(index);
        call.is_answered = true;
        let is_in_time = call.caller.is_some() && now < call.deadline;
        let answer = call.take_answer(now);
        if is_in_time {
            let mut grant = answer.unwrap().unwrap();
            grant.disarm();
            let earliest = decided_after.max(call.sent.map(|sent| sent.at));
            assert_eq!(
                Some(grant.validity.since),
                earliest,
                "the start of the lease"
            );
            assert_eq!(released, []);
            assert!(self.claims[index].end_with_ticket());
            self.kept[index] = true;
        } else {
            assert!(matches!(answer, None | Some(Err(Error::Indeterminate))));
            assert_eq!(released, Vec::from_iter((!is_claimed).then_some(token)));
            self.orphaned[index] = true;
        }
    }

    fn time_out(&mut self, index: usize) {
        let now = self.now;
        self.table()
            .reply(
                Reply::TimedOut {
                    owner: owner(index),
                    key: key(),
                },
                now,
            )
            .unwrap();
        let call = self.acquire(index);
        call.is_answered = true;
        if call.caller.is_some() {
            assert!(matches!(call.take_answer(now), Some(Err(Error::Timeout))));
        }
    }

    /// The answer reaches a caller that waits, also after the call was handed on.
    fn answer_release(&mut self) {
        let (wire::Release { token, key }, sent) = self.at_server.pop_front().unwrap();
        self.decided_after = Some(sent);
        let now = self.now;
        if token != RELEASED {
            self.table()
                .reply(Reply::NotCurrent { token, key }, now)
                .unwrap();
            return;
        }
        self.table()
            .reply(Reply::Released { token, key }, now)
            .unwrap();
        if let Some(mut caller) = self.release.as_mut().unwrap().caller.take() {
            assert!(matches!(
                caller.try_recv(),
                Ok(Ok(ReleaseOutcome::Released))
            ));
        }
    }

    fn tick(&mut self) {
        let before = self.now;
        let now = self.table().next_tick(before).unwrap();
        self.now = now;
        // The runtime's time stands still, so an earlier base makes the clock show `now`.
        self.table().clock = Clock::Paused(Instant::now() - (now - Instant::now()));
        if let Err(reason) = self.table().tick(now) {
            self.end(reason, self.last_write.end);
        }
    }

    fn end(&mut self, reason: DisconnectReason, bytes_taken: u64) {
        self.acquires
            .iter_mut()
            .flatten()
            .for_each(|call| call.forget_frame_from(bytes_taken));
        if let Some(call) = &mut self.release {
            call.forget_frame_from(bytes_taken);
        }
        if let Some(call) = &mut self.renewal {
            call.forget_frame_from(bytes_taken);
        }
        self.handed_on
            .extend(self.table.take().unwrap().end(&reason, bytes_taken));
    }

    /// An outcome is unknown exactly if the server has the request, and only a request that it
    /// does not have may be sent elsewhere.
    fn check(&mut self) {
        for call in self.acquires.iter_mut().flatten() {
            if let Some(answer) = call.take_answer(self.now) {
                let error = answer.err().expect("the server has granted nothing");
                assert_eq!(error.is_definitive(), !call.is_at_server(), "{error}");
            }
        }
        if let Some(call) = &mut self.release {
            let error = call.take_answer(self.now).map(Result::unwrap_err);
            assert!(error.is_none_or(|error| error.is_definitive() == call.sent.is_none()));
        }
        if let Some(call) = &mut self.renewal {
            let error = call.take_answer(self.now).map(Result::unwrap_err);
            assert!(error.is_none_or(|error| error.is_definitive() == call.sent.is_none()));
        }
        self.check_withdrawals();
        for call in &self.handed_on {
            match call {
                Call::Repeatable(_) => {}
                Call::Acquire(call) => {
                    let observed = self.acquires[call.owner.0 as usize].as_ref().unwrap();
                    assert!(!observed.is_at_server(), "it could be granted twice");
                }
                Call::Release(call) => {
                    assert_eq!(call.sent, self.release.as_ref().unwrap().sent.is_some())
                }
            }
        }
    }

    /// A call that ends without a ticket is withdrawn if the server may hold or queue its claim.
    /// One that got a ticket, or that was never sent under a claim, is not.
    fn check_withdrawals(&self) {
        for (index, call) in self.acquires.iter().enumerate() {
            let Some(call) = call.as_ref().filter(|call| call.caller.is_none()) else {
                assert!(!self.is_withdrawn(index), "its caller still waits");
                continue;
            };
            // The caller has no time for another attempt.
            self.claims[index].end_without_ticket();
            if self.kept[index] || self.level == Level::One {
                assert!(!self.is_withdrawn(index), "it would end a ticket");
            } else if call.is_at_server() || self.orphaned[index] {
                assert!(self.is_withdrawn(index), "the key could stay blocked");
            }
        }
    }

    /// If nothing more happens, timers end every call and free its place under the limit.
    fn finish_in_silence(&mut self) {
        while self
            .table
            .as_ref()
            .is_some_and(|table| table.next_tick(self.now).is_some())
        {
            assert!(self.steps.len() < 100, "the timers never end");
            self.take(Step::Tick);
        }
        assert_eq!(self.permits.available_permits() + self.handed_on.len(), 3);
    }
}

impl Drop for Trial {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("after {:?}", self.steps);
        }
    }
}

#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "heavy: searches many states")]
async fn in_every_order_of_events_each_caller_is_told_the_truth_in_time() {
    let depth = std::env::var("SIMULATION_DEPTH").map_or(DEPTH, |depth| depth.parse().unwrap());
    for level in [Level::One, Level::Four] {
        let mut orders = VecDeque::from([Vec::new()]);
        let mut count = 0;
        while let Some(order) = orders.pop_front() {
            let mut trial = Trial::new(level);
            order.iter().for_each(|step| trial.take(*step));
            if order.len() < depth {
                let steps = trial.possible_steps().into_iter();
                orders.extend(steps.map(|step| [&order[..], &[step]].concat()));
            }
            trial.finish_in_silence();
            count += 1;
        }
        println!("{level:?}: {count} orders of up to {depth} steps");
    }
}
