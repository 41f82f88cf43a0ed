//! The cases for a server of level 4. Every case fails on attributes that were not asked for.

use wire::Cause::Forbidden;

use super::case::Step::{Carried, Claim, Denied, Granted, Message, With};
use super::case::{Ask, Case, Step};
use super::level2::NOW;
use super::sticky::{convert, release, released};

const DETAILS: Step = With(&[("details", "")]);
const PERMIT: Ask = Ask { limit: 3, ..NOW };

// One request on each line.
#[rustfmt::skip]
pub(super) const CASES: &[Case] = &[
    Case {
        name: "4/unknown-attribute",
        duty: "A request with an unknown attribute is refused by name, and the session continues.",
        steps: &[
            With(&[("details", ""), ("no_such", "1")]), Claim("a", NOW), Denied("a", Forbidden),
            Carried(&[("cause", "unknown_attribute")]), Message("no_such"),
            Claim("b", NOW), Granted("b"),
            release("b"), released("b"),
        ],
    },
    Case {
        name: "4/slots",
        duty: "A grant gets the lowest free slot, and keeps it when it is replaced or converted.",
        steps: &[
            Claim("a", PERMIT), Granted("a"),
            DETAILS, Claim("b", PERMIT), Granted("b"), Carried(&[("slot", "1")]),
            release("a"), released("a"),
            DETAILS, Claim("b2", Ask { repeats: Some(("b", 2)), ..PERMIT }),
            Granted("b2"), Carried(&[("slot", "1")]),
            DETAILS, convert("b2", Some("b2")), Carried(&[("slot", "1")]),
            DETAILS, Claim("c", PERMIT), Granted("c"), Carried(&[("slot", "0")]),
            release("b2"), released("b2"),
            release("c"), released("c"),
        ],
    },
];
