//! The end that accepted a stream. It is given a new attachment by whichever thread receives the request to resume.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use meshgate_core::resume::StreamState;
use meshgate_identity::NodeName;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use super::attachment::Attachment;
use super::description::Description;
use super::stream::{Change, Role};
use crate::metrics::Lost;
use crate::protocol::flow::Flows;
use crate::protocol::frame::Kind;
use crate::protocol::resume::{ResumeRequest, encode_status};
use crate::{StreamPrincipal, StreamRefusal};

/// A request to resume, with the QUIC stream that it came on.
pub(crate) struct Resumption {
    pub request: ResumeRequest,
    pub attachment: Attachment,
    /// The UDP flows of its connection.
    pub flows: Flows,
    /// Cancelled when the identity that was proven on that connection expires.
    pub expired: Option<CancellationToken>,
}

/// Only the node that opened a stream can name it.
#[derive(Clone, PartialEq, Eq, Hash)]
struct StreamKey {
    opener: NodeName,
    id: u64,
}

impl StreamKey {
    fn of(description: &Description) -> StreamKey {
        StreamKey { opener: description.node.clone(), id: description.id }
    }
}

struct Registered {
    principal: StreamPrincipal,
    resumptions: mpsc::Sender<Box<Resumption>>,
}

/// The resumable streams that this process has accepted.
#[derive(Clone, Default)]
pub(crate) struct Streams(Arc<Mutex<Table>>);

#[derive(Default)]
struct Table {
    registered: HashMap<StreamKey, Registered>,
    /// The requests that have come before their streams. Removing one wakes it.
    awaited: HashMap<StreamKey, oneshot::Sender<Infallible>>,
}

/// A request's entry among the awaited streams.
struct Awaited<'a> {
    streams: &'a Streams,
    key: StreamKey,
    removed: oneshot::Receiver<Infallible>,
}

impl Drop for Awaited<'_> {
    fn drop(&mut self) {
        self.removed.close();
        // The entry may be that of a later request.
        if let Entry::Occupied(entry) = self.streams.0.lock().awaited.entry(self.key.clone())
            && entry.get().is_closed()
        {
            entry.remove();
        }
    }
}

impl Streams {
    /// Returns `None` if that ID is in use.
    pub(crate) fn register(&self, description: Description) -> Option<Acceptor> {
        let Table { registered, awaited } = &mut *self.0.lock();
        let Entry::Vacant(entry) = registered.entry(StreamKey::of(&description)) else { return None };
        if !awaited.is_empty() {
            awaited.remove(entry.key());
        }
        let (sender, resumptions) = mpsc::channel(1);
        entry.insert(Registered { principal: description.header.speaker.clone(), resumptions: sender });
        Some(Acceptor { streams: self.clone(), description, resumptions, expired: None })
    }

    /// Resolves once a stream is registered, or a later request waits for it.
    pub(crate) async fn wait_for(&self, opener: &NodeName, id: u64) {
        let key = StreamKey { opener: opener.clone(), id };
        let (sender, removed) = oneshot::channel();
        match &mut *self.0.lock() {
            table if table.registered.contains_key(&key) => return,
            table => table.awaited.insert(key.clone(), sender),
        };
        let mut awaited = Awaited { streams: self, key, removed };
        let _ = (&mut awaited.removed).await;
    }

    /// Checks a request, and returns the way to its stream.
    pub(crate) fn find(
        &self,
        opener: &NodeName,
        id: u64,
        principal: &StreamPrincipal,
    ) -> Result<mpsc::OwnedPermit<Box<Resumption>>, StreamRefusal> {
        let table = self.0.lock();
        let stream = table.registered.get(&StreamKey { opener: opener.clone(), id }).ok_or(StreamRefusal::NotHere)?;
        if stream.principal != *principal {
            return Err(StreamRefusal::Denied);
        }
        stream.resumptions.clone().try_reserve_owned().map_err(|_| StreamRefusal::Overloaded)
    }
}

pub(crate) struct Acceptor {
    streams: Streams,
    pub description: Description,
    resumptions: mpsc::Receiver<Box<Resumption>>,
    expired: Option<BoxFuture<'static, ()>>,
}

impl Acceptor {
    /// Ready with `None` once the identity with which the stream was last resumed has expired.
    pub(crate) fn poll_resumption(&mut self, cx: &mut Context<'_>) -> Poll<Option<Box<Resumption>>> {
        if let Poll::Ready(Some(resumption)) = self.resumptions.poll_recv(cx) {
            return Poll::Ready(Some(resumption));
        }
        self.expired.as_mut().map_or(Poll::Pending, |expired| expired.poll_unpin(cx).map(|()| None))
    }

    /// Records that the stream has gone to the connection of this token.
    pub(crate) fn resumed(&mut self, expired: Option<CancellationToken>) {
        self.expired = expired.map(|token| token.cancelled_owned().boxed());
    }
}

impl Role for Acceptor {
    fn poll_change(&mut self, cx: &mut Context<'_>, state: &mut StreamState) -> Result<Change, Lost> {
        while let Poll::Ready(resumption) = self.poll_resumption(cx) {
            let Resumption { request, mut attachment, expired, .. } = *resumption.ok_or(Lost::Denied)?;
            if let Ok(status) = state.accept_resume(request.attempt, request.status, attachment.window()) {
                attachment.writer.queue(Kind::Accepted, |buffer| encode_status(status, buffer));
                self.resumed(expired);
                return Ok(Change::Resumed(Box::new(attachment)));
            }
        }
        Ok(Change::None)
    }

    fn describe(&self) -> Bytes {
        self.description.encode()
    }
}

impl Drop for Acceptor {
    fn drop(&mut self) {
        self.streams.0.lock().registered.remove(&StreamKey::of(&self.description));
    }
}

#[cfg(test)]
mod tests {
    use meshgate_identity::Account;

    use super::*;
    use crate::StreamHeader;

    fn register(streams: &Streams, speaker: StreamPrincipal) -> Option<Acceptor> {
        let address = ([10, 0, 0, 1], 80).into();
        let header = StreamHeader {
            endpoint: address,
            client: address,
            chosen_by: Default::default(),
            app: None,
            secure: None,
            proxied: None,
            speaker,
            connection: None,
            carriage: None,
        };
        streams.register(Description {
            node: "a".into(),
            id: 7,
            header,
            is_other_protected: false,
            of_host: Bytes::new(),
        })
    }

    #[test]
    fn only_the_opening_node_can_resume_and_only_with_the_same_identity() {
        let streams = Streams::default();
        let pod = |name| StreamPrincipal::Pod(Account::new("shop", name));
        let refusal = |node: &str, principal| streams.find(&node.into(), 7, &principal).err();
        let acceptor = register(&streams, pod("cart"));
        assert!(register(&streams, pod("other")).is_none());
        assert_eq!(refusal("a", pod("cart")), None);
        assert_eq!(refusal("b", pod("cart")), Some(StreamRefusal::NotHere));
        assert_eq!(refusal("a", pod("other")), Some(StreamRefusal::Denied));
        assert_eq!(refusal("a", StreamPrincipal::Node), Some(StreamRefusal::Denied));
        drop(acceptor);
        assert_eq!(refusal("a", pod("cart")), Some(StreamRefusal::NotHere));
    }

    #[test]
    fn the_latest_request_waits_for_its_stream_and_leaves_no_entry() {
        let streams = Streams::default();
        let node = "a".into();
        let [mut first, mut second, mut other] = [7, 7, 8].map(|id| Box::pin(streams.wait_for(&node, id)));
        assert!([&mut first, &mut second, &mut other].iter_mut().all(|waiting| waiting.now_or_never().is_none()));
        assert!(first.now_or_never().is_some());
        assert!((&mut second).now_or_never().is_none());
        let _acceptor = register(&streams, StreamPrincipal::Node);
        assert!(second.now_or_never().is_some() && streams.wait_for(&node, 7).now_or_never().is_some());
        assert!(other.now_or_never().is_none());
        assert!(streams.0.lock().awaited.is_empty());
    }
}
