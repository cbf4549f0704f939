//! The files of the page, embedded in the binary.

use bytes::Bytes;
use http::{Response, StatusCode};
use http_body_util::{BodyExt, Full};

use crate::response::{self, Body, Problem};

macro_rules! embed {
    ($($name:literal),* $(,)?) => { &[$(($name, include_str!(concat!("../page/", $name)))),*] };
}

/// The name and content of each file in `page/`.
const FILES: &[(&str, &str)] = embed![
    "address.js",
    "api.js",
    "banners.js",
    "base.css",
    "call-graph.js",
    "catalog.js",
    "dom.js",
    "edits.js",
    "explain.js",
    "figures.js",
    "format.js",
    "gateways.js",
    "header.js",
    "health.js",
    "history.js",
    "icon.svg",
    "index.html",
    "live.js",
    "main.js",
    "narrow.css",
    "node-map.js",
    "nodes.js",
    "overview.js",
    "parts.js",
    "policies.js",
    "policy-list.js",
    "problems.js",
    "route.js",
    "routes.js",
    "table.js",
    "tap.js",
    "traffic.js",
    "views.css",
    "workloads.js",
];

/// The file at `path`.
pub(crate) fn respond(path: &str) -> Result<Response<Body>, Problem> {
    let wanted = if path == "/" { Some("index.html") } else { path.strip_prefix('/') };
    let Some((name, content)) = FILES.iter().find(|(name, _)| Some(*name) == wanted) else {
        return Err(Problem::new(StatusCode::NOT_FOUND, "not found"));
    };
    let content_type = match name.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/javascript; charset=utf-8",
    };
    Ok(response::ok(content_type, Full::new(Bytes::from_static(content.as_bytes())).boxed_unsync()))
}
