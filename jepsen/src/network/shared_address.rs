//! An address that leads to two hosts: a virtual address that is about to move, or a pod that was
//! made anew while the old one still runs.
//!
//! The first node has a twin on a host of its own, with the same IP address. Every other host
//! resolves the address to one of the two, which can change at any time: the entries of its
//! neighbour table are set by hand.

use super::host::{Host, create_host};
use crate::command::run;
use checker::Error;

/// The address of the first node, which its twin has as well.
pub(crate) struct SharedAddress {
    first: String,
    twin: String,
}

impl SharedAddress {
    /// Makes the twin's host. The address leads to the first node until it is told otherwise.
    pub(crate) async fn create() -> Result<Self, Error> {
        create_host(Host::Twin).await?;
        Ok(Self {
            first: hardware_address(Host::Node(0)).await?,
            twin: hardware_address(Host::Twin).await?,
        })
    }

    /// Has packets from `from` to the address go to the twin, or to the first node.
    pub(crate) async fn lead(&self, from: Host, to_twin: bool) -> Result<(), Error> {
        let hardware = if to_twin { &self.twin } else { &self.first };
        let (ip, device) = (Host::Twin.ip(), from.device());
        let entry = format!("neigh replace {ip} lladdr {hardware} dev {device} nud permanent");
        let mut command = from.command("ip");
        run(command.args(entry.split_whitespace())).await?;
        Ok(())
    }

    /// Returns how many packets the twin's host has got.
    pub(crate) async fn packets_to_twin(&self) -> Result<u64, Error> {
        let mut command = Host::Twin.command("ip");
        let shown = run(command.args(["-s", "link", "show", Host::Twin.device()])).await?;
        Ok(received_packets(&shown))
    }

    /// Takes the twin's host off the network. Its kernel would otherwise keep answering ARP
    /// requests for the address, and cut a spare node off from the first node.
    pub(crate) async fn remove_twin(self) -> Result<(), Error> {
        let mut command = Host::Twin.command("ip");
        run(command.args(["link", "delete", Host::Twin.device()])).await?;
        Ok(())
    }
}

async fn hardware_address(host: Host) -> Result<String, Error> {
    let mut command = host.command("ip");
    let shown = run(command.args(["-br", "link", "show", host.device()])).await?;
    let address = shown.split_whitespace().nth(2);
    let address = address.ok_or_else(|| Error(format!("no hardware address in {shown:?}")))?;
    Ok(address.to_owned())
}

/// Reads the second number of the line after the one that begins with `RX:`.
fn received_packets(shown: &str) -> u64 {
    let mut lines = shown.lines().map(str::trim);
    lines
        .find(|line| line.starts_with("RX:"))
        .and_then(|_| lines.next()?.split_whitespace().nth(1)?.parse().ok())
        .unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn received_packets_are_read() {
        let shown = "2: eth0@if9: <BROADCAST,UP> mtu 1500\n    link/ether 2:0 brd ff:ff\n    \
                     RX:  bytes packets errors\n         37380     445      0\n    \
                     TX:  bytes packets errors\n         1          7      0\n";
        assert_eq!(received_packets(shown), 445);
        assert_eq!(received_packets(""), 0);
    }
}
