//! Makes accepted TCP connections and UDP flows [resumable](crate::resume), and passes requests to resume on to them.

use std::time::Duration;

use bytes::BufMut as _;
use meshgate_core::snapshot::Transport;
use meshgate_runtime::timer::within;
use tokio::sync::mpsc::OwnedPermit;
use tokio_util::sync::CancellationToken;

use super::{InboundConnection, Served, StreamServer, refuse};
use crate::protocol::frame::{FrameReader, FrameWriter, Kind, StreamError};
use crate::protocol::options::Resumable;
use crate::protocol::resume::ResumeRequest;
use crate::resume::{Acceptor, Attachment, Description, Resumption};
use crate::{StreamHeader, StreamRefusal};

/// How long a request waits for a stream that may be on its way from the helper. Repeated requests would slow the recovery.
const RECOVERY_WAIT: Duration = Duration::from_secs(1);

/// A stream that can be resumed from now on.
pub(super) struct Registered {
    pub acceptor: Acceptor,
    /// What the opening end must be told.
    pub ours: Resumable,
    pub theirs: Resumable,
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
        let attachment = Attachment::new(writer, reader, origin.connection.clone(), origin.window.bytes());
        let flows = origin.flows.clone();
        stream.send(Box::new(Resumption { request, attachment, flows, expired }));
    }
}

impl StreamServer {
    /// Returns `None` if this peer declines the offer.
    pub(super) fn register(
        &self,
        origin: &InboundConnection,
        theirs: Resumable,
        header: StreamHeader,
        transport: Transport,
    ) -> Option<Registered> {
        let is_of_pod = self.host.is_enrolled(header.endpoint.ip());
        let ours = self.tunnel.resume_options(theirs.id, origin.window.bytes(), is_of_pod)?;
        let of_host = self.host.describe(&header, transport);
        let node = origin.peer.clone();
        let stream = Description { node, id: theirs.id, header, is_other_protected: theirs.is_protected, of_host };
        Some(Registered { acceptor: self.tunnel.shared.resumable.register(stream)?, ours, theirs })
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
        let (migration, streams) = (self.tunnel.migration(), &self.tunnel.shared.resumable);
        if migration.is_recovering() {
            within(RECOVERY_WAIT, streams.wait_for(&origin.peer, request.id)).await;
        }
        // Asked first, because the last stream may arrive in between.
        let may_arrive = migration.expects_arrivals();
        match streams.find(&origin.peer, request.id, &principal) {
            Ok(stream) => Ok(Served::Resume(Box::new(Resuming { stream, request, reader, expired }))),
            Err(StreamRefusal::NotHere) if may_arrive => refuse(writer, StreamRefusal::Draining).await,
            Err(refusal) => refuse(writer, refusal).await,
        }
    }

    pub(super) async fn tell_presence(
        &self,
        origin: &InboundConnection,
        writer: &mut FrameWriter,
    ) -> Result<Served, StreamError> {
        let may_resume =
            self.tunnel.migration().expects_arrivals() || self.tunnel.shared.waiting_openers.has(&origin.peer);
        writer.queue(Kind::Presence, |buffer| buffer.put_u8(may_resume.into()));
        writer.finish().await?;
        Ok(Served::Done("presence"))
    }
}
