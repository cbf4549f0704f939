//! Strictness of HTTP parsing. A raw client sends each case, and a backend records the bytes that it receives. A case
//! must be refused, or arrive as exactly one clean request.

#![allow(clippy::unwrap_used, clippy::panic)]

#[allow(dead_code, reason = "shared with the tests of the edge")]
#[path = "../edge/client.rs"]
mod client;
#[allow(dead_code, reason = "shared with the tests of the edge")]
#[path = "../edge/mesh.rs"]
mod mesh;
#[allow(dead_code, reason = "shared with the tests of the edge")]
#[path = "../edge/resources.rs"]
mod resources;
#[path = "../edge/serving.rs"]
mod serving;
#[path = "../edge/wire.rs"]
mod wire;

mod chunk;
mod exchange;
mod field;
mod gaps;
mod h2;
mod h2_wire;
mod hop;
mod host;
mod line;
mod path;
mod recorder;
mod response;
mod response_h2;
mod run;
mod smuggle;
