//! The coordinator and a lock table with a log between them: as stories, and as whole clusters that
//! live from a seed.

mod consistency;
mod crowds;
mod disk;
mod foreign_batches;
mod gates;
mod identities;
mod requests;
mod scripts;
mod simulation;
mod sticky;
mod watchers;
mod world;
