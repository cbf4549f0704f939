//! State that outlives a request. It belongs to the process, to one thread, or to one client connection.

mod announced_pods;
pub(crate) mod auth_cache;
pub(crate) mod authentication;
pub(crate) mod caller;
pub(crate) mod client_certificate;
pub(crate) mod clock;
pub(crate) mod context;
pub(crate) mod credentials;
pub(crate) mod external_hosts;
pub(crate) mod health;
pub(crate) mod keyring;
pub(crate) mod limits;
pub(crate) mod logins;
pub(crate) mod mirrors;
pub(crate) mod peer_calls;
pub(crate) mod plain_text;
pub(crate) mod policies;
pub(crate) mod rate_limits;
mod removed_pods;
pub(crate) mod request_origin;
pub(crate) mod saved_key;
pub(crate) mod session;
pub(crate) mod unknown_addresses;
pub(crate) mod view;
