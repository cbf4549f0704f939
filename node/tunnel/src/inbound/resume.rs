//! Makes accepted TCP connections [resumable](crate::resume), and passes requests to resume on to them.

use bytes::BufMut as _;
use meshgate_core::resume::StreamState;
use quinn::Connection;
use tokio::sync::mpsc::OwnedPermit;
use tokio_util::sync::CancellationToken;

use super::{InboundConnection, Served, StreamServer, refuse};
use crate::outbound::remote::RemoteProcess;
use crate::protocol::frame::{FrameReader, FrameWriter, Kind, StreamError};
use crate::protocol::options::Resumable;
use crate::protocol::resume::ResumeRequest;
use crate::resume::{Acceptor, Attachment, ResumableStream, Resumption};
use crate::{StreamPrincipal, StreamRefusal};

/// A stream that can be resumed from now on.
pub(super) struct Registered {
    /// What the opening end must be told.
    pub options: Resumable,
    state: StreamState,
    acceptor: Acceptor,
    remote: Box<RemoteProcess>,
    connection: Connection,
}

impl Registered {
    pub(super) fn start(self, writer: FrameWriter, reader: FrameReader) -> ResumableStream<Acceptor> {
        ResumableStream::new(self.state, self.acceptor, Attachment::new(writer, reader, self.connection), self.remote)
    }
}

/// A request that has passed its checks.
pub(super) struct Resuming {
    stream: OwnedPermit<Box<Resumption>>,
    request: ResumeRequest,
    reader: FrameReader,
    expired: Option<CancellationToken>,
}

impl Resuming {
    pub(super) fn hand_on(self, origin: &InboundConnection, writer: FrameWriter) {
        let Resuming { stream, request, reader, expired } = self;
        let attachment = Attachment::new(writer, reader, origin.connection.clone());
        stream.send(Box::new(Resumption { request, attachment, window: origin.window.bytes(), expired }));
    }
}

impl StreamServer {
    /// Returns `None` if this peer declines the offer.
    pub(super) fn register(
        &self,
        origin: &InboundConnection,
        offer: Resumable,
        principal: StreamPrincipal,
    ) -> Option<Box<Registered>> {
        let options = self.tunnel.shared.resume_options(offer.id, origin.window.bytes())?;
        Some(Box::new(Registered {
            options,
            state: StreamState::new(options.window, offer.window),
            acceptor: self.tunnel.shared.resumable.register(&origin.peer, offer.id, principal)?,
            remote: RemoteProcess::new(&self.tunnel, &origin.peer, offer.instance),
            connection: origin.connection.clone(),
        }))
    }

    /// Policies need no check here, because they end a waiting stream like any other.
    pub(super) async fn resume(
        &self,
        origin: &InboundConnection,
        request: ResumeRequest,
        writer: &mut FrameWriter,
        reader: FrameReader,
    ) -> Result<Served, StreamError> {
        let Some((principal, expired)) = origin.principals.principal(request.speaker) else {
            return refuse(writer, StreamRefusal::Denied).await;
        };
        match self.tunnel.shared.resumable.find(&origin.peer, request.id, &principal) {
            Ok(stream) => Ok(Served::Resume(Box::new(Resuming { stream, request, reader, expired }))),
            Err(refusal) => refuse(writer, refusal).await,
        }
    }

    pub(super) async fn tell_instance(&self, writer: &mut FrameWriter) -> Result<Served, StreamError> {
        writer.queue(Kind::Instance, |buffer| buffer.put_u64(self.tunnel.shared.config.identity.instance().0));
        writer.finish().await?;
        Ok(Served::Done("instance"))
    }
}
