//! Checks configuration changes: an edit goes live on every node, and a broken file affects only itself.

use std::io::Write;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use futures_util::future::try_join_all;
use meshgate_proto::admin::{Finding, WaitRequest};

use super::super::fleet::NODES;
use super::LIMIT;
use super::context::{CheckContext, format_duration, poll_until};
use super::report::{Detail, Report};

/// The file that is added, changed and removed, and its route's path.
const FILE: &str = "90-live-edit.yaml";
const PATH: &str = "/live-edit";
/// The number of requests to each node that confirm a changed weight.
const CONFIRMATIONS: usize = 10;
/// The timeout of a `Wait` call, in milliseconds.
const WAIT_MS: u64 = 5000;
/// A file that is not valid YAML, and one with a mistake in one field.
const UNPARSABLE: (&str, &str) = ("91-unparsable.yaml", "apiVersion: v1\nkind: Service\nmetadata: {name: [broken\n");
const MISTAKEN: (&str, &str) = (
    "92-mistaken.yaml",
    "apiVersion: gateway.networking.k8s.io/v1\nkind: HTTPRoute\nmetadata: {name: mistaken, namespace: shop}\n\
     spec:\n  parentRefs: [{name: web, namespace: edge}]\n  hostnames: [shop.example]\n  rules:\n  \
     - matches: [{path: {type: PathPrefix, value: /mistaken}}]\n    backendRefs: [{name: nowhere, port: 80}]\n",
);

/// Runs the checks of this group.
///
/// # Errors
/// The report cannot be written.
pub(super) async fn check<W: Write>(bench: &CheckContext<'_>, report: &mut Report<'_, W>) -> anyhow::Result<()> {
    report.group("EDITS  changes to the copied manifests go live on every node")?;
    report.record("add a route", edit(bench, 100, 0).await)?;
    report.record("change a weight", edit(bench, 0, 100).await)?;
    report.record("remove a route", remove(bench).await)?;
    report.record("invalid YAML file", broken(bench, UNPARSABLE, names_file).await)?;
    report.record("invalid field", broken(bench, MISTAKEN, names_field).await)?;
    Ok(())
}

/// An HTTPRoute that splits [`PATH`] between the cart and the checkout by weight.
fn route(cart: u32, checkout: u32) -> String {
    format!(
        "apiVersion: gateway.networking.k8s.io/v1\nkind: HTTPRoute\nmetadata:\n  name: live-edit\n  namespace: shop\n\
         spec:\n  parentRefs:\n  - name: web\n    namespace: edge\n  hostnames: [shop.example]\n  rules:\n  \
         - matches:\n    - path: {{type: PathPrefix, value: {PATH}}}\n    backendRefs:\n    \
         - {{name: cart, port: 80, weight: {cart}}}\n    - {{name: checkout, port: 80, weight: {checkout}}}\n"
    )
}

/// Writes the route with these weights. All requests must then go to the Service whose weight is not zero.
async fn edit(bench: &CheckContext<'_>, cart: u32, checkout: u32) -> anyhow::Result<Detail> {
    let service = if checkout == 0 { "shop/cart" } else { "shop/checkout" };
    let start = Instant::now();
    bench.layout.put(FILE, &route(cart, checkout))?;
    let (live, said) = tokio::join!(live_on(bench, PATH, service, start), wait(bench, "live-edit", false));
    let (slowest, said) = (live?, said?);
    for node in NODES {
        let ask = bench.shop(node, PATH)?;
        for echo in try_join_all((0..CONFIRMATIONS).map(|_| async { ask.send().await?.echo() })).await? {
            ensure!(echo.service == service, "{}: requests still go to {}", node.name, echo.service);
        }
    }
    Ok(format!(
        "shop.example{PATH} goes to {service} on all nodes {} after the write; {said}",
        format_duration(slowest)
    )
    .into())
}

/// Waits until all nodes send a path of the shop to `service`. Returns the time of the slowest node.
pub(super) async fn live_on(
    bench: &CheckContext<'_>,
    path: &str,
    service: &str,
    start: Instant,
) -> anyhow::Result<Duration> {
    let times = NODES.iter().map(|node| async move {
        let ask = bench.shop(*node, path)?;
        poll_until(LIMIT, || async {
            let echo = ask.send().await?.echo()?;
            ensure!(echo.service == service, "requests still go to {}", echo.service);
            Ok(())
        })
        .await
        .with_context(|| format!("{} does not send {path} to {service}", node.name))?;
        anyhow::Ok(start.elapsed())
    });
    Ok(try_join_all(times).await?.into_iter().max().unwrap_or_default())
}

/// Calls `Wait` for a route of the shop, and returns a summary of the response.
async fn wait(bench: &CheckContext<'_>, name: &str, deleted: bool) -> anyhow::Result<String> {
    let request = WaitRequest {
        kind: "HTTPRoute".to_owned(),
        namespace: "shop".to_owned(),
        name: name.to_owned(),
        timeout_ms: WAIT_MS,
        deleted,
    };
    // Retry, because the leader does not know the route until it has read the source again.
    let (said, _) = poll_until(LIMIT, || async {
        let said = bench.admin(NODES[2])?.wait(request.clone()).await?;
        let head = said.head.unwrap_or_default();
        let gone = deleted && said.result == "not_found";
        if gone {
            return Ok("wait: the route is gone".to_owned());
        }
        let text = format!(
            "wait: {}/{} peers at {}/{}, {:.1} ms from read to last ack",
            said.live, said.expected, head.epoch, head.rev, said.took_ms
        );
        ensure!(said.result == "live", "wait returned {}: {}", said.result, said.reasons.join(", "));
        ensure!(deleted || said.generation > 0, "wait returned no generation for {name}");
        ensure!(said.live == said.expected && said.expected > 0, "{text}");
        Ok(text)
    })
    .await?;
    Ok(said)
}

/// Removes the file, after which the storefront serves the path.
async fn remove(bench: &CheckContext<'_>) -> anyhow::Result<Detail> {
    let start = Instant::now();
    bench.layout.remove(FILE)?;
    let (live, said) = tokio::join!(live_on(bench, PATH, "shop/storefront", start), wait(bench, "live-edit", true));
    let (slowest, said) = (live?, said?);
    Ok(format!("shop.example{PATH} goes to shop/storefront again after {}; {said}", format_duration(slowest)).into())
}

/// Adds a broken file. A finding must name it, and all other routes must keep working.
async fn broken(
    bench: &CheckContext<'_>,
    (file, text): (&str, &str),
    named: fn(&[Finding]) -> anyhow::Result<String>,
) -> anyhow::Result<Detail> {
    let ask = bench.shop(NODES[0], "/cart/items")?;
    let before = ask.send().await?.echo()?;
    bench.layout.put(file, text)?;
    let found = poll_until(LIMIT, || async { named(&bench.admin(NODES[1])?.findings().await?) }).await;
    let mut served = Ok(());
    for node in NODES {
        let echo = bench.shop(node, "/cart/items")?.send().await?.echo();
        served = served.and(echo.map(|echo| echo.service == before.service).and_then(|same| {
            ensure!(same, "{}: another Service now serves the cart", node.name);
            Ok(())
        }));
    }
    // Remove the file whatever the result, because later checks need valid manifests.
    bench.layout.remove(file)?;
    let (text, took) = found?;
    served?;
    let gone = poll_until(LIMIT, || async {
        match named(&bench.admin(NODES[1])?.findings().await?) {
            Ok(still) => bail!("the finding remains after the file was removed: {still}"),
            Err(_) => Ok(()),
        }
    });
    gone.await?;
    Ok(format!("{text} (reported after {}; other routes kept working)", format_duration(took)).into())
}

fn names_file(findings: &[Finding]) -> anyhow::Result<String> {
    let one = findings
        .iter()
        .find(|one| one.origin.contains(UNPARSABLE.0) || one.message.contains(UNPARSABLE.0))
        .with_context(|| format!("none of {} findings names {}", findings.len(), UNPARSABLE.0))?;
    Ok(format!("{} {}: {}", one.code, UNPARSABLE.0, short(&one.message)))
}

fn names_field(findings: &[Finding]) -> anyhow::Result<String> {
    let one = findings
        .iter()
        .find(|one| one.kind == "HTTPRoute" && one.namespace == "shop" && one.name == "mistaken")
        .with_context(|| format!("none of {} findings names HTTPRoute shop/mistaken", findings.len()))?;
    ensure!(one.field.contains("backendRefs"), "the finding names the field {:?}", one.field);
    Ok(format!("{} HTTPRoute shop/mistaken {}: {}", one.code, one.field, short(&one.message)))
}

fn short(message: &str) -> String {
    message.lines().next().unwrap_or_default().chars().take(80).collect()
}

#[cfg(test)]
mod tests {
    use super::super::super::manifest;
    use super::*;

    #[test]
    fn the_files_are_broken_as_meant() {
        assert_eq!(manifest::documents(&route(1, 0)).unwrap().len(), 1);
        assert_eq!(manifest::documents(MISTAKEN.1).unwrap().len(), 1);
        assert!(manifest::documents(UNPARSABLE.1).is_err());
    }

    #[test]
    fn findings_must_name_what_is_wrong() {
        let finding = |field: &str| Finding {
            code: "MG0102".into(),
            kind: "HTTPRoute".into(),
            namespace: "shop".into(),
            name: "mistaken".into(),
            field: field.into(),
            message: "no such Service\nmore".into(),
            ..Finding::default()
        };
        let text = names_field(&[finding("spec.rules[0].backendRefs[0].name")]).unwrap();
        assert_eq!(text, "MG0102 HTTPRoute shop/mistaken spec.rules[0].backendRefs[0].name: no such Service");
        assert!(names_field(&[finding("")]).is_err());
        assert!(names_field(&[]).is_err() && names_file(&[]).is_err());
        let file = Finding { origin: format!("/x/{}:3", UNPARSABLE.0), ..Finding::default() };
        assert!(names_file(&[file]).is_ok());
    }
}
