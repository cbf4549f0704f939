//! The `ambient` section: how this peer reaches the helper that captures traffic inside pods.

use std::path::PathBuf;

use anyhow::ensure;
use serde::{Deserialize, Serialize};

use crate::paths;

/// The longest path that fits into the address of a Unix socket.
const MAX_SOCKET_PATH: usize = 107;

/// Settings for carrying the traffic of this node's enrolled pods.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Ambient {
    /// Unix socket of the node's helper, as given to `meshgate helper --socket`.
    pub socket: PathBuf,
}

impl Default for Ambient {
    fn default() -> Self {
        Ambient { socket: "/run/meshgate-ambient/helper.sock".into() }
    }
}

impl Ambient {
    pub(super) fn check(&self) -> anyhow::Result<()> {
        let length = self.socket.as_os_str().len();
        let fits = (1..=MAX_SOCKET_PATH).contains(&length);
        ensure!(fits, "ambient.socket: must have 1 to {MAX_SOCKET_PATH} bytes, has {length}");
        paths::check("ambient.socket", &self.socket)
    }
}
