//! The `curl` commands that the demo suggests for the manifests in `manifests/examples/demo`.

use std::path::Path;

use super::examples::{PORTAL, STANDBY_FILE, TLS_HOST};
use super::fleet::NODES;
use crate::listeners::Listeners;

/// One request to try.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Suggestion {
    /// What the request demonstrates.
    pub what: String,
    /// The command. Every line except the last ends in a backslash.
    pub command: String,
}

/// All suggested requests. Those for an unbound listener are left out; the screen reports that listener.
pub(crate) fn all(places: &Listeners, certificate: &Path, source: &Path) -> Vec<Suggestion> {
    let [a, b, _] = NODES;
    let web = |node| places.entry(node, "edge/web", 8080).ok();
    let portal = places.entry(a, PORTAL.0, PORTAL.1).ok();
    let plain = |what: &str, node, path: &str| {
        Some(Suggestion {
            what: what.to_owned(),
            command: format!("curl -i -H 'Host: shop.example' http://{}{path}", web(node)?),
        })
    };
    [
        plain("plain HTTP: the storefront, through node-a", a, "/"),
        tls(places, certificate),
        plain("cross-node: node-a forwards it through the tunnel to cart-b on node-b", a, "/cart/items"),
        plain("same node: node-b forwards the request to its own pod; see x-meshgate-via", b, "/cart/items"),
        web(a).map(|address| Suggestion {
            what: "weighted: 80% to checkout on node-c, 20% to checkout-canary on node-a".to_owned(),
            command: format!(
                "for i in $(seq 100); do curl -s -H 'Host: shop.example' http://{address}/checkout; \\\n\
                 done | grep -o '\"pod\":\"[^\"]*\"' | sort | uniq -c"
            ),
        }),
        places.entry(a, "team-b/api", 8080).ok().map(|address| Suggestion {
            what: "another team's Gateway, on the same port but its own address".to_owned(),
            command: format!("curl -i -H 'Host: v1.api.example' http://{address}/"),
        }),
        places.entry_of_port(a, 80).ok().map(|address| Suggestion {
            what: "an Ingress (port 80)".to_owned(),
            command: format!("curl -i -H 'Host: intranet.example' http://{address}/wiki/start"),
        }),
        portal.map(|address| Suggestion {
            what: format!("a login: open http://{address}/ in a browser; curl shows the redirect to the provider"),
            command: format!("curl -i -H 'Accept: text/html' http://{address}/"),
        }),
        rate_limit(places),
        standby(places, source),
    ]
    .into_iter()
    .flatten()
    .collect()
}

fn rate_limit(places: &Listeners) -> Option<Suggestion> {
    let [a, b, c] = NODES.map(|node| places.entry(node, PORTAL.0, PORTAL.1).ok());
    Some(Suggestion {
        what: "a rate limit of 5 a minute that all nodes share".to_owned(),
        command: format!(
            "for i in 1 2 3; do for node in {} {} {}; do \\\n  \
             curl -s -o /dev/null -w '%{{http_code}} ' http://$node/limited; done; done; echo",
            a?, b?, c?
        ),
    })
}

fn standby(places: &Listeners, source: &Path) -> Option<Suggestion> {
    let address = places.entry(NODES[0], "team-b/api", 8080).ok()?;
    Some(Suggestion {
        what: "a standby: once the only pod of team-b/orders is not ready, team-b/echo responds".to_owned(),
        command: format!(
            "sed -i 's/ready: true/ready: false/' {} \\\n  \
             && sleep 1 && curl -i -H 'Host: v1.api.example' http://{address}/orders",
            source.join(STANDBY_FILE).display()
        ),
    })
}

fn tls(places: &Listeners, certificate: &Path) -> Option<Suggestion> {
    let address = places.entry(NODES[0], "edge/web", 8443).ok()?;
    let (port, ip) = (address.port(), address.ip());
    Some(Suggestion {
        what: "TLS and HTTP/2, with the certificate that the demo generated".to_owned(),
        command: format!(
            "curl -i --cacert {} \\\n  --resolve {TLS_HOST}:{port}:{ip} https://{TLS_HOST}:{port}/cart/items",
            certificate.display()
        ),
    })
}

#[cfg(test)]
mod tests {
    use meshgate_proto::admin::Bound;

    use super::super::screen::WIDTH;
    use super::*;

    fn places() -> Listeners {
        let bound = |gateway: &str, port: u32, address: String| Bound {
            gateway: gateway.into(),
            port,
            address,
            error: String::new(),
            protocol: "HTTP".into(),
        };
        let of = |n: u8| {
            vec![
                bound("edge/web", 8080, format!("127.{n}.1.1:8080")),
                bound("edge/web", 8443, format!("127.{n}.1.1:8443")),
                bound("team-b/api", 8080, format!("127.{n}.2.1:8080")),
                bound("team-b/portal", 8090, format!("127.{n}.3.1:8090")),
                bound("legacy/ingress", 80, format!("127.{n}.4.1:10080")),
            ]
        };
        Listeners::new(NODES.iter().map(|node| (*node, of(node.number))).collect())
    }

    #[test]
    fn commands_can_be_copied_and_fit() {
        let root = Path::new("/dev/shm/meshgate-demo-AbCdEf");
        let all = all(&places(), &root.join("shop.pem"), &root.join("source"));
        assert_eq!(all.len(), 10);
        assert_eq!(all[0].command, "curl -i -H 'Host: shop.example' http://127.1.1.1:8080/");
        assert_eq!(
            all[1].command,
            "curl -i --cacert /dev/shm/meshgate-demo-AbCdEf/shop.pem \\\n  \
             --resolve shop.example:8443:127.1.1.1 https://shop.example:8443/cart/items"
        );
        assert!(all[6].command.ends_with("http://127.1.4.1:10080/wiki/start"));
        for line in all.iter().flat_map(|one| one.command.lines().chain(one.what.lines())) {
            assert!(line.len() + 4 <= WIDTH, "{line}");
        }
    }

    #[test]
    fn what_is_not_bound_is_left_out() {
        assert_eq!(all(&Listeners::default(), Path::new("/x"), Path::new("/y")), []);
    }
}
