//! The streams of a UDP flow that moves. Earlier ones are still read for a while, so that no datagram is lost.

use std::future::pending;
use std::time::Duration;

use futures_util::future::{OptionFuture, select_all};
use meshgate_http::relay::FlowMessage;
use tokio::time::{Instant, timeout_at};

use crate::protocol::flow::{FlowEnd, FlowEvent};
use crate::protocol::frame::StreamError;

/// How long an earlier stream is read, unless the other end closes it sooner.
const OVERLAP: Duration = Duration::from_secs(5);
/// With this many streams beside its current one, a flow takes no further one. There are several if both ends move.
const MAX_OTHER_STREAMS: usize = 4;

#[derive(Default)]
pub(crate) struct FlowEnds {
    /// `None` while the flow waits to be resumed.
    pub current: Option<FlowEnd>,
    earlier: Vec<EarlierEnd>,
    /// Whether the next process of this node has taken the flow.
    has_moved: bool,
    /// Why the current stream of a flow that has moved has ended, while earlier streams are still read.
    ended: Option<StreamError>,
}

struct EarlierEnd {
    end: FlowEnd,
    deadline: Instant,
}

impl FlowEnds {
    /// Sends on `end` from now on.
    pub(crate) fn switch_to(&mut self, end: FlowEnd) {
        self.close_current();
        self.current = Some(end);
    }

    /// Sends nothing more on the current stream.
    pub(crate) fn close_current(&mut self) {
        let Some(mut end) = self.current.take() else { return };
        // If that fails, the other end learns of it when the overlap is over.
        end.close();
        end.linger();
        self.ended = None;
        self.earlier.push(EarlierEnd { end, deadline: Instant::now() + OVERLAP });
    }

    /// Records that the next process of this node has the flow. From now on the flow ends only with its last stream,
    /// because the other node's earlier process may still send on an earlier one.
    pub(crate) fn mark_moved(&mut self) {
        self.has_moved = true;
        self.current.iter_mut().for_each(FlowEnd::linger);
    }

    pub(crate) fn has_moved(&self) -> bool {
        self.has_moved
    }

    /// Whether the flow may take another stream, besides `unconfirmed` ones that its caller holds.
    pub(crate) fn has_room(&self, unconfirmed: usize) -> bool {
        self.earlier.len() + unconfirmed < MAX_OTHER_STREAMS
    }

    /// How long the flow must wait before it takes another stream.
    pub(crate) fn time_until_room(&self) -> Duration {
        if self.has_room(0) { Duration::ZERO } else { OVERLAP }
    }

    pub(crate) fn put(&mut self, message: FlowMessage) -> Result<(), StreamError> {
        self.current.as_mut().map_or(Ok(()), |end| end.put(message))
    }

    /// Never resolves without a stream. Cancel-safe.
    pub(crate) async fn next(&mut self) -> Result<FlowEvent, StreamError> {
        loop {
            if let Some(error) = self.ended.take_if(|_| self.earlier.is_empty()) {
                return Err(error);
            }
            let earlier = first_of(self.earlier.iter_mut().map(|it| timeout_at(it.deadline, it.end.next())));
            let current = self.current.as_mut().filter(|_| self.ended.is_none());
            tokio::select! {
                biased;
                (event, index) = earlier => match event {
                    Ok(Ok(FlowEvent::Message(message))) => return Ok(FlowEvent::Message(message)),
                    Ok(Ok(FlowEvent::Moved)) => {}
                    _ => drop(self.earlier.remove(index)),
                },
                Some(event) = OptionFuture::from(current.map(FlowEnd::next)) => match event {
                    Err(error) if self.has_moved => self.ended = Some(error),
                    event => return event,
                },
            }
        }
    }
}

/// The output and the index of the first future that resolves. Without any, it never does.
pub(crate) async fn first_of<F: Future>(futures: impl ExactSizeIterator<Item = F>) -> (F::Output, usize) {
    if futures.len() == 0 {
        return pending().await;
    }
    let (output, index, _) = select_all(futures.map(Box::pin)).await;
    (output, index)
}
