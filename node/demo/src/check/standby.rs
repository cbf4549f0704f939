//! Checks the standby of the examples: it serves only while the rule's own backend has no ready pod.

use std::fs;

use anyhow::{Context, ensure};

use super::LIMIT;
use super::context::{CheckContext, poll_until};
use super::failover::HOST;
use super::report::Detail;
use crate::examples::STANDBY_FILE;
use crate::fleet::NODES;

const OWN_BACKEND: &str = "team-b/orders";
const STANDBY: &str = "team-b/echo";
const STANDBY_IN_USE: &str = "MG0515";

/// Marks the backend's only pod as not ready, and then as ready again.
pub(super) async fn check(demo: &CheckContext<'_>) -> anyhow::Result<Detail> {
    let text = fs::read_to_string(demo.layout.source().join(STANDBY_FILE))?;
    wait_for_service(demo, OWN_BACKEND).await?;
    demo.layout.put(STANDBY_FILE, &text.replace("ready: true", "ready: false"))?;
    let moved = wait_for_service(demo, STANDBY).await;
    // Restore the file whatever the result, because later checks use its route.
    demo.layout.put(STANDBY_FILE, &text)?;
    moved?;
    wait_for_service(demo, OWN_BACKEND).await?;
    poll_until(LIMIT, || async {
        let findings = demo.admin(NODES[0])?.findings().await?;
        ensure!(findings.iter().any(|it| it.code == STANDBY_IN_USE), "no finding says that the standby was in use");
        Ok(())
    })
    .await?;
    Ok(format!("{STANDBY} served while {OWN_BACKEND} had no ready pod ({STANDBY_IN_USE}); no request failed").into())
}

/// Waits until `service` serves `/orders` on every node. A request that fails meanwhile is an error.
async fn wait_for_service(demo: &CheckContext<'_>, service: &str) -> anyhow::Result<()> {
    for node in NODES {
        let request = demo.team_b(node, HOST, "/orders")?;
        let (served, _) = poll_until(LIMIT, || async {
            let echo = request.send().await.and_then(|response| response.echo());
            if let Ok(echo) = &echo {
                ensure!(echo.service == service, "{}: requests still go to {}", node.name, echo.service);
            }
            Ok(echo)
        })
        .await?;
        served.with_context(|| format!("a request to {} failed", node.name))?;
    }
    Ok(())
}
