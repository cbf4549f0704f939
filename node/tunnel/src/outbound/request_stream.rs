//! Opens the stream of an HTTP request, which may be resumable.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use meshgate_core::resume::StreamState;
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
    /// Opens a resumable stream, or an ordinary one unless both peers resume requests.
    pub(super) async fn open_resumable(
        &self,
        node: &NodeName,
        header: &StreamHeader,
        is_pod_gone: IsPodGone,
    ) -> Result<RequestStream<'_>, TunnelFailureKind> {
        let opened = self.open(node, Class::Http, Some(header)).await?;
        let link = Arc::clone(opened.slot.link());
        let offer = self.resume_options(rand::random(), link.window_bytes(), false);
        let Some(ours) = offer.filter(|_| !link.declines_resumable_requests.load(Ordering::Relaxed)) else {
            return Ok(opened.into());
        };
        let Opened { shard, slot, speaker, send, receive } = opened;
        let mut writer = FrameWriter::new(send, &link.backlog, CLIENT_GONE);
        let mut reader = FrameReader::new(receive);
        writer.queue_opening(Kind::Open, header, speaker, StreamOptions::new(Framing::Framed, Some(ours)));
        writer.queue(Kind::Deferred, |_| {});
        let agreed = match await_reply(shard.accept_failure(&link), &mut writer, &mut reader).await {
            // A peer before 0.4.0 does not know the frame.
            Ok(Err(StreamError::Reset(MALFORMED))) => None,
            reply => reply.and_then(acceptance).map_err(unsent)?.resumable,
        };
        let Some(theirs) = agreed else {
            link.declines_resumable_requests.store(true, Ordering::Relaxed);
            drop((writer, reader, slot));
            return self.open(node, Class::Http, Some(header)).await.map(RequestStream::from);
        };
        let description = describe(node, header.clone(), speaker, ours, theirs);
        let mut remote = RemoteProcess::acceptor_of(self, &description);
        remote.is_pod_gone = Some(is_pod_gone);
        let opener = Opener::new(self.clone(), description, Some(link));
        let state = StreamState::new(ours.window, theirs.window);
        let attachment = Attachment::on_slot(writer, reader, slot);
        let (send, receive) = ResumableStream::new(state, opener, Some(attachment), remote).split(());
        Ok(RequestStream { send, receive, connection: None })
    }
}

/// A stream that breaks before it has carried the request leaves no doubt that the pod has seen nothing.
fn unsent(kind: TunnelFailureKind) -> TunnelFailureKind {
    match kind {
        TunnelFailureKind::Broken(cause) => TunnelFailureKind::Unreachable(cause),
        kind => kind,
    }
}
