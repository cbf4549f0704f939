//! Process-level building blocks that every part of a peer uses: shutdown phases, socket handover, timers, the watchdog, cooperative
//! yielding, connection and memory limits, logs and the metrics registry.

#![deny(unreachable_pub)]

mod compat;
pub mod conn_limit;
pub mod coop;
pub mod drain;
pub mod future;
pub mod handover;
pub mod ip_fields;
pub mod limits;
pub mod link;
pub mod memory;
pub mod migration;
pub mod reuse_port;
pub mod shares;
pub mod socket_addr;
pub mod socket_buffers;
pub mod spool;
pub mod tcp_queues;
pub mod telemetry;
pub mod throttle;
pub mod timer;
pub mod watchdog;
