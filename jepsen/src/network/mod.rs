//! The network of a run: a namespace for each node, and what goes wrong on the links.

pub(crate) mod decoy;
pub(crate) mod delay;
mod host;
mod impairment;
mod shared_address;

pub(crate) use decoy::Decoy;
pub(crate) use host::{
    CLIENTS_IP, Host, MONITOR_IP, STRANGER_IP, VISITORS_IP, connect_from, create_hosts,
};
pub(crate) use impairment::{ActiveImpairment, Impairment, Link};
pub(crate) use shared_address::SharedAddress;
