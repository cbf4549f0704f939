//! Converts frozen messages to those that contain them.

use crate::admin::{DetailedTapResponse, DetailedTopResponse, TapResponse, TopResponse};
use crate::observe::{DetailedWatchRequest, DetailedWatchResponse, WatchRequest, WatchResponse};
use crate::replication::{FollowRequest, FollowResponse, SyncRequest, SyncResponse};

impl From<TapResponse> for DetailedTapResponse {
    fn from(base: TapResponse) -> Self {
        Self { base: Some(base), ..Self::default() }
    }
}

impl From<TopResponse> for DetailedTopResponse {
    fn from(base: TopResponse) -> Self {
        Self { base: Some(base), ..Self::default() }
    }
}

impl From<WatchRequest> for DetailedWatchRequest {
    fn from(base: WatchRequest) -> Self {
        Self { base: Some(base), ..Self::default() }
    }
}

impl From<WatchResponse> for DetailedWatchResponse {
    fn from(base: WatchResponse) -> Self {
        Self { base: Some(base), ..Self::default() }
    }
}

impl From<SyncRequest> for FollowRequest {
    fn from(base: SyncRequest) -> Self {
        Self { base: Some(base), ..Self::default() }
    }
}

impl From<SyncResponse> for FollowResponse {
    fn from(base: SyncResponse) -> Self {
        Self { base: Some(base), ..Self::default() }
    }
}
