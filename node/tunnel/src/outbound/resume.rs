//! The end that opened a stream. It resumes the stream when its connection fails, goes silent, or is a needless fallback.

use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use meshgate_core::resume::{Status, StreamState};
use meshgate_identity::NodeName;
use tokio::time::{sleep, timeout};

use crate::metrics::Lost;
use crate::outbound::open::Opened;
use crate::pool::class::Class;
use crate::pool::peers::Link;
use crate::protocol::codec;
use crate::protocol::frame::{CLIENT_GONE, FrameReader, FrameWriter, Incoming, Kind, MALFORMED, MOVED, StreamError};
use crate::protocol::resume::{ResumeRequest, decode_status};
use crate::resume::{Attachment, Change, Role};
use crate::{StreamHeader, StreamRefusal, Tunnel};

/// The pause between two attempts.
const RETRY: Duration = Duration::from_millis(250);
/// How long an attempt waits for its reply.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// What an attempt needs to know of a stream.
struct Target {
    tunnel: Tunnel,
    node: NodeName,
    header: StreamHeader,
    id: u64,
}

/// A QUIC stream on which to resume.
struct Candidate {
    attachment: Box<Attachment>,
    speaker: u32,
    link: Arc<Link>,
}

enum Step {
    /// The attachment stays in use meanwhile.
    Searching(BoxFuture<'static, Candidate>),
    /// The error is `None` if another attempt may succeed.
    Resuming(BoxFuture<'static, Result<(Candidate, Status), Option<Lost>>>),
    /// Only the current connection leads to the process that has the stream.
    Staying,
}

pub(crate) struct Opener {
    target: Arc<Target>,
    /// The connection of the attachment, unless that has failed.
    link: Option<Arc<Link>>,
    step: Step,
}

impl Opener {
    pub(crate) fn new(tunnel: Tunnel, node: NodeName, header: StreamHeader, id: u64, link: Arc<Link>) -> Self {
        let target = Arc::new(Target { tunnel, node, header, id });
        let mut opener = Opener { target, link: Some(link), step: Step::Staying };
        opener.search(Duration::ZERO);
        opener
    }

    fn search(&mut self, delay: Duration) {
        self.step = Step::Searching(search(Arc::clone(&self.target), self.link.clone(), delay).boxed());
    }
}

impl Role for Opener {
    fn poll_change(&mut self, cx: &mut Context<'_>, state: &mut StreamState) -> Result<Change, Lost> {
        loop {
            match &mut self.step {
                Step::Staying => return Ok(Change::None),
                Step::Searching(search) => {
                    let Poll::Ready(candidate) = search.poll_unpin(cx) else { return Ok(Change::None) };
                    let (attempt, status) = state.begin_resume();
                    let request = ResumeRequest { id: self.target.id, attempt, speaker: candidate.speaker, status };
                    self.step = Step::Resuming(resume(candidate, request).boxed());
                }
                Step::Resuming(resumed) => match resumed.poll_unpin(cx) {
                    Poll::Pending => return Ok(Change::Paused),
                    Poll::Ready(Ok((Candidate { attachment, link, .. }, status))) => {
                        state.finish_resume(status, link.window_bytes()).map_err(|_| Lost::Malformed)?;
                        self.link = Some(link);
                        self.search(Duration::ZERO);
                        return Ok(Change::Resumed(attachment));
                    }
                    Poll::Ready(Err(None)) => self.search(RETRY),
                    Poll::Ready(Err(Some(_))) if self.link.is_some() => self.step = Step::Staying,
                    Poll::Ready(Err(Some(lost))) => return Err(lost),
                },
            }
        }
    }

    fn interrupted(&mut self) {
        self.link = None;
        self.search(Duration::ZERO);
    }
}

/// Resolves once the stream should leave its connection, if it has one, and a better one has room.
async fn search(target: Arc<Target>, current: Option<Arc<Link>>, mut delay: Duration) -> Candidate {
    loop {
        if !delay.is_zero() {
            Box::pin(sleep(delay)).await;
        }
        if let Some(link) = &current {
            link.left_by_streams().await;
        }
        // Boxed, because every stream holds this future.
        let opened = Box::pin(target.tunnel.open(&target.node, Class::Tcp, Some(&target.header))).await;
        if let Ok(Opened { slot, speaker, send, receive, .. }) = opened {
            let link = Arc::clone(slot.link());
            let writer = FrameWriter::new(send, &link.backlog, MOVED);
            if current.as_ref().is_none_or(|current| current.should_be_left() && !link.should_be_left()) {
                let attachment = Box::new(Attachment::on_slot(writer, FrameReader::new(receive), slot));
                return Candidate { attachment, speaker, link };
            }
        }
        delay = RETRY;
    }
}

async fn resume(mut candidate: Candidate, request: ResumeRequest) -> Result<(Candidate, Status), Option<Lost>> {
    // The other end may have switched already when this one ends the stream.
    candidate.attachment.writer.set_drop_code(CLIENT_GONE);
    let status = timeout(REPLY_TIMEOUT, exchange(&mut candidate.attachment, request)).await;
    candidate.attachment.writer.set_drop_code(MOVED);
    Ok((candidate, status.unwrap_or(Err(None))?))
}

async fn exchange(attachment: &mut Attachment, request: ResumeRequest) -> Result<Status, Option<Lost>> {
    let Attachment { writer, reader, .. } = attachment;
    writer.queue(Kind::Resume, |buffer| request.encode(buffer));
    writer.flush().await.map_err(|_| None)?;
    match reader.next().await {
        Ok(Incoming::Frame(Kind::Accepted, content)) => decode_status(&content).map_err(|_| Some(Lost::Malformed)),
        Ok(Incoming::Frame(Kind::Refused, content)) => Err(match codec::decode_refusal(content) {
            Ok(StreamRefusal::Denied) => Some(Lost::Denied),
            Ok(StreamRefusal::Overloaded) => None,
            _ => Some(Lost::Unknown),
        }),
        Ok(_) => Err(Some(Lost::Malformed)),
        // A released version has taken over the node.
        Err(StreamError::Reset(MALFORMED)) => Err(Some(Lost::Unknown)),
        Err(_) => Err(None),
    }
}
