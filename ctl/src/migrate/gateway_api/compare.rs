//! Runs `meshctl diff` on the input and the output.

use std::collections::BTreeMap;

use super::hosts::HostId;

/// The changes of each host.
pub type Differences = BTreeMap<HostId, Vec<String>>;
