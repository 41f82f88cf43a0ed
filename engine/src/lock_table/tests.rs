//! Tests of the lock table: golden scripts, and properties of random logs.

mod jobs;
mod places;
mod properties;
mod runners;
mod scripts;
