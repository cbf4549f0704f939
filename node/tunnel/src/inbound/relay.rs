//! Relays an accepted TCP connection or upgrade to its pod.

use std::any::Any;

use meshgate_http::relay::{self, End, Interruption, Interruptions, PodStream, RelayError, ResetOnDrop, Upgraded};
use meshgate_runtime::shares::Share;
use tokio_util::sync::CancellationToken;

use super::resume::Registered;
use crate::protocol::byte_stream::ByteStream;
use crate::protocol::frame::{ACCESS_REVOKED, FrameReader, FrameWriter};
use crate::protocol::options::Framing;
use crate::{Admitted, TunnelMetrics};

const LOG: &str = "meshgate_tunnel::raw";

/// An accepted stream that carries only bytes from here on.
pub(super) struct InboundRelay {
    pod: Pod,
    reader: FrameReader,
    protocol: Protocol,
    pub interruptions: Interruptions,
    /// The host's guard.
    pub held: Option<Box<dyn Any + Send>>,
    pub share: Option<Share>,
}

/// How the bytes travel.
pub(super) enum Protocol {
    Bytes(Framing),
    Resumable(Box<Registered>),
}

enum Pod {
    Connection(PodStream<ResetOnDrop>),
    /// The sender enforces its idle timeout.
    Upgraded(Upgraded),
}

impl Pod {
    /// Returns `None` if access is revoked.
    async fn relay(&mut self, stream: &mut impl End, interruptions: Interruptions) -> Option<Result<(), RelayError>> {
        match self {
            Pod::Connection(pod) => relay::between(stream, pod, interruptions, None, |_| {}).await,
            Pod::Upgraded(upgraded) => upgraded.clone().interrupted_by(interruptions).relay(stream, None).await,
        }
    }
}

/// The events that end an [`Admitted`] connection or flow.
pub(super) fn interruptions_of(
    held: &mut Option<Box<dyn Any + Send>>,
    ended: Option<CancellationToken>,
) -> Interruptions {
    let mut interruptions = Interruptions::default();
    match held.as_mut().and_then(|held| held.downcast_mut::<Interruptions>()) {
        Some(of_host) => std::mem::swap(of_host, &mut interruptions),
        None => interruptions.on(ended, Interruption::Denied),
    }
    interruptions
}

impl InboundRelay {
    pub(super) fn connection(
        admitted: Admitted<PodStream<ResetOnDrop>>,
        reader: FrameReader,
        protocol: Protocol,
    ) -> Box<Self> {
        let Admitted { pod, ended, mut held } = admitted;
        let interruptions = interruptions_of(&mut held, ended);
        Box::new(InboundRelay { pod: Pod::Connection(pod), reader, protocol, interruptions, held, share: None })
    }

    pub(super) fn upgraded(upgraded: Upgraded, reader: FrameReader, framing: Framing) -> Box<Self> {
        let interruptions = Interruptions::default();
        Box::new(InboundRelay {
            pod: Pod::Upgraded(upgraded),
            reader,
            protocol: Protocol::Bytes(framing),
            interruptions,
            held: None,
            share: None,
        })
    }

    /// Runs the relay in a task of its own, because the bytes that have arrived must outlive the QUIC connection.
    pub(super) fn spawn(self: Box<Self>, writer: FrameWriter, metrics: TunnelMetrics) {
        tokio::spawn(async move { metrics.hosted(self.run(writer).await) });
    }

    /// Returns the metric label.
    async fn run(self: Box<Self>, writer: FrameWriter) -> &'static str {
        let InboundRelay { mut pod, reader, protocol, interruptions, held: _held, share: _share } = *self;
        let result = match protocol {
            Protocol::Bytes(framing) => {
                let mut stream = ByteStream::new(writer, reader, framing, ());
                pod.relay(&mut stream, interruptions).await.or_else(|| {
                    stream.writer.reset(ACCESS_REVOKED);
                    None
                })
            }
            Protocol::Resumable(registered) => {
                let mut stream = registered.start(writer, reader);
                pod.relay(&mut stream, interruptions).await.or_else(|| {
                    stream.revoke();
                    None
                })
            }
        };
        if let Some(Err(error)) = &result {
            tracing::debug!(target: LOG, ?error, "tunnelled connection failed");
        }
        match (pod, result) {
            (_, None) => "cut",
            (Pod::Upgraded(_), Some(_)) => "upgraded",
            (Pod::Connection(_), Some(Err(_))) => "connection_broken",
            (Pod::Connection(mut pod), Some(Ok(()))) => {
                pod.ended();
                "connection"
            }
        }
    }
}
