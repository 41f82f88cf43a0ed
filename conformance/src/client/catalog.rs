//! The list of all cases.

use std::sync::LazyLock;

use wire::Level;

use super::case::Case;
use super::{
    cases, dead_connections, defaults, level2, level3, level4, records, scopes, single_server,
    sticky_cases,
};
use crate::result::name_at;

/// All cases by level. Each level repeats cases of the one before it, and then has its own.
pub static CASES: LazyLock<Vec<Case>> = LazyLock::new(|| {
    let repeat = |level, case: &Case| Case {
        name: name_at(level, case.name).leak(),
        ..*case
    };
    let mut all = cases::CASES.to_vec();
    let repeated = cases::CASES.iter();
    let repeated = repeated.filter(|case| !level2::NOT_REPEATED.contains(&case.name));
    all.extend(repeated.map(|case| repeat(Level::Two, case)));
    all.extend(level2::CASES.into_iter().flatten());
    let repeated = level2::REPEATED_AT_LEVEL_3.into_iter().flatten();
    all.extend(repeated.map(|case| repeat(Level::Three, case)));
    all.extend(level3::CASES);
    all.extend(sticky_cases::CASES);
    all.extend(level4::CASES);
    all
});

/// The cases for what the official clients share beyond the protocol. They need level 3.
pub static DEFAULTS: LazyLock<Vec<Case>> = LazyLock::new(|| {
    [
        dead_connections::CASES,
        &records::CASES,
        scopes::CASES,
        &defaults::cases(),
        single_server::CASES,
    ]
    .concat()
});
