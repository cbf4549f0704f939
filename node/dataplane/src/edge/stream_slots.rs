//! Bounds the streams of all HTTP/2 and HTTP/3 connections. A connection includes some streams, and each further one is
//! charged to its client like another connection.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use http::request;
use meshgate_http::http2::{ReceivedBody, SMALL_CHUNK, decoded_size};
use meshgate_runtime::shares::{Owner, Share};

use super::bound::PodEntrance;
use super::pod_share::{PodShare, SOCKETS};
use super::worker::Worker;
use crate::proxy::metrics::ClientLimit;
use crate::proxy::{ConnectionInfo, client_key};

/// Maximum concurrent streams on a connection.
pub(super) const MAX_STREAMS: u32 = 4_096;

/// Concurrent streams that every connection may have without a share.
pub(super) const INCLUDED_STREAMS: u32 = 100;

/// A client's address may hold this many times the streams that are free.
const ADDRESS_RATIO: usize = 1;

/// All clients of a Gateway may hold this many times the streams that are free.
const GATEWAY_RATIO: usize = 4;

/// A stream is charged once more for each time that its request head takes this much memory.
const HEAD_BYTES_PER_SHARE: usize = 32 * 1024;

/// The memory that a share covers for a request's trailers. They arrive too late to be charged.
const MAX_TRAILER_BYTES: usize = 32 * 1024;

/// Hands out the slots of one connection.
#[derive(Default)]
pub(super) struct StreamSlots {
    /// Each included stream holds a reference.
    included: Arc<()>,
}

/// Counts a stream against its connection or its client's share until dropped.
pub(super) enum StreamSlot {
    Included { _reference: Arc<()> },
    OfPod { _shares: Box<[PodShare]> },
    OfAddress { _share: Box<Share> },
}

impl StreamSlot {
    /// Limits a request's trailers to what its share covers, if it has one.
    pub(super) fn limit_trailers(&self, body: &mut ReceivedBody) {
        if !matches!(self, StreamSlot::Included { .. }) {
            body.limit_trailers(MAX_TRAILER_BYTES);
        }
    }
}

impl StreamSlots {
    /// Takes a slot for a new stream. `pod` is set if the client is an enrolled pod, and `head` if it is decoded already.
    pub(super) fn take(
        &self,
        worker: &Worker,
        info: &ConnectionInfo,
        pod: Option<&PodEntrance>,
        head: Option<&request::Parts>,
    ) -> Result<StreamSlot, ClientLimit> {
        if Arc::strong_count(&self.included) <= INCLUDED_STREAMS as usize {
            return Ok(StreamSlot::Included { _reference: Arc::clone(&self.included) });
        }
        let limit = if pod.is_some() { ClientLimit::PodShare } else { ClientLimit::StreamShare };
        if meshgate_runtime::memory::is_shedding() {
            return Err(limit);
        }
        let weight = 1 + head.map_or(0, memory_of) / HEAD_BYTES_PER_SHARE;
        if let Some(pod) = pod {
            let shares: Option<Box<[PodShare]>> = (0..weight).map(|_| PodShare::take(pod, worker)).collect();
            return Ok(StreamSlot::OfPod { _shares: shares.ok_or(limit)? });
        }
        let owners =
            || vec![Owner::new(client_key(info.client.ip()), ADDRESS_RATIO), Owner::new(&info.gateway, GATEWAY_RATIO)];
        let connections = worker.stats.active.load(Ordering::Relaxed);
        let share = worker.stream_shares.take(weight * SOCKETS, connections, owners).ok_or(limit)?;
        Ok(StreamSlot::OfAddress { _share: Box::new(share) })
    }
}

/// Estimates the bytes that a decoded head takes.
fn memory_of(head: &request::Parts) -> usize {
    decoded_size(&head.headers) + head.uri.path_and_query().map_or(0, |target| target.as_str().len())
}

/// Keeps a slot until its response has left the HTTP/2 codec. A request's task ends once the last chunk is queued, so a
/// client that reads nothing could otherwise leave a response on each of its streams without being charged.
pub(super) struct ResponseSlot {
    /// Moves to `shared` when the first chunk holds it.
    own: Option<StreamSlot>,
    shared: Option<Arc<StreamSlot>>,
    sent: usize,
}

impl ResponseSlot {
    pub(super) fn new(slot: StreamSlot) -> Self {
        ResponseSlot { own: Some(slot), shared: None, sent: 0 }
    }

    /// Makes the next chunk of the response hold the slot. A small response is spared the two allocations while the
    /// socket takes data, because it never waits in the codec for a window.
    pub(super) fn attach_to(&mut self, data: Bytes, is_socket_full: bool) -> Bytes {
        self.sent = self.sent.saturating_add(data.len());
        if self.sent <= SMALL_CHUNK && !is_socket_full {
            return data;
        }
        if let Some(slot) = self.own.take() {
            self.shared = Some(Arc::new(slot));
        }
        Bytes::from_owner(QueuedChunk { data, _slot: self.shared.clone() })
    }
}

struct QueuedChunk {
    data: Bytes,
    _slot: Option<Arc<StreamSlot>>,
}

impl AsRef<[u8]> for QueuedChunk {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}
