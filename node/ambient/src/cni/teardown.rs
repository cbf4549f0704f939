//! Delays the teardown of a pod's network until its peer has passed on the pod's last datagrams.
//!
//! The first datagrams of every flow go through the peer. Those that leave the mesh then need the pod's interface.

use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use crate::network::{FlushQuery, unread_bytes};

/// The longest wait for a peer that is stalled or down. A 0.2.0 peer gets all of it, because it confirms nothing.
const TEARDOWN_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// For what the peer's confirmation does not cover: a guest's first datagrams, those that a replaced peer has, and
/// those that wait for a neighbor's address.
const FORWARD_TIME: Duration = Duration::from_secs(1);

/// Returns at once if the pod's traffic is not captured. The calling thread stays in the pod's namespace.
pub(super) fn wait_for_peer(netns: &Path) -> io::Result<()> {
    move_into_link_name_space(File::open(netns)?.as_fd(), Some(LinkNameSpaceType::Network))?;
    if unread_bytes().is_none() {
        return Ok(());
    }
    let deadline = Instant::now() + TEARDOWN_TIMEOUT;
    let query = FlushQuery::open();
    while Instant::now() < deadline {
        match unread_bytes() {
            None => break,
            Some(0) if query.is_confirmed() => break,
            Some(0) => query.send(),
            Some(_) => {}
        }
        sleep(POLL_INTERVAL);
    }
    sleep(FORWARD_TIME);
    Ok(())
}
