//! Lets a request or connection wait for an endpoint, between its rounds of attempts.

use std::pin::pin;
use std::time::Duration;

use super::attempts::after;
use super::failure::Failure;
use crate::proxy::availability::waiters::{Port, must_wait};
use crate::proxy::state::context::ProxyContext;

/// The pause before endpoints that have refused are tried again. It doubles up to the maximum.
const MIN_PAUSE: Duration = Duration::from_millis(10);
const MAX_PAUSE: Duration = Duration::from_millis(250);

/// The wait of one request or connection, over all its rounds of attempts.
#[derive(Default)]
pub(crate) struct EndpointWait {
    /// In nanoseconds of the proxy's clock.
    began: Option<u64>,
    pause: Duration,
}

impl EndpointWait {
    /// Whether there has been a wait. It then takes the place of the short wait for a rollout.
    pub(crate) fn has_begun(&self) -> bool {
        self.began.is_some()
    }

    /// Waits until another round of attempts is worthwhile, after one has ended with `failure` and reached no pod.
    ///
    /// # Errors
    /// The failure to end with: `failure` if the Service does not wait, or why the wait cannot go on.
    pub(crate) async fn next_round(
        &mut self,
        context: &ProxyContext,
        port: Port,
        failure: Failure,
        deadline: Option<u64>,
    ) -> Result<(), Failure> {
        // A failed handshake is a mistake, which no wait mends.
        let is_curable = matches!(failure, Failure::NoEndpoints | Failure::Refused);
        let limit = {
            let table = context.table.load();
            table.endpoint_wait(&port.0).filter(|_| is_curable && table.service(&port.0, port.1).is_some())
        };
        let now = context.clock.now();
        let limit = limit.ok_or(failure)?;
        let until = after(*self.began.get_or_insert(now), limit);
        let availability = context.availability();
        availability.want(&port.0);
        let end = deadline.map_or(until, |deadline| deadline.min(until));
        if now >= end {
            return Err(if now >= until { Failure::WaitExpired } else { Failure::Timeout });
        }
        let place = availability.waiters.enter(port).ok_or(Failure::WaitLimit)?;
        let mut may_go_on = pin!(place.may_go_on.notified());
        may_go_on.as_mut().enable();
        let mut pause = Duration::from_nanos(end - now);
        // A pod without a readiness probe is listed before it listens.
        if !must_wait(&context.table.load(), &place.port) {
            self.pause = (self.pause * 2).clamp(MIN_PAUSE, MAX_PAUSE);
            pause = pause.min(self.pause);
        }
        let _ = tokio::time::timeout(pause, may_go_on).await;
        Ok(())
    }
}
