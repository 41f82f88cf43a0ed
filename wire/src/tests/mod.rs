//! The frames of each level: test vectors, limits and round trips.

mod attributes;
mod claims;
mod plain;
mod sticky;
