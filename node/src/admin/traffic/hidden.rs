//! Tells the viewer of a tap about the Gateways whose requests other peers withhold from this node.

use std::sync::Arc;

use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryStreamExt};
use meshgate_core::snapshot::Key;
use meshgate_proto::admin as pb;
use tonic::Status;

use crate::admin::AdminContext;

type Responses = BoxStream<'static, Result<pb::DetailedTapResponse, Status>>;

pub(super) struct HiddenGateways {
    context: Arc<AdminContext>,
    /// The Gateway in the tap's filter, or empty.
    wanted: String,
}

impl HiddenGateways {
    /// Fails if the tap could show nothing.
    pub(super) fn new(context: &Arc<AdminContext>, wanted: &str) -> Result<Self, Status> {
        let hidden = HiddenGateways { context: Arc::clone(context), wanted: wanted.to_owned() };
        match hidden.problem().filter(|_| !wanted.is_empty()) {
            Some(problem) => Err(Status::invalid_argument(format!("{} {problem}", context.node))),
            None => Ok(hidden),
        }
    }

    pub(super) fn report_in(self, responses: Responses) -> Responses {
        let report = move |mut response: pb::DetailedTapResponse| {
            let missing =
                self.problem().map(|problem| pb::MissingNode { node: self.context.node.to_string(), problem });
            response.base.get_or_insert_default().missing.extend(missing);
            response
        };
        responses.map_ok(report).boxed()
    }

    fn problem(&self) -> Option<String> {
        let applied = self.context.current()?;
        let table = &applied.table;
        let is_wanted = |key: &Key| self.wanted.split_once('/').is_none_or(|it| it == (&*key.namespace, &*key.name));
        let first = table.gateways().filter(|key| !table.serves(key) && is_wanted(key)).min()?;
        let selector = table.node_selector(first)?;
        Some(format!(
            "may not tap Gateways that it does not serve, such as {first}; use a peer on a node with {selector}"
        ))
    }
}
