//! Chooses the token above which a recovered or restored cluster continues.
//!
//! Handles: *data that is older than an earlier recovery,* such as a backup that is restored twice.
//! Any fixed step from the data's newest token would repeat itself. So the floor is the time, in
//! microseconds since 1970. No cluster grants a million tokens a second, so a counter that began at
//! the clock stays behind it, and a later floor is above all its tokens. The quarantine grants
//! nothing, which makes up for clocks that differ by less than its length.
//!
//! Handles: *a clock that is wrong.* If it is implausible, or behind a known token, the floor is a
//! fixed step instead. That step is never added to a plausible floor: the counter would be ahead of
//! the clock, and the next floor could be below it.

use std::ops::Range;
use std::time::{SystemTime, UNIX_EPOCH};

/// From 2026 until 2255, when JavaScript and Prometheus would begin to round the tokens.
const PLAUSIBLE_MICROS: Range<u64> = 1_767_225_600_000_000..1 << 53;

/// The step without a clock. It covers 11 days at 1,000 grants a second.
const FALLBACK_STEP: u64 = 1_000_000_000;

/// A floor, and a sentence on where it comes from.
pub(super) struct Choice {
    pub(super) token: u64,
    pub(super) basis: &'static str,
}

/// `known` is the data's newest token, and `ahead` and `from` are the flags. Returns `None` without
/// both data and `from`, because nothing could then expose a slow clock.
pub(super) fn choose(
    known: Option<u64>,
    ahead: Option<u64>,
    from: Option<u64>,
    now: SystemTime,
) -> Option<Choice> {
    let newest = known.max(from)?;
    let micros = now.duration_since(UNIX_EPOCH).unwrap_or_default();
    let micros = u64::try_from(micros.as_micros()).unwrap_or(u64::MAX);
    let stepped = known.map(|known| known.saturating_add(ahead.unwrap_or(FALLBACK_STEP)));
    let stepped = stepped.max(from)?;
    let (token, basis) = match ahead {
        None if PLAUSIBLE_MICROS.contains(&micros) && micros > newest => (
            micros,
            "That is this machine's time in microseconds, so stores need 64 bits for a token.",
        ),
        None => (
            stepped,
            "This machine's clock is wrong, or behind the tokens, so that is a fixed step: a later \
             recovery or restore needs --tokens-from.",
        ),
        Some(_) => (
            stepped,
            "That is a fixed step, so check that no earlier recovery or restore has taken it.",
        ),
    };
    Some(Choice { token, basis })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn the_floor_is_the_clock_unless_that_is_wrong_or_a_step_is_given() {
        const NOW: u64 = 1_800_000_000_000_000;
        const STEP: u64 = FALLBACK_STEP;
        for (known, ahead, from, clock, expected) in [
            (Some(7), None, None, NOW, Some(NOW)),
            (None, None, Some(7), NOW, Some(NOW)),
            (None, None, None, NOW, None),
            // Right after another recovery.
            (Some(NOW - 5), None, None, NOW, Some(NOW)),
            (Some(NOW + 5), None, None, NOW, Some(NOW + 5 + STEP)),
            (Some(7), None, Some(2 * NOW), NOW, Some(2 * NOW)),
            (Some(7), None, None, 60_000_000, Some(7 + STEP)),
            (Some(7), None, None, 1 << 53, Some(7 + STEP)),
            (Some(7), Some(500), None, NOW, Some(507)),
            (None, Some(1), Some(7), NOW, Some(7)),
        ] {
            let choice = choose(
                known,
                ahead,
                from,
                UNIX_EPOCH + Duration::from_micros(clock),
            );
            let token = choice.map(|choice| choice.token);
            assert_eq!(token, expected, "{known:?} {ahead:?} {from:?} {clock}");
        }
    }
}
