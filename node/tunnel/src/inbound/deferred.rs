//! Serves a request on a [resumable](crate::resume) stream. Its sender defers it until that stream is accepted.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use meshgate_core::resume::StreamState;
use meshgate_http::relay::Interruption;
use meshgate_runtime::timer::within;
use tokio_util::sync::CancellationToken;

use super::relay::Admission;
use super::resume::Registered;
use super::{InboundConnection, Served, StreamServer, opening, reset_revoked, until};
use crate::StreamHeader;
use crate::outbound::remote::RemoteProcess;
use crate::protocol::frame::{ABANDONED, FrameReader, FrameWriter, Kind, StreamError};
use crate::protocol::options::{Framing, StreamOptions};
use crate::resume::{Attachment, Description, ResumableStream};

/// How much longer than the resume timeout a head may take. It covers the silence after which a connection ends.
const HEAD_GRACE: Duration = Duration::from_secs(20);

/// An accepted stream whose request is still to come.
pub(super) struct DeferredRequest {
    pub admission: Admission,
    /// Cancelled when the client's identity expires.
    pub expired: Option<CancellationToken>,
    reader: FrameReader,
    registered: Registered,
}

impl DeferredRequest {
    /// Serves the request in a task of its own, which outlives the QUIC connection.
    pub(super) fn spawn(
        self: Box<Self>,
        server: Arc<StreamServer>,
        origin: Arc<InboundConnection>,
        writer: FrameWriter,
    ) {
        let DeferredRequest { admission, expired, reader, registered: Registered { acceptor, ours, theirs } } = *self;
        let header = acceptor.description.header.clone();
        let remote = RemoteProcess::opener_of(&server.tunnel, &acceptor.description);
        let attachment = Attachment::new(writer, reader, origin.connection.clone(), origin.window.bytes());
        let state = StreamState::new(ours.window, theirs.window);
        let (send, receive) = ResumableStream::new(state, acceptor, Some(attachment), remote).split(admission);
        let mut writer = FrameWriter::on(send, ABANDONED);
        tokio::spawn(async move {
            let acknowledged = writer.acknowledged();
            let result = {
                let serving = pin!(server.serve_deferred(&origin, header, &mut writer, FrameReader::on(receive)));
                tokio::select! {
                    biased;
                    // First, so that a request that arrives together with its cancellation reaches no pod.
                    Err(_) = acknowledged => Some(Ok(Served::Done("client_gone"))),
                    result = until(expired.as_ref(), serving) => result,
                }
            };
            match result.unwrap_or_else(|| Ok(reset_revoked(&mut writer))) {
                Ok(Served::Done(label)) => server.metrics.hosted(label),
                Ok(Served::Relay(mut relay)) => {
                    relay.admission.interruptions.on(expired, Interruption::Denied);
                    relay.spawn(writer, server.tunnel.clone());
                }
                failed => {
                    tracing::debug!(peer = %origin.peer, error = ?failed.as_ref().err(), "inbound stream failed");
                    server.metrics.hosted("broken");
                }
            }
        });
    }
}

impl StreamServer {
    /// Makes the stream resumable, or tells the sender to use an ordinary one.
    pub(super) async fn accept_deferred(
        &self,
        origin: &InboundConnection,
        header: StreamHeader,
        offer: StreamOptions,
        writer: &mut FrameWriter,
        reader: FrameReader,
    ) -> Result<Served, StreamError> {
        let registered = offer.resumable.and_then(|theirs| {
            // A request never moves to another process.
            let ours = self.tunnel.resume_options(theirs.id, origin.window.bytes(), false)?;
            let node = origin.peer.clone();
            let stream = Description { node, id: theirs.id, header, is_other_protected: false, of_host: Bytes::new() };
            Some(Registered { acceptor: self.tunnel.shared.resumable.register(stream)?, ours, theirs })
        });
        let agreed = StreamOptions::new(Framing::Framed, registered.as_ref().map(|it| it.ours));
        writer.queue(Kind::Accepted, |buffer| agreed.write(buffer));
        let Some(registered) = registered else { return writer.finish().await.map(|()| Served::Done("ok")) };
        writer.flush().await?;
        let request = DeferredRequest { admission: Admission::default(), expired: None, reader, registered };
        Ok(Served::Deferred(Box::new(request)))
    }

    /// The host is asked only when the head has arrived, because policies may change during an outage.
    async fn serve_deferred(
        &self,
        origin: &InboundConnection,
        header: StreamHeader,
        writer: &mut FrameWriter,
        mut reader: FrameReader,
    ) -> Result<Served, StreamError> {
        let Some(head) = within(self.tunnel.shared.resume_timeout() + HEAD_GRACE, reader.next()).await else {
            return Ok(Served::Done("too_late"));
        };
        let request = opening::deferred_request(head?)?;
        self.stream(origin, header, request, (writer, reader)).await
    }
}
