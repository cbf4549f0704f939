//! Opens the stream of an HTTP request, which may be resumable.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::future::Either;
use http::{HeaderMap, Method, StatusCode, request};
use meshgate_core::resume::StreamState;
use meshgate_core::sanitize::UnverifiedProxyHeaders;
use meshgate_http::relay::Interim;
use meshgate_identity::NodeName;

use crate::outbound::open::Opened;
use crate::outbound::remote::{IsPodGone, RemoteProcess};
use crate::outbound::resume::Opener;
use crate::outbound::stream::{acceptance, await_reply, describe};
use crate::pool::class::Class;
use crate::pool::peers::Slot;
use crate::pool::shard::Shard;
use crate::protocol::frame::{
    CLIENT_GONE, FrameReader, FrameWriter, Kind, MALFORMED, ReceiveHalf, SendHalf, StreamError,
};
use crate::protocol::options::{Framing, StreamOptions};
use crate::resume::{Attachment, ResumableStream};
use crate::{StreamHeader, Tunnel, TunnelFailureKind};

/// The most connections to a peer on which one request offers to be resumable.
const MAX_OFFERS: usize = 8;

/// A stream on which no part of the request has been sent.
pub(super) struct RequestStream<'t> {
    pub send: SendHalf,
    pub receive: ReceiveHalf,
    /// `None` for a resumable stream, whose header the receiver already has.
    pub connection: Option<FixedConnection<'t>>,
}

/// The connection of a stream that cannot move to another.
pub(super) struct FixedConnection<'t> {
    pub shard: &'t Shard,
    pub slot: Slot,
    /// The principal's number on the connection.
    pub speaker: u32,
}

impl FixedConnection<'_> {
    /// The head to send instead, if the receiver may be so old that its policies would trust the client's proxy headers.
    pub(super) fn head_for_old_receiver(
        &self,
        head: &request::Parts,
        header: &StreamHeader,
        interim: Option<&Interim>,
    ) -> Option<Box<request::Parts>> {
        let mark = head.extensions.get::<UnverifiedProxyHeaders>()?;
        if self.slot.link().knows_deferred.get() == Some(&true) {
            return None;
        }
        let mut head = Box::new(head.clone());
        mark.replace(&mut head.headers, header.client.ip());
        if let Some(interim) = interim {
            // `Expect` is removed, so the pod sends no 100 to a client that waits for one.
            interim.put(StatusCode::CONTINUE, HeaderMap::new());
        }
        Some(head)
    }
}

impl<'t> From<Opened<'t>> for RequestStream<'t> {
    #[inline]
    fn from(Opened { shard, slot, speaker, send, receive }: Opened<'t>) -> Self {
        RequestStream {
            send: SendHalf::quic(send, &slot.link().backlog),
            receive: ReceiveHalf::Quic(receive),
            connection: Some(FixedConnection { shard, slot, speaker }),
        }
    }
}

impl Tunnel {
    /// Resolves when a request should stop waiting for its acceptance.
    #[inline]
    pub(super) fn gives_up(
        &self,
        node: &NodeName,
        connection: Option<&FixedConnection<'_>>,
        method: &Method,
    ) -> impl Future<Output = TunnelFailureKind> {
        match connection {
            Some(FixedConnection { shard, slot, .. }) => {
                Either::Left(shard.request_failure(slot.link(), method, move || self.shared.peers.get(node)))
            }
            // A resumable stream fails by itself when it has waited for too long.
            None => Either::Right(std::future::pending()),
        }
    }

    /// Opens a resumable stream, or an ordinary one unless both peers resume requests.
    pub(super) async fn open_resumable(
        &self,
        node: &NodeName,
        header: &StreamHeader,
        is_pod_gone: IsPodGone,
    ) -> Result<RequestStream<'_>, TunnelFailureKind> {
        for _ in 0..MAX_OFFERS {
            let opened = self.open(node, Class::Http, Some(header)).await?;
            if let Some(stream) = self.offer_resumable(opened, node, header, &is_pod_gone).await? {
                return Ok(stream);
            }
        }
        self.open(node, Class::Http, Some(header)).await.map(RequestStream::from)
    }

    /// Returns `None` if the stream was used up to learn that its connection carries only ordinary requests.
    async fn offer_resumable<'t>(
        &self,
        opened: Opened<'t>,
        node: &NodeName,
        header: &StreamHeader,
        is_pod_gone: &IsPodGone,
    ) -> Result<Option<RequestStream<'t>>, TunnelFailureKind> {
        let link = Arc::clone(opened.slot.link());
        let offer = self.resume_options(rand::random(), link.window_bytes(), false);
        let offer = offer.filter(|_| !link.declines_resumable_requests.load(Ordering::Relaxed));
        if offer.is_none() && link.knows_deferred.get().is_some() {
            return Ok(Some(opened.into()));
        }
        let Opened { shard, slot, speaker, send, receive } = opened;
        let mut writer = FrameWriter::new(send, &link.backlog, CLIENT_GONE);
        let mut reader = FrameReader::new(receive);
        writer.queue_opening(Kind::Open, header, speaker, StreamOptions::new(Framing::Framed, offer));
        writer.queue(Kind::Deferred, |_| {});
        let agreed = match await_reply(shard.accept_failure(&link), &mut writer, &mut reader).await {
            // A peer before 0.4.0 does not know the frame.
            Ok(Err(StreamError::Reset(MALFORMED))) => None,
            reply => Some(reply.and_then(acceptance).map_err(unsent)?),
        };
        link.knows_deferred.get_or_init(|| agreed.is_some());
        let Some((ours, theirs)) = offer.zip(agreed.and_then(|options| options.resumable)) else {
            link.declines_resumable_requests.fetch_or(offer.is_some(), Ordering::Relaxed);
            return Ok(None);
        };
        let description = describe(node, header.clone(), speaker, ours, theirs);
        let mut remote = RemoteProcess::acceptor_of(self, &description);
        remote.is_pod_gone = Some(Arc::clone(is_pod_gone));
        let opener = Opener::new(self.clone(), description, Some(link));
        let state = StreamState::new(ours.window, theirs.window);
        let attachment = Attachment::on_slot(writer, reader, slot);
        let (send, receive) = ResumableStream::new(state, opener, Some(attachment), remote).split(());
        Ok(Some(RequestStream { send, receive, connection: None }))
    }
}

/// A stream that breaks before it has carried the request leaves no doubt that the pod has seen nothing.
fn unsent(kind: TunnelFailureKind) -> TunnelFailureKind {
    match kind {
        TunnelFailureKind::Broken(cause) => TunnelFailureKind::Unreachable(cause),
        kind => kind,
    }
}
