//! Asks policies about what other nodes open to pods of this one. Which pod a stream is of is the leader's word, and
//! proven. For all else there is but the word of the node, which may be stolen: so that is allowed what the Gateways
//! are that lead to the pod, and where none does, what any node is.

use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use http_body::{Frame, SizeHint};
use meshgate_core::snapshot::{Frontend, Transport};
use meshgate_core::table::{Flow, Table, Verdict};
use meshgate_http::{Body, BodyError};
use meshgate_tunnel::Revoked;

use super::source::Source;
use crate::proxy::policy::authorization::{Began, Lasting, Opener, Permits, Verdicts};
use crate::proxy::policy::revocation::Lasts;
use crate::proxy::state::context::ProxyContext;

/// A stream of another node, to a pod of this one.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Arrival<'a> {
    /// Who speaks.
    pub source: &'a Source,
    /// The client that is named.
    pub client: IpAddr,
    /// The pod.
    pub to: SocketAddr,
    /// What the pod is spoken to by.
    pub transport: Transport,
}

/// What was worked out about streams of other nodes.
#[derive(Default)]
pub(crate) struct Arrivals {
    verdicts: Verdicts<(Opener, SocketAddr, Transport)>,
    /// Those that last.
    pub permits: Permits,
}

impl Arrival<'_> {
    fn opener(&self, context: &ProxyContext, table: &Table) -> Opener {
        let Source::Node(peer) = self.source else { return Opener::Pod(self.client) };
        let gateways = table.gateways_to(&context.node.0, self.to, self.transport);
        match table.workload(self.client) {
            _ if !gateways.is_empty() => Opener::Gateways(gateways),
            // Its node did not know it yet.
            Some((_, pod)) if *pod.node == *peer.0 => Opener::Pod(self.client),
            _ => Opener::Node(Arc::clone(&peer.0), self.client),
        }
    }

    /// As policies know it, where it goes on. `opener`: who it was when it came, where there were policies. By now
    /// other routes may lead to the pod; of a pod, more may be known.
    pub fn going_on(&self, context: &ProxyContext, opener: Option<Opener>, request: Option<Began>) -> Lasting {
        let Arrival { client, to, transport, .. } = *self;
        let (gateway, port, node) = (Frontend::all(), to.port(), Some(Arc::clone(&context.node.0)));
        let gateways = opener.filter(|opener| matches!(opener, Opener::Gateways(_)));
        let far = gateways.or_else(|| Some(self.opener(context, &context.table.load())));
        Lasting { gateway, port, client, far, transport, to, node, request }
    }
}

impl Arrivals {
    /// What policies say of a stream, and who opens it; `None`: there are none.
    pub fn judge(&self, context: &ProxyContext, arrival: &Arrival<'_>) -> (Verdict, Option<Opener>) {
        let table = context.table.load();
        if !table.has_policies(true) {
            return (Verdict::Allowed, None);
        }
        let (opener, to, transport) = (arrival.opener(context, &table), arrival.to, arrival.transport);
        let flow = Flow { origin: opener.origin(), to, transport, node: Some(&context.node.0), to_own_node: false };
        let whom = (opener.clone(), to, transport);
        let verdict = self.verdicts.ask(&table, whom, || table.judge(&flow), Verdict::clone);
        (verdict, Some(opener))
    }
}

/// What a pod says to another node; it breaks off when policies come to forbid its request.
pub(crate) struct Guarded {
    /// What it says.
    pub body: Body,
    /// Looks after it.
    pub lasts: Lasts,
    /// Where that is known.
    pub arrivals: Arc<Arrivals>,
    /// What policies are asked with.
    pub context: Arc<ProxyContext>,
}

impl http_body::Body for Guarded {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let Guarded { body, lasts, arrivals, context } = &mut *self;
        let polled = Pin::new(body).poll_frame(cx);
        if (polled.is_pending() || lasts.is_due()) && lasts.is_forbidden(&arrivals.permits, context, cx) {
            return Poll::Ready(Some(Err(Revoked.into())));
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
