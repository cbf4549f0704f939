//! TCP connections and requests that outlive their QUIC connection, and UDP flows that outlive their process. See `docs/design/resume.md`.
//!
//! [`meshgate_core::resume`] has the protocol. Here a [`stream`] runs it on its current [`attachment`]. When that fails, the
//! [`acceptor`] waits to be given another, which `outbound::resume` looks for.

mod acceptor;
mod attachment;
mod description;
mod flow;
mod stream;

pub(crate) use acceptor::{Acceptor, Resumption, Streams};
pub(crate) use attachment::Attachment;
pub(crate) use description::Description;
pub(crate) use flow::{FlowEnds, first_of};
pub(crate) use stream::{Change, Remote, ResumableStream, Role};
