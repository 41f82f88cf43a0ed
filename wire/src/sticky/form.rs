//! The four requests that share the frame `s`.
//!
//! An acquire and a look-up have the shape of a convert, with a token that no grant has.

use crate::claim_types::{CLAIM_BYTES, Claim, Limit};
use crate::types::Token;

/// Marks the forms that name no short grant. A token floor is at most 2^62, far below this.
const MARK: Token = Token::new(u64::MAX);

const LOOK_UP: u128 = u128::MAX;

/// The meaning of a [`Stick`](super::Stick).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StickForm {
    /// Extends the name's grant, as far as its maximum hold allows.
    Renew,
    /// Makes this short grant sticky.
    Convert(Token, Claim),
    /// Extends the name's grant only if it satisfies an acquire with this limit.
    Acquire(Limit),
    /// Returns the token of the name's grant. It is sent with a lease of 1 s, which has no effect.
    LookUp,
}

impl StickForm {
    /// Reads the field [`short`](super::Stick::short).
    pub fn of(short: Option<(Token, Claim)>) -> Self {
        let Some((token, claim)) = short else {
            return Self::Renew;
        };
        let number = u128::from_be_bytes(claim.to_bytes());
        let limit = u16::try_from(number).ok().and_then(|n| Limit::new(n).ok());
        match (token, number, limit) {
            (MARK, LOOK_UP, _) => Self::LookUp,
            (MARK, _, Some(limit)) => Self::Acquire(limit),
            _ => Self::Convert(token, claim),
        }
    }

    /// Returns the field [`short`](super::Stick::short).
    pub fn short(self) -> Option<(Token, Claim)> {
        let claim: [u8; CLAIM_BYTES] = match self {
            Self::Renew => return None,
            Self::Convert(token, claim) => return Some((token, claim)),
            Self::Acquire(limit) => u128::from(limit.get()).to_be_bytes(),
            Self::LookUp => LOOK_UP.to_be_bytes(),
        };
        Claim::new(claim).map(|claim| (MARK, claim))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form_is_read_as_it_was_written() {
        let claim = |number: u128| Claim::new(number.to_be_bytes()).unwrap();
        for form in [
            StickForm::Renew,
            StickForm::LookUp,
            StickForm::Acquire(Limit::EXCLUSIVE),
            StickForm::Acquire(Limit::SHARED),
            StickForm::Convert(Token::new(7), claim(2)),
            StickForm::Convert(Token::new(7), claim(LOOK_UP)),
            StickForm::Convert(MARK, claim(1025)),
            StickForm::Convert(MARK, claim(1 << 16 | 1)),
        ] {
            assert_eq!(StickForm::of(form.short()), form);
        }
    }
}
