//! The resources and the status of an InferencePool.

use super::{Ancestor, Inputs, PolicyOutput, users};
use crate::compile::codes;
use crate::compile::route::inference_pools;
use crate::object::{InferencePool, Meta};

/// Compiles a pool. Its parents are the Gateways of the routes that may refer to it.
pub(super) fn compile(inputs: Inputs<'_>, meta: &Meta, pool: &InferencePool) -> PolicyOutput {
    let (name, mut output) = (&meta.object, PolicyOutput::default());
    let (picker, error) = inference_pools::picker(inputs.world, name, pool).unzip();
    let unresolved = error.flatten().map(|error| {
        let field = format!("spec.endpointPickerRef{}", error.field);
        let effect = if pool.fails_open { "are balanced without a picker" } else { "get 503" };
        let message = format!("{}; until then, requests {effect}", error.message);
        output.findings.push(codes::PICKER_UNRESOLVED.at(name, &field, &message));
        ("InvalidExtensionRef", format!("{field}: {message}"))
    });
    output.resources = inference_pools::resources(inputs.world, name, pool, picker);
    let servers = users::servers_of_backend(inputs, name);
    output
        .report(meta, servers.keys().map(|it| Ancestor { unresolved: unresolved.clone(), ..Ancestor::of_object(it) }));
    output
}
