//! Relays an accepted UDP flow to its pod, and hands it to this node's next process.

use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::pin::{Pin, pin};
use std::time::Duration;

use bytes::BytesMut;
use futures_util::future::OptionFuture;
use meshgate_core::resume::Status;
use meshgate_http::relay::{Flow, flow_interrupted};
use meshgate_runtime::migration::{Saved, Turn, Turns};
use tokio::time::{Sleep, sleep, timeout};

use super::InboundConnection;
use super::relay::{Admission, CUT, HANDED_OVER};
use super::resume::Registered;
use crate::Tunnel;
use crate::protocol::flow::{END_DELAY, FlowEnd, FlowEvent};
use crate::protocol::frame::{
    ABANDONED, ACCESS_REVOKED, CLIENT_GONE, FrameReader, FrameWriter, Kind, MOVED, StreamError,
};
use crate::protocol::options::{Framing, StreamOptions};
use crate::protocol::resume::encode_status;
use crate::resume::{Acceptor, Attachment, FlowEnds, Resumption, first_of};

/// How long both processes wait for the opening end to follow a flow that has moved. A silent connection ends sooner.
const MOVE_TIMEOUT: Duration = Duration::from_secs(20);

/// A flow that the host has admitted.
pub(super) struct AdmittedFlow {
    pub admission: Admission,
    pub pod: Box<dyn Flow>,
    pub reader: FrameReader,
    pub framing: Framing,
    pub registered: Option<Registered>,
}

pub(super) struct InboundFlow {
    ends: FlowEnds,
    /// New streams that the opening end has not used yet. Its attempts may arrive in any order, and it uses at most one.
    unconfirmed: Vec<FlowEnd>,
    pod: Box<dyn Flow>,
    /// `None` if the flow cannot be resumed here.
    acceptor: Option<Acceptor>,
    turns: Turns,
    /// Set while the flow waits for the opening end, to come here or to leave.
    deadline: Option<Pin<Box<Sleep>>>,
    has_replied: bool,
}

/// Why a flow ends.
enum Ending {
    SenderClosed,
    Denied,
    Broken,
    PodFailed(io::Error),
}

impl AdmittedFlow {
    pub(super) fn spawn(self: Box<Self>, origin: &InboundConnection, writer: FrameWriter, tunnel: Tunnel) {
        let AdmittedFlow { admission, pod, reader, framing, registered } = *self;
        let agreed = StreamOptions::new(framing, registered.as_ref().map(|it| it.ours));
        let mut flow = InboundFlow::new(pod, registered.map(|it| it.acceptor), &tunnel);
        // The flow is registered before it is accepted, so that its first datagrams are not dropped.
        let end = FlowEnd::new(origin.connection.clone(), origin.flows.open(&reader), writer, reader, framing);
        flow.ends.switch_to(accepted(end, |buffer| agreed.write(buffer)));
        tunnel.spawn_hosted(flow.run(admission));
    }
}

impl InboundFlow {
    /// It waits for a stream.
    pub(super) fn new(pod: Box<dyn Flow>, acceptor: Option<Acceptor>, tunnel: &Tunnel) -> Box<Self> {
        Box::new(InboundFlow {
            ends: FlowEnds::default(),
            unconfirmed: Vec::new(),
            pod,
            turns: acceptor.as_ref().map(|_| tunnel.migration().turns()).unwrap_or_default(),
            acceptor,
            deadline: None,
            has_replied: false,
        })
    }

    fn wait_for_opener(&mut self) {
        self.deadline = Some(Box::pin(sleep(MOVE_TIMEOUT)));
    }

    /// Returns the metric label.
    pub(super) async fn run(mut self: Box<Self>, admission: Admission) -> &'static str {
        let Admission { interruptions, held: _held, share: _share, open: _open } = admission;
        if self.ends.current.is_none() {
            self.wait_for_opener();
        }
        let ending = tokio::select! {
            biased;
            () = pin!(flow_interrupted(interruptions)) => Ending::Denied,
            ending = self.relay() => ending,
        };
        match ending {
            Ending::SenderClosed if self.ends.has_moved() => {
                // The successor may have forwarded replies until just now.
                self.pass_last_replies(END_DELAY).await;
                self.finish(false).await;
                HANDED_OVER
            }
            Ending::SenderClosed => "flow",
            Ending::Broken => "flow_broken",
            Ending::Denied => {
                self.ends.current.iter_mut().for_each(|end| end.writer.reset(ACCESS_REVOKED));
                CUT
            }
            Ending::PodFailed(error) => {
                // A send can fail while replies wait.
                self.pass_last_replies(Duration::ZERO).await;
                self.finish(error.kind() == ErrorKind::ConnectionRefused).await;
                "flow_refused"
            }
        }
    }

    async fn relay(&mut self) -> Ending {
        loop {
            let is_attached = self.ends.current.is_some();
            let may_move = self.deadline.is_none() && self.unconfirmed.is_empty();
            let resumption = self.acceptor.as_mut().map(|acceptor| poll_fn(|cx| acceptor.poll_resumption(cx)));
            let went = tokio::select! {
                event = self.ends.next() => match event {
                    Ok(FlowEvent::Message(message)) => self.pod.send_message(message).await,
                    Ok(FlowEvent::Moved) => Ok(()),
                    // The end of the old stream may overtake the confirmation of the new one.
                    Err(error) if matches!(error, StreamError::Reset(MOVED)) || !self.unconfirmed.is_empty() => {
                        self.ends.close_current();
                        self.wait_for_opener();
                        Ok(())
                    }
                    Err(_) => return Ending::SenderClosed,
                },
                (event, index) = first_of(self.unconfirmed.iter_mut().map(FlowEnd::next)) => {
                    let end = self.unconfirmed.swap_remove(index);
                    match event {
                        Ok(event) => self.confirm(end, event).await,
                        Err(StreamError::Reset(CLIENT_GONE)) if !is_attached => return Ending::SenderClosed,
                        // The opening end has given that attempt up.
                        Err(_) => Ok(()),
                    }
                }
                reply = self.pod.receive_message(), if is_attached => match reply.map(|reply| self.ends.put(reply)) {
                    Ok(Err(_)) => return Ending::Broken,
                    other => other.map(|_| self.has_replied = true),
                },
                Some(resumption) = OptionFuture::from(resumption) => {
                    let Some(resumption) = resumption else { return Ending::Denied };
                    self.resume(*resumption);
                    Ok(())
                }
                turn = self.turns.next(), if may_move => {
                    Box::pin(self.hand_over(turn)).await;
                    Ok(())
                }
                Some(()) = OptionFuture::from(self.deadline.as_mut()) => return Ending::Broken,
            };
            if let Err(error) = went {
                return Ending::PodFailed(error);
            }
        }
    }

    /// Moves to the stream on which the first event has arrived.
    async fn confirm(&mut self, end: FlowEnd, event: FlowEvent) -> io::Result<()> {
        self.ends.switch_to(end);
        self.deadline = None;
        match event {
            FlowEvent::Message(message) => self.pod.send_message(message).await,
            FlowEvent::Moved => Ok(()),
        }
    }

    /// If it drops the request, the opening end tries again.
    fn resume(&mut self, resumption: Resumption) {
        if !self.ends.has_room(self.unconfirmed.len()) {
            return;
        }
        let Resumption { attachment: Attachment { writer, reader, connection, .. }, flows, expired, .. } = resumption;
        let end = FlowEnd::new(connection, flows.open(&reader), writer, reader, Framing::Framed);
        self.unconfirmed.push(accepted(end, |buffer| encode_status(Status::default(), buffer)));
        self.acceptor.iter_mut().for_each(|acceptor| acceptor.resumed(expired.clone()));
    }

    async fn hand_over(&mut self, turn: Turn) {
        let mut saved = Saved::default();
        saved.is_flow = true;
        saved.stream = self.acceptor.as_ref().map(|acceptor| acceptor.description.encode());
        let Some(sockets) = self.pod.save(&mut saved) else { return };
        if turn.hand_over(&saved, sockets).await {
            self.pod.moved();
            self.acceptor = None;
            self.ends.mark_moved();
            self.wait_for_opener();
            self.ends.current.iter_mut().for_each(|end| end.writer.queue(Kind::Moved, |_| {}));
        }
    }

    async fn pass_last_replies(&mut self, limit: Duration) {
        let passing = async {
            while self.pod.receive_message().await.is_ok_and(|it| self.ends.put(it).is_ok()) {
                self.has_replied = true;
            }
        };
        let _ = timeout(limit, passing).await;
    }

    /// The stream is finished, because a reset would discard the last replies.
    async fn finish(self: Box<Self>, is_refused: bool) {
        let InboundFlow { ends, pod, has_replied, .. } = *self;
        drop(pod);
        let Some(mut end) = ends.current else { return };
        if has_replied {
            sleep(END_DELAY).await;
        }
        if end.flush().await.is_ok() {
            if is_refused {
                end.writer.queue(Kind::Failed, |_| {});
            }
            let _ = end.writer.finish().await;
        }
    }
}

/// Queues the acceptance, which is written when the stream is read.
fn accepted(mut end: FlowEnd, content: impl FnOnce(&mut BytesMut)) -> FlowEnd {
    end.writer.queue(Kind::Accepted, content);
    // The sender would take `UPSTREAM_FAILED` for a closed port.
    end.writer.set_drop_code(ABANDONED);
    end
}
