//! Checks the route policies of the examples: a login, a rate limit that all nodes share, and a standby.

use std::io::Write;
use std::net::SocketAddr;

use anyhow::{Context, ensure};
use http::{StatusCode, Uri, header};

use super::LIMIT;
use super::context::{CheckContext, poll_until};
use super::report::{Detail, Report};
use crate::client::{ProbeRequest, ProbeResponse};
use crate::examples::PORTAL;
use crate::fleet::NODES;
use crate::provider::USER;

/// The rate limit in `60-policies.yaml`.
const ALLOWED: usize = 5;

/// Runs the checks of this group.
///
/// # Errors
/// The report cannot be written.
pub(super) async fn check<W: Write>(demo: &CheckContext<'_>, report: &mut Report<'_, W>) -> anyhow::Result<()> {
    let nodes = NODES.map(|node| demo.access.listeners.entry(node, PORTAL.0, PORTAL.1));
    let nodes = nodes.into_iter().collect::<anyhow::Result<Vec<_>>>()?;
    report.group("POLICIES")?;
    report.record("login", login(&nodes).await)?;
    report.record("rate limit", rate_limit(&nodes).await)?;
    report.record("standby", super::standby::check(demo).await)?;
    Ok(())
}

/// Starts a login on the first node, finishes it on the second, and uses the session on all.
async fn login(nodes: &[SocketAddr]) -> anyhow::Result<Detail> {
    let [first, second, ..] = *nodes else { anyhow::bail!("the demo has fewer than two nodes") };
    let host = first.to_string();
    let page = |node| ProbeRequest::get(node, &host, "/orders").header("accept", "text/html");
    // The leader may still be fetching the provider's metadata.
    let ((start, authorize), _) = poll_until(LIMIT, || async {
        let response = page(first).send().await?;
        location(&response).map(|uri| (response, uri))
    })
    .await?;
    let provider = authorize.authority().context("the redirect names no provider")?.as_str();
    let approve = format!("/approve?{}", authorize.query().unwrap_or_default());
    let callback = location(&ProbeRequest::get(provider.parse()?, provider, &approve).send().await?)?;
    let callback = callback.path_and_query().context("the provider's redirect has no path")?.as_str();
    let end = ProbeRequest::get(second, &host, callback).header("cookie", &cookies(&start)).send().await?;
    ensure!(location(&end)?.path() == "/orders", "the login ended at {}", end.header("location"));
    for node in nodes {
        let request = page(*node).header("cookie", &cookies(&end)).header("x-email", "forged@shop.example");
        let echo = request.send().await?.echo()?;
        let email = echo.headers.get("x-email");
        ensure!(email.is_some_and(|email| email == USER), "{} got the user {email:?}", echo.pod);
    }
    Ok(format!("started at node-a, finished at node-b; the pods of all nodes saw {USER}").into())
}

/// Sends twice the limit, to the nodes in turn.
async fn rate_limit(nodes: &[SocketAddr]) -> anyhow::Result<Detail> {
    let mut admitted = 0;
    for node in nodes.iter().cycle().take(2 * ALLOWED) {
        let response = ProbeRequest::get(*node, &node.to_string(), "/limited").send().await?;
        if response.status == StatusCode::TOO_MANY_REQUESTS {
            ensure!(!response.header("retry-after").is_empty(), "429 without Retry-After");
        } else {
            response.echo()?;
            admitted += 1;
        }
    }
    ensure!(admitted == ALLOWED, "{admitted} requests were admitted, but the limit is {ALLOWED}");
    Ok(format!("{} requests to three nodes: {admitted} admitted, the others got 429", 2 * ALLOWED).into())
}

fn location(response: &ProbeResponse) -> anyhow::Result<Uri> {
    ensure!(response.status.is_redirection(), "got {} instead of a redirect: {}", response.status, response.excerpt());
    Ok(response.header("location").parse()?)
}

/// The `Cookie` header that a browser would send after this response.
fn cookies(response: &ProbeResponse) -> String {
    let values = response.headers.get_all(header::SET_COOKIE).into_iter().filter_map(|value| value.to_str().ok());
    let pairs = values.filter_map(|value| value.split(';').next()).filter(|pair| !pair.ends_with('='));
    pairs.collect::<Vec<_>>().join("; ")
}
