//! Checks the dashboard: its page, its data, and that the data needs the token.

use std::io::Write;
use std::net::SocketAddr;

use anyhow::{Context, ensure};
use http::StatusCode;

use super::report::{Detail, Report};
use crate::client::ProbeRequest;

/// Runs the checks of this group. `url` is the address that the demo prints.
///
/// # Errors
/// The report cannot be written.
pub(super) async fn check<W: Write>(url: &str, report: &mut Report<'_, W>) -> anyhow::Result<()> {
    let parts = url.trim_start_matches("http://").split_once("/#token=");
    let (host, token) = parts.context("the dashboard's address has no token")?;
    let address: SocketAddr = host.parse().context("the dashboard's address is invalid")?;
    let get = |path| ProbeRequest::get(address, host, path);
    let with_token = get("/api/routes").header("authorization", &format!("Bearer {token}"));
    report.group("DASHBOARD")?;
    report.record("page", expect(get("/"), StatusCode::OK, "<title>meshgate</title>").await)?;
    report.record("routes", expect(with_token, StatusCode::OK, r#""routes":[{"#).await)?;
    report.record("routes without token", expect(get("/api/routes"), StatusCode::UNAUTHORIZED, "token").await)?;
    Ok(())
}

async fn expect(request: ProbeRequest, status: StatusCode, text: &str) -> anyhow::Result<Detail> {
    let response = request.send().await?;
    ensure!(response.status == status, "{} returned {}, not {status}", request.url(), response.status);
    ensure!(String::from_utf8_lossy(&response.body).contains(text), "{} does not contain {text}", request.url());
    Ok(format!("{} returned {status}, {} bytes", request.url(), response.body.len()).into())
}
