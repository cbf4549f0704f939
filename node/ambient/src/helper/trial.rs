//! Finds out what the kernel lacks before the first pod needs it, by writing a pod's rules in an empty namespace.

use std::io;
use std::net::{IpAddr, Ipv4Addr};

use rustix::thread::{UnshareFlags, unshare_unsafe};
use tracing::{error, warn};

use crate::network::{self, NodeRules, Outbound, PacketQueue, PodRules, Settings};
use crate::node_status::KernelStatus;

/// Runs the trial, and logs what it finds.
pub(super) fn try_kernel() -> KernelStatus {
    // The namespace ends with the thread.
    let outcome = std::thread::scope(|scope| scope.spawn(|| leave_node().map(|()| write_rules())).join());
    match outcome.unwrap_or_else(|_| Err(io::Error::other("it panicked"))) {
        Ok(Ok(limitation)) => {
            limitation.iter().for_each(|limitation| warn!("in enrolled pods, {limitation}"));
            KernelStatus { problem: None, limitation }
        }
        Ok(Err(error)) => {
            error!("no pod can be captured on this node: {error}");
            KernelStatus { problem: Some(error.to_string()), limitation: None }
        }
        Err(error) => {
            KernelStatus { problem: None, limitation: Some(format!("the kernel could not be tried: {error}")) }
        }
    }
}

#[expect(unsafe_code, reason = "rustix has no safe form of this call")]
fn leave_node() -> io::Result<()> {
    // SAFETY: only unsharing the table of descriptors could break other threads.
    Ok(unsafe { unshare_unsafe(UnshareFlags::NEWNET) }?)
}

/// Returns the limitation of captured pods, if they have one.
fn write_rules() -> io::Result<Option<String>> {
    let address = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1));
    network::add_routes(&[])?;
    let queue = PacketQueue::open(&[address]).and_then(|queue| Ok((queue.bind()?, queue)));
    let group = queue.as_ref().map(|(group, _)| *group).map_err(ToString::to_string);
    let mut limitation = None;
    for strict in [false, true] {
        let settings = Settings {
            pod: PodRules { strict, ..PodRules::default() },
            node: NodeRules { ranges: vec![(address, 24)], ..NodeRules::default() },
            queue: group.as_ref().ok().copied(),
            ..Settings::default()
        };
        limitation = network::install(&settings, true, &mut Outbound::default())?.limitation(&group);
    }
    Ok(limitation)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "needs root, ip and nft"]
    fn a_capable_kernel_passes_and_the_nodes_rules_stay_as_they_are() {
        let before = network::rule_count().ok();
        assert_eq!(try_kernel().problem, None);
        assert!(try_kernel().limitation.is_none_or(|limitation| !limitation.contains("could not be tried")));
        assert_eq!(network::rule_count().ok(), before);
    }
}
