//! What a rule asks of requests before anything is sent on. Hardly any rule does: whoever has none of
//! these filters pays one look at a flag.

mod external;
mod limits;
mod passwords;

use http::{HeaderValue, Response, header, request};
use http_body::Body as _;
use meshgate_core::filter;
use meshgate_core::snapshot::{BasicAuth, Filter};
use meshgate_core::table::Action;

use super::answer::{self, Answer};
use super::body::ResponseBody;
use super::client_body::ClientBody;
use super::exchange::Exchange;
use super::handle::{Served, own};

pub(super) use limits::Seat;
pub use limits::Used;
pub(super) use passwords::{Known, Users};

/// What becomes of a request that may go on.
#[derive(Default)]
struct Passed {
    /// Held until it is answered.
    seat: Option<Seat>,
    /// For the client's answer.
    cookies: Vec<HeaderValue>,
}

impl Served<'_> {
    /// Answers a request of a rule with such filters.
    pub(super) async fn guarded(
        &self,
        parts: &mut request::Parts,
        body: ClientBody,
        mut exchange: Box<Exchange>,
    ) -> Response<ResponseBody> {
        let Passed { seat, cookies } = match self.enter(parts, body.size_hint().lower()).await {
            Ok(passed) => passed,
            Err(refused) => return own(self.local.context(), exchange, &refused),
        };
        exchange.hold(seat);
        let mut response = self.answer(parts, body, exchange).await;
        for cookie in cookies {
            response.headers_mut().append(header::SET_COOKIE, cookie);
        }
        response
    }

    /// Whether a request that declares a body of `length` bytes may go on. A redirect answers before anything is
    /// asked, as it does in ingress-nginx.
    ///
    /// # Errors
    /// What it is answered instead.
    async fn enter(&self, parts: &mut request::Parts, length: u64) -> Result<Passed, Answer> {
        if filter::redirect(&self.matched.action.filters, || self.connection.is_secure(&parts.headers)).is_some() {
            return Ok(Passed::default());
        }
        let mut passed = Passed::default();
        let mut password = None;
        for filter in &self.matched.action.filters {
            match filter {
                Filter::Clients(clients) if !clients.admits(self.connection.client_address(&parts.headers)) => {
                    return Err(answer::CLIENT_DENIED);
                }
                Filter::BodySize(most) if length > *most => return Err(answer::BODY_TOO_LARGE),
                Filter::Limits(limits) => {
                    let (context, client) = (self.local.context(), self.connection.client_address(&parts.headers));
                    let taken = context.used.take(limits, self.matched.route, client, context.clock.now());
                    passed.seat = taken.map_err(|_| answer::CLIENT_LIMITED)?;
                }
                Filter::ExternalAuth(auth) => passed.cookies = self.is_let_in(auth, parts).await?,
                Filter::BasicAuth(auth) => {
                    self.knows_password(auth, parts).await?;
                    password = parts.headers.get(header::AUTHORIZATION).cloned();
                }
                _ => {}
            }
        }
        // It was for this rule, unlike what somebody else who was asked may have put in its place.
        if password.is_some() && parts.headers.get(header::AUTHORIZATION) == password.as_ref() {
            parts.headers.remove(header::AUTHORIZATION);
        }
        Ok(passed)
    }

    async fn knows_password(&self, auth: &BasicAuth, parts: &request::Parts) -> Result<(), Answer> {
        // Without the key that opens them nobody can be right.
        let users = self.view.users(self.local.context().keys.as_deref(), auth).ok_or(answer::RULE_BROKEN)?;
        match self.local.known.is_right(&users, &parts.headers).await {
            Some(true) => Ok(()),
            Some(false) => Err(Answer::unauthorized(&auth.realm)),
            None => Err(answer::PASSWORDS_BUSY),
        }
    }
}

/// Bytes that a request's body may have, where its length was not declared.
pub(super) fn body_size(action: &Action) -> Option<u64> {
    if action.guarded { filter::body_size(&action.filters) } else { None }
}
