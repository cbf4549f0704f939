//! Relays an accepted TCP connection or upgrade to its pod.

use std::any::Any;

use meshgate_core::resume::StreamState;
use meshgate_http::relay::{
    End, Interruption, Interruptions, Outcome, PodStream, Portability, ResetOnDrop, Upgraded, between_migrating,
};
use meshgate_runtime::memory::buffers::OpenStream;
use meshgate_runtime::migration::Saved;
use meshgate_runtime::shares::Share;
use quinn::Connection;
use tokio_util::sync::CancellationToken;

use super::resume::Registered;
use crate::Tunnel;
use crate::outbound::remote::RemoteProcess;
use crate::protocol::byte_stream::ByteStream;
use crate::protocol::frame::{ACCESS_REVOKED, FrameReader, FrameWriter};
use crate::protocol::options::Framing;
use crate::resume::{Acceptor, Attachment, ResumableStream};

const LOG: &str = "meshgate_tunnel::raw";

/// The metric label of a stream that a policy has ended.
pub(super) const CUT: &str = "cut";
/// The same for one that goes on in the successor.
pub(super) const HANDED_OVER: &str = "handed_over";

/// What an accepted connection or flow holds until it ends.
#[derive(Default)]
pub(super) struct Admission {
    pub interruptions: Interruptions,
    /// The host's guard.
    pub held: Option<Box<dyn Any + Send>>,
    pub share: Option<Share>,
    pub open: Option<OpenStream>,
}

/// An accepted stream that carries only bytes from here on.
pub(super) struct InboundRelay {
    pub admission: Admission,
    pub reader: FrameReader,
    pub kind: RelayKind,
}

pub(super) enum RelayKind {
    /// The sender enforces its idle timeout.
    Upgraded(Upgraded, Framing),
    Connection(PodStream<ResetOnDrop>, Framing),
    Resumable {
        pod: PodStream<ResetOnDrop>,
        registered: Box<Registered>,
        connection: Connection,
        window: u32,
        is_protected: bool,
    },
}

impl Admission {
    /// From the parts of an [`Admitted`](crate::Admitted).
    pub(super) fn new(mut held: Option<Box<dyn Any + Send>>, ended: Option<CancellationToken>) -> Admission {
        let mut interruptions = Interruptions::default();
        match held.as_mut().and_then(|held| held.downcast_mut::<Interruptions>()) {
            Some(of_host) => std::mem::swap(of_host, &mut interruptions),
            None => interruptions.on(ended, Interruption::Denied),
        }
        Admission { interruptions, held, share: None, open: None }
    }

    /// Returns the metric label.
    async fn relay(
        self,
        stream: &mut impl End,
        mut pod: PodStream<ResetOnDrop>,
        portability: Portability,
    ) -> &'static str {
        match between_migrating(stream, &mut pod, self.interruptions, None, portability, |_| {}).await {
            Outcome::Complete => {
                pod.ended();
                "connection"
            }
            Outcome::Failed(error) => {
                tracing::debug!(target: LOG, ?error, "tunnelled connection failed");
                "connection_broken"
            }
            Outcome::HandedOver => HANDED_OVER,
            _ => CUT,
        }
    }

    /// The same for a resumable stream.
    pub(super) async fn relay_resumable(
        self,
        mut stream: Box<ResumableStream<Acceptor>>,
        pod: PodStream<ResetOnDrop>,
        portability: Portability,
    ) -> &'static str {
        let label = self.relay(&mut stream, pod, portability).await;
        if label == CUT {
            stream.revoke();
        }
        label
    }
}

impl InboundRelay {
    /// Runs the relay in a task of its own, because the bytes that have arrived must outlive the QUIC connection.
    pub(super) fn spawn(self: Box<Self>, writer: FrameWriter, tunnel: Tunnel) {
        let InboundRelay { admission, reader, kind } = *self;
        match kind {
            RelayKind::Resumable { pod, registered, connection, window, is_protected } => {
                let Registered { acceptor, ours, theirs } = *registered;
                let remote = RemoteProcess::opener_of(&tunnel, &acceptor.description);
                let attachment = Some(Attachment::new(writer, reader, connection, window));
                let stream =
                    ResumableStream::new(StreamState::new(ours.window, theirs.window), acceptor, attachment, remote);
                let portability = Portability::new(tunnel.migration(), Saved::default(), is_protected);
                tunnel.spawn_hosted(admission.relay_resumable(Box::new(stream), pod, portability));
            }
            RelayKind::Connection(pod, framing) => tunnel.spawn_hosted(async move {
                let mut stream = ByteStream::new(writer, reader, framing, ());
                let label = admission.relay(&mut stream, pod, Portability::default()).await;
                if label == CUT {
                    stream.writer.reset(ACCESS_REVOKED);
                }
                label
            }),
            RelayKind::Upgraded(upgraded, framing) => tunnel.spawn_hosted(async move {
                let Admission { interruptions, held: _held, share: _share, open: _open } = admission;
                let mut stream = ByteStream::new(writer, reader, framing, ());
                let Some(result) = upgraded.interrupted_by(interruptions).relay(&mut stream, None).await else {
                    stream.writer.reset(ACCESS_REVOKED);
                    return CUT;
                };
                if let Err(error) = result {
                    tracing::debug!(target: LOG, ?error, "tunnelled connection failed");
                }
                "upgraded"
            }),
        }
    }
}

impl Tunnel {
    /// Runs an inbound stream, and counts it by the label that it returns.
    pub(super) fn spawn_hosted(self, serving: impl Future<Output = &'static str> + Send + 'static) {
        let serving = Box::pin(serving);
        tokio::spawn(async move { self.metrics().hosted(serving.await) });
    }
}
