//! The jobs of the server in memory: their attempts, their last success, and their one schedule.

use wire::{Attributes, Claim, Run, RunOutcome, name};

/// How early a call may come for its minute: a quarter of it, as on a real server.
const EARLY_SECONDS: u64 = 15;

/// The shortest default lifetime of a record on a real server.
const REMEMBER_SECONDS: u64 = 300;

/// The schedules that a real server accepts in place of five fields.
const MACROS: &str = "@hourly, @daily, @midnight, @weekly, @monthly, @yearly, @annually";

/// The state of one job across its runs.
#[derive(Default)]
pub(super) struct Job {
    /// The id, runner and number of the latest attempt, if that has left no record.
    unrecorded: Option<(String, Claim, u16)>,
    last_success: Option<String>,
}

impl Job {
    /// Counts an attempt, and returns the attributes for the caller that is to work. `counted` is
    /// the attempt's number if the run's record counts them, as it does under a limit on attempts.
    pub(super) fn begin(&mut self, run: &Run, counted: Option<u16>) -> Attributes {
        let id = run.key.id();
        let earlier = self.unrecorded.take().filter(|(other, ..)| other == id);
        // A begin that is repeated under the same claim is still the same attempt.
        let attempt = counted.unwrap_or(match earlier {
            Some((_, claim, attempt)) => attempt.saturating_add((claim != run.claim).into()),
            None => 1,
        });
        self.unrecorded = counted.is_none().then(|| (id.into(), run.claim, attempt));
        let attributes = Attributes::default().with(name::ATTEMPT, attempt);
        match &self.last_success {
            Some(id) => attributes.with(name::LAST_SUCCESS, id),
            None => attributes,
        }
    }

    /// Notes a finish that has written the record.
    pub(super) fn finish(&mut self, run: &Run) {
        self.unrecorded = None;
        if RunOutcome::of_label(run.label.as_str()) == RunOutcome::Ok {
            self.last_success = Some(run.key.id().into());
        }
    }
}

/// Returns the attributes of a real server's refusal, if the request has a schedule that is neither
/// five fields nor a macro.
pub(super) fn schedule_refusal(question: &Attributes) -> Option<Attributes> {
    match Vec::from_iter(question.get(name::SCHEDULE)?.split_whitespace())[..] {
        [word] if MACROS.split(", ").any(|it| it.eq_ignore_ascii_case(word)) => None,
        [_, _, _, _, _] => None,
        _ => {
            let message = format!(
                "schedule: expected five fields (minute, hour, day, month, weekday), or one of \
                 {MACROS}"
            );
            let refusal = Attributes::default().with(name::CAUSE, name::BAD_ATTRIBUTE);
            Some(refusal.with(name::MESSAGE, message))
        }
    }
}

/// If the request has a schedule, returns the attributes that name its run. Every schedule is
/// treated as `* * * * *`. The tick is made up, so an early call is not told to sleep until it:
/// that would only slow tests down.
pub(super) fn name_run(question: &Attributes) -> Option<Attributes> {
    question.get(name::SCHEDULE)?;
    let minute = |name| Some((question.parse::<u64>(name)? + EARLY_SECONDS) / 60);
    let now = minute(name::NOW)?;
    let own = minute(name::AT).unwrap_or(now);
    let answer = Attributes::default().with(name::ID, utc(own));
    let answer = answer
        .with(name::TICK, own * 60)
        .with(name::NEXT, (own + 1) * 60);
    let answer = answer.with(name::REMEMBER, REMEMBER_SECONDS);
    Some(answer.with(name::DUE, (now + 1) * 60))
}

/// Formats a number of minutes from 1970, with Howard Hinnant's `civil_from_days`.
fn utc(minutes: u64) -> String {
    // Years begin in March here, so that a leap day is their last. An era has 400 of them.
    let days = minutes / 1440 + 719_468;
    let (era, day) = (days / 146_097, days % 146_097);
    let year = (day - day / 1460 + day / 36_524 - day / 146_096) / 365;
    let day = day - (365 * year + year / 4 - year / 100);
    let month = (5 * day + 2) / 153;
    let day = day - (153 * month + 2) / 5 + 1;
    let (year, month) = (era * 400 + year + month / 10, (month + 2) % 12 + 1);
    let (hour, minute) = (minutes / 60 % 24, minutes % 60);
    format!("{year}-{month:02}-{day:02}T{hour:02}:{minute:02}Z")
}
