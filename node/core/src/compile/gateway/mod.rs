//! Compiles Gateways: their listeners, ListenerSets, addresses and parameters.

pub(crate) mod addresses;
pub(crate) mod attached_routes;
pub mod features;
pub(crate) mod gateways;
pub(crate) mod listener_sets;
pub(crate) mod listeners;
pub(crate) mod parameters;
pub(crate) mod unavailable;
