//! Compiles Gateway API routes, for Gateway and Service parents. Ingresses reuse its backend resolution.

pub(crate) mod backends;
mod external_names;
pub(crate) mod frontends;
pub(crate) mod implicit;
pub(crate) mod inference_pools;
pub(crate) mod mesh;
pub(crate) mod parents;
pub(crate) mod policies;
pub(crate) mod routes;
mod rules;
mod service_imports;
pub(crate) mod shadowing;
mod xbackends;
