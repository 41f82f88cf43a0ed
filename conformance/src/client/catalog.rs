//! The list of all cases.

use std::sync::LazyLock;

use super::case::Case;
use super::{cases, level2};
use crate::result::LEVEL_2_PREFIX;

/// All cases: those of level 1, the same against nodes of level 2, and those of level 2 alone.
pub static CASES: LazyLock<Vec<Case>> = LazyLock::new(|| {
    let level_1 = cases::CASES.iter().copied();
    let repeated = level_1.clone();
    let repeated = repeated.filter(|case| !level2::NOT_REPEATED.contains(&case.name));
    let repeated = repeated.map(|case| Case {
        name: format!("{LEVEL_2_PREFIX}{}", case.name).leak(),
        ..case
    });
    let level_2 = level2::CASES.into_iter().flatten().copied();
    level_1.chain(repeated).chain(level_2).collect()
});
