//! Tests of the coordinator together with a lock table and a fake log: golden scripts, single
//! scenarios, and a simulation of whole clusters.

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
