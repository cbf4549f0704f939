//! Shows a thread's long-lived traffic to `meshctl policy suggest`.

use std::sync::Arc;

use meshgate_core::snapshot::Transport;
use parking_lot::Mutex;

use super::{PermitSet, Permits};
use crate::proxy::state::context::ProxyContext;
use crate::proxy::telemetry::watch::{Call, CallProtocol, OpenCalls};

impl Permits {
    /// An empty set for the traffic that this peer accepts from clients.
    pub(crate) fn watched(context: &ProxyContext) -> Permits {
        let permits = Permits::default();
        let set = Arc::downgrade(&permits.0);
        context.watch.add_open_calls(set, &context.table);
        permits
    }
}

impl OpenCalls for Mutex<PermitSet> {
    fn for_each(&self, visit: &mut dyn FnMut(Call<'_>)) {
        let open = self.lock();
        let streams = open.all.values().filter(|it| !it.revoked.is_cancelled()).map(|granted| &granted.stream);
        for stream in streams.filter(|stream| stream.initiator.is_none()) {
            let protocol = match stream.transport {
                Transport::Udp => CallProtocol::Udp,
                Transport::Tcp if stream.request.is_some() => CallProtocol::Http,
                Transport::Tcp => CallProtocol::Tcp,
            };
            visit(Call { gateway: &stream.gateway, client: stream.client, to: stream.to, protocol });
        }
    }
}
