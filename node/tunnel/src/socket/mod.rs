//! UDP sockets, QUIC endpoints and the TCP fallback.

pub(crate) mod backlog;
pub(crate) mod cid_filter;
pub(crate) mod congestion;
pub(crate) mod endpoint;
mod send_order;
pub(crate) mod shared_socket;
pub(crate) mod steering;
pub(crate) mod tcp;
mod udp;
pub(crate) mod window;
