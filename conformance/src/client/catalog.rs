//! The list of all cases.

use std::sync::LazyLock;

use wire::Level;

use super::case::Case;
use super::{
    cases, dead_connections, defaults, level2, level3, level4, records, scopes, single_server,
    sticky_cases,
};
use crate::result::name_at;

/// All cases by level. Level 2 repeats those of level 1 with claims, against today's server.
pub static CASES: LazyLock<Vec<Case>> = LazyLock::new(|| {
    let repeat = |case: &Case| Case {
        name: name_at(Level::Two, case.name).leak(),
        ..*case
    };
    let mut all = cases::CASES.to_vec();
    let repeated = cases::CASES.iter();
    let repeated = repeated.filter(|case| !level2::NOT_REPEATED.contains(&case.name));
    all.extend(repeated.map(repeat));
    all.extend(level2::CASES.into_iter().flatten());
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
