//! The witness's checks of sticky grants and runs. The *witness* is a test oracle that keeps its
//! own model of the grants, and compares each outcome of the lock table with it. The promises here
//! are:
//!
//! - A name keeps its token, and has at most one grant of a key.
//! - Only a holder of the job's key writes a record.
//! - Only a record skips a run.
//! - A run has no more attempts than its record allows.

use wire::{Claim, HolderName, Key, RECORD_HOLDER, RunStep, Token};

use super::{HeldKey, Witness};
use crate::lock_table::{Change, Lock, Refusal, RunCommand, RunDetails, Stamp, StickCommand};

type Outcome = Result<Box<Change>, Refusal>;

/// The real time at which a batch was stamped, and cluster time after it.
type Moment = (u64, Stamp);

impl HeldKey {
    pub(super) fn is_named(&self, holder: &HolderName, identity: &str) -> bool {
        self.holder.as_ref() == Some(holder) && self.identity == identity
    }

    fn is_record(&self) -> bool {
        self.holder
            .as_ref()
            .is_some_and(|holder| holder.as_str() == RECORD_HOLDER)
    }

    /// Returns true if it is the ordinary grant with this token, claim and identity.
    fn is_short(&self, (token, claim): (Token, Claim), identity: &str) -> bool {
        self.token == token && self.is_of(claim) && self.identity == identity
    }
}

impl Witness {
    fn find(&self, key: &Key, picks: impl Fn(&HeldKey) -> bool) -> Option<Token> {
        self.held
            .get(key)?
            .iter()
            .find(|held| picks(held))
            .map(|held| held.token)
    }

    /// Makes a grant sticky in the model, and notes the real time until which its lease was
    /// promised.
    fn promise(&mut self, lock: &Lock, holder: &HolderName, (taken_at, now): Moment) {
        self.has_slot(&lock.key, lock.grant.token, lock.slot);
        let mut grants = self.held.get_mut(&lock.key).into_iter().flatten();
        let held = grants
            .find(|held| held.token == lock.grant.token)
            .expect("it is held");
        (held.claim, held.holder) = (None, Some(holder.clone()));
        let promised = match lock.grant.deadline {
            Stamp::NEVER => u128::MAX,
            deadline => u128::from(taken_at) + u128::from(deadline.0 - now.0),
        };
        held.end_min = held.end_min.max(promised);
    }

    /// Checks the outcome of a `Stick` command, which extends the name's grant if it has one, and
    /// otherwise converts the command's short grant.
    pub(super) fn stuck(&mut self, at: Moment, stick: &StickCommand, outcome: &Outcome) {
        let (key, identity) = (&stick.key, &stick.identity);
        let named = self.find(key, |held| held.is_named(&stick.holder, identity));
        let short = stick
            .short
            .and_then(|short| self.find(key, |held| held.is_short(short, identity)));
        let Ok(change) = outcome else {
            // A refusal is right only if there was no grant to extend or convert.
            return assert_eq!(named.or(short), None, "{stick:?} is refused");
        };
        let lock = change.sticky.as_ref().expect("the name holds the key");
        assert_eq!(
            Some(lock.grant.token),
            named.or(short),
            "a name has one token"
        );
        // If the name already had a grant, the short one must have been released. Otherwise the
        // name would hold the key twice.
        assert_eq!(change.released, named.and(short), "a name has one permit");
        self.free(key, |held| Some(held.token) == change.released);
        self.promise(lock, &stick.holder, at);
    }

    /// Checks the outcome of a step of a run. It works out from the model what the step should have
    /// done, compares that with `outcome`, and then updates the model.
    pub(super) fn ran(
        &mut self,
        at: Moment,
        run: &RunCommand,
        details: RunDetails,
        outcome: &Outcome,
    ) {
        // The caller's grant of the job's key, and the run's record, before this step.
        let runner = self.find(&run.job, |held| {
            held.is_short((run.token, run.claim), &run.identity)
        });
        let record = self.find(&run.record, HeldKey::is_record);
        // True if the caller has sent this same step before, and that wrote the record.
        let is_repeat =
            record.is_some_and(|record| self.writers.get(&record) == Some(&(run.claim, run.step)));
        let is_finish = run.step == RunStep::Finish;
        let Ok(change) = outcome else {
            // A caller that holds the job's key may be refused only for lack of room for a new
            // record.
            //
            // Any other caller must get `Ended`. The exception is a repeated finish, whose first
            // copy released the key: that must succeed.
            let is_right = match runner {
                Some(_) => *outcome != Err(Refusal::Ended) && record.is_none(),
                None => *outcome == Err(Refusal::Ended) && !(is_finish && is_repeat),
            };
            return assert!(is_right, "{run:?}: {outcome:?}");
        };
        assert!(
            runner.is_some() || is_finish && is_repeat,
            "{run:?} has lost its lock"
        );
        // `made` attempts have begun, out of `allowed`. If the model has a record but no counts for
        // it, no step wrote that record, and it stands for one attempt out of one. Without a
        // record, no attempt has begun, and the caller sets the limit.
        let counted = record.map(|record| self.attempts.get(&record).copied().unwrap_or((1, 1)));
        let (made, allowed) = counted.unwrap_or((0, details.max_attempts));
        // A caller *takes over* a recorded run by making a further attempt. It may do so while
        // attempts are left, unless the previous runner is still working.
        //
        // The model does not track who is working. If the caller is the only holder of the job's
        // key, there is no other runner, so the caller must take over. If there are several
        // holders, accept whichever answer the table gave.
        let takes_over = run.step == RunStep::BeginAtMostOnce
            && made < allowed.min(details.max_attempts)
            && (change.reserving.is_some() || self.held[&run.job].len() == 1);
        // The table sets `reserving` exactly if it tells the caller to do the work.
        let is_to_run = !is_finish && (record.is_none() || is_repeat || takes_over);
        assert_eq!(
            change.reserving.is_some(),
            is_to_run,
            "only a record skips {run:?}"
        );
        assert_eq!(change.released, runner.filter(|_| is_finish));
        self.free(&run.job, |held| Some(held.token) == change.released);
        let writer = record.and_then(|record| self.writers.get(&record));
        let is_own = writer == Some(&(run.claim, RunStep::BeginAtMostOnce));
        // A finish without `retry` closes the run for good. A step writes the record in three
        // cases:
        //
        // - It is a finish that closes the run.
        // - It is a finish, and the caller's own `BeginAtMostOnce` wrote the record (`is_own`).
        // - It is a `BeginAtMostOnce`, and the caller is to do the work.
        let closes = is_finish && !details.retry;
        let writes = runner.is_some()
            && (closes || is_finish && is_own || is_to_run && run.step != RunStep::Begin);
        assert_eq!(
            change.sticky.is_some(),
            writes || record.is_some(),
            "{run:?}"
        );
        let Some(lock) = change.sticky.as_ref().filter(|_| writes) else {
            return;
        };
        // A new record is a new grant, and takes the next token. `promise` below sets its holder
        // name and its end.
        if record.is_none() {
            self.newest = Token::new(self.newest.get() + 1);
            let held = HeldKey {
                token: self.newest,
                limit: 1,
                slot: None,
                claim: None,
                holder: None,
                identity: run.identity.clone(),
                end_min: 0,
            };
            let before = self.held.insert(run.record.clone(), vec![held]);
            assert_eq!(before, None, "{} is held twice", run.record);
        }
        // A begin that was sent twice counts as one attempt.
        let made = made + u16::from(is_to_run && !is_repeat);
        // After a closing finish, no further attempt is allowed.
        let allowed = if closes { 0 } else { allowed };
        self.attempts.insert(lock.grant.token, (made, allowed));
        self.writers.insert(lock.grant.token, (run.claim, run.step));
        self.promise(lock, &RECORD_HOLDER.parse().expect("a name"), at);
    }
}
