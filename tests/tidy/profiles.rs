//! The shipped binary must not inherit a setting that only shortens `cargo install`.
//!
//! A profile also inherits the settings for single packages, and those win over its own.

use std::collections::BTreeSet;

/// Returns the packages that have settings of their own in a profile.
fn packages(profile: &str) -> BTreeSet<&'static str> {
    let heading = format!("[profile.{profile}.package]");
    include_str!("../../Cargo.toml")
        .lines()
        .skip_while(|line| *line != heading)
        .skip(1)
        .take_while(|line| !line.starts_with('['))
        .filter(|line| !line.starts_with('#'))
        .filter_map(|line| line.split_once(['.', ' ', '=']))
        .map(|(package, _)| package)
        .collect()
}

#[test]
fn the_distribution_profile_overrides_each_exception_of_the_release_profile() {
    assert!(packages("release").contains("ticketing"));
    assert_eq!(packages("distribution"), packages("release"));
}
