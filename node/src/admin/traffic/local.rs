//! This peer's own traffic, as a stream for whichever peer asks.

use std::time::Duration;

use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use meshgate_dataplane::proxy::TrafficWatch;
use meshgate_dataplane::proxy::watch::{TapFilter, TapSession};
use meshgate_identity::NodeName;
use meshgate_proto::observe::watch_request::View;
use meshgate_proto::observe::{DetailedWatchRequest, DetailedWatchResponse, WatchRequest};
use meshgate_replica::replicate::{DetailedWatchStream, MAX_WATCH_MESSAGE, TrafficSource, WatchStream};
use meshgate_runtime::drain::{Drain, Phase};
use meshgate_runtime::handover::Handover;
use prost::Message;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at};
use tonic::Status;
use tracing::info;

/// How often a tap's events are passed on.
pub(super) const TAP_INTERVAL: Duration = Duration::from_millis(100);

/// How often counts are reported. An idle tap sends an empty response as often.
pub(super) const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// The traffic that this process accepts.
#[derive(Clone)]
pub(crate) struct LocalTraffic {
    pub(super) node: NodeName,
    pub(super) drain: Drain,
    handover: Handover,
    watch: TrafficWatch,
}

impl LocalTraffic {
    pub(crate) fn new(node: NodeName, drain: Drain, handover: Handover) -> Self {
        LocalTraffic { node, drain, handover, watch: TrafficWatch::default() }
    }

    /// The handle through which the proxy reports its traffic.
    pub(crate) fn watch(&self) -> TrafficWatch {
        self.watch.clone()
    }

    /// Completes when this process no longer serves its node. Watchers then connect to its successor.
    pub(super) fn ended(&self) -> impl Future<Output = ()> + Send + use<> {
        let (drain, handover) = (self.drain.clone(), self.handover.clone());
        async move {
            tokio::select! {
                () = drain.reached(Phase::Cut) => {}
                () = handover.passive() => {}
            }
        }
    }
}

impl TrafficSource for LocalTraffic {
    fn open(&self, asker: &NodeName, request: WatchRequest) -> Result<WatchStream, Status> {
        Ok(self.open_detailed(asker, request.into())?.map_ok(|response| response.base.unwrap_or_default()).boxed())
    }

    fn open_detailed(&self, asker: &NodeName, request: DetailedWatchRequest) -> Result<DetailedWatchStream, Status> {
        let (view, responses) = match request.base.and_then(|base| base.view) {
            Some(View::Tap(tap)) => {
                let filter = TapFilter::parse(&tap.filter.unwrap_or_default());
                let filter =
                    filter.and_then(|it| it.with_outcome(&request.outcome_filter)).map_err(Status::invalid_argument)?;
                ("tap", self.watch.tap(filter.for_viewer(&asker.0), tap.max_rate).map(events))
            }
            Some(View::Top(top)) => {
                let session = self.watch.top_detailed(&top, request.backends);
                ("top", session.map(|mut top| reports(move || top.take_detailed())))
            }
            None => {
                let unknown = || Status::unimplemented("this peer does not know the requested view");
                let wanted = request.calls.ok_or_else(unknown)?;
                let open = if wanted.egress { TrafficWatch::outside_calls } else { TrafficWatch::calls };
                let session = open(&self.watch, &wanted.namespace);
                ("calls", session.map(|mut calls| reports(move || calls.take())))
            }
        };
        let responses = responses.ok_or_else(|| Status::resource_exhausted("too many open watches"))?;
        info!(view, "a viewer on node {asker} started to watch this node's traffic");
        let responses = responses.flat_map(|response| stream::iter(split(response)));
        Ok(stream::iter([DetailedWatchResponse::default()]).chain(responses).map(Ok).take_until(self.ended()).boxed())
    }
}

fn every(period: Duration) -> Interval {
    let mut ticks = interval_at(Instant::now() + period, period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    ticks
}

fn events(session: TapSession) -> BoxStream<'static, DetailedWatchResponse> {
    let next = |(mut session, mut ticks): (TapSession, Interval)| async move {
        let since = Instant::now();
        loop {
            ticks.tick().await;
            let response = session.take_detailed();
            let has_events = response.base.as_ref().is_some_and(|base| !base.events.is_empty() || base.dropped > 0);
            if has_events || since.elapsed() + TAP_INTERVAL >= REPORT_INTERVAL {
                return Some((response, (session, ticks)));
            }
        }
    };
    stream::unfold((session, every(TAP_INTERVAL)), next).boxed()
}

/// The result of `take`, once a second.
fn reports<F>(take: F) -> BoxStream<'static, DetailedWatchResponse>
where
    F: FnMut() -> DetailedWatchResponse + Send + 'static,
{
    let next = |(mut take, mut ticks): (F, Interval)| async move {
        ticks.tick().await;
        // Naming tens of thousands of rows would hold up replication, whose threads serve this stream.
        let (report, take) = spawn_blocking(move || (take(), take)).await.ok()?;
        Some((report, (take, ticks)))
    };
    stream::unfold((take, every(REPORT_INTERVAL)), next).boxed()
}

/// Spreads the lists of a response over messages that another peer accepts.
fn split(mut part: DetailedWatchResponse) -> Vec<DetailedWatchResponse> {
    let base = part.base.get_or_insert_default();
    let events = std::mem::take(&mut base.events);
    let rows = std::mem::take(&mut base.rows);
    let mut parts = Vec::new();
    let mut bytes = 0;
    // The other half is more than enough for the framing and the total.
    let mut reserve = |part: &mut DetailedWatchResponse, needed: usize| {
        bytes += needed;
        if bytes > MAX_WATCH_MESSAGE / 2 {
            parts.push(std::mem::take(part));
            bytes = needed;
        }
    };
    for (event, details) in events.into_iter().zip(std::mem::take(&mut part.details)) {
        reserve(&mut part, event.encoded_len() + details.encoded_len());
        part.base.get_or_insert_default().events.push(event);
        part.details.push(details);
    }
    let mut outcomes = std::mem::take(&mut part.outcomes).into_iter();
    for row in rows {
        let of_row = outcomes.next().unwrap_or_default();
        reserve(&mut part, row.encoded_len() + of_row.encoded_len());
        part.outcomes.push(of_row);
        part.base.get_or_insert_default().rows.push(row);
    }
    for call in std::mem::take(&mut part.calls) {
        reserve(&mut part, call.encoded_len());
        part.calls.push(call);
    }
    parts.push(part);
    parts
}

#[cfg(test)]
mod tests {
    use meshgate_proto::observe::{Counts, Row, WatchResponse};
    use meshgate_runtime::drain;

    use super::*;

    #[test]
    fn a_large_report_is_split_and_only_its_first_part_has_the_total() {
        let row = |index| Row { names: vec![format!("{index:0100}")], ..Row::default() };
        let rows: Vec<Row> = (0..10_000).map(row).collect();
        let total = Some(Counts::default());
        let parts = split(WatchResponse { total, rows: rows.clone(), ..WatchResponse::default() }.into());
        assert!(parts.iter().all(|part| part.encoded_len() <= MAX_WATCH_MESSAGE));
        let parts = Vec::from_iter(parts.into_iter().map(|part| part.base.unwrap()));
        assert!(parts[0].total.is_some() && parts[1..].iter().all(|part| part.total.is_none()));
        assert_eq!(parts.into_iter().flat_map(|part| part.rows).collect::<Vec<_>>(), rows);
    }

    #[tokio::test]
    async fn a_watch_is_confirmed_at_once_and_ends_with_the_process() {
        let (control, drain) = drain::channel();
        let local = LocalTraffic::new("n1".into(), drain, Handover::default());
        let request = WatchRequest { view: Some(View::Top(Default::default())) };
        let mut responses = local.open(&"n2".into(), request).unwrap();
        assert_eq!(responses.next().await.unwrap().unwrap(), WatchResponse::default());
        control.advance(Phase::Cut);
        assert!(responses.next().await.is_none());
    }
}
