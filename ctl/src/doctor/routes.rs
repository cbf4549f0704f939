//! Checks that no route fails all of its requests.

use meshgate_proto::admin::ListRouteFailuresRequest;
use tonic::{Code, Response};

use super::peer::{Peer, with_deadline};
use super::report::{self, Check, Status};
use crate::human;
use crate::route_failures::RouteFailure;

/// `None` if the peer is too old to record failures, which the check of versions reports.
pub(super) async fn check(peer: &Peer) -> Option<Check> {
    let check = Check::new(report::ROUTES);
    let call = async {
        match peer.failures().list_route_failures(with_deadline(ListRouteFailuresRequest::default())).await {
            Err(status) if status.code() == Code::Unimplemented => Ok(Response::new(None)),
            response => Ok(response?.map(Some)),
        }
    };
    let mut response = match peer.ask(call).await {
        Ok(response) => response?,
        Err(error) => return Some(check.unreadable(error)),
    };
    peer.retain_expected(&mut response.missing);
    let failing = response.failures.into_iter().filter(|failure| failure.is_failing);
    let lines = Vec::from_iter(failing.map(|failure| RouteFailure::from(failure).to_string()));
    let check = check.passes("no route is failing its requests").problem(
        Status::Failed,
        format!("the requests of {} keep failing", human::count(lines.len(), "rule")),
        lines,
        "`meshctl describe ROUTE` shows a route's endpoints, and the manual's list of reasons gives the remedy. A \
             rule passes again once a request succeeds on one of these nodes, its route or all its pods change, or 5 \
             minutes pass without a failure.",
    );
    Some(check.without(&response.missing))
}
