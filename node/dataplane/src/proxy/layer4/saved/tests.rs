//! The JSON of 0.3.0. Never change it.

use serde_json::json;

use super::SavedSession;

#[test]
fn a_saved_session_keeps_its_fields() {
    let key = |kind: u16, name: &str| json!({"kind": kind, "namespace": "shop", "name": name});
    let variants = [
        (json!("Connection"), "Any"),
        (json!({"Listener": "192.0.2.1:53"}), "Plain"),
        (json!({"PodConnection": {"pod": "shop/web"}}), "IntoPod"),
        (json!({"PodFlow": {"pod": "shop/web", "local": "10.244.0.2:5353"}}), "OutOfPod"),
    ];
    for (origin, leg) in variants {
        let released = json!({
            "origin": origin, "gateway": key(1, "web"), "port": 443, "client": "192.0.2.7:40000",
            "dialled": "192.0.2.1:443", "sni": "db.example", "is_captured": true, "is_established": true,
            "rule": {"route": key(2, "db"), "listener": "tls"}, "backend": "shop/db:5432", "service": key(3, "db"),
            "service_port": 5432, "endpoint": "10.244.1.2:5432", "endpoint_pod": "db-0", "node": "node-b",
            "via": "tunnel", "leg": leg, "is_proxied": true, "epoch": 2, "revision": 3,
        });
        let session: SavedSession = serde_json::from_value(released.clone()).unwrap();
        let current = serde_json::to_value(session).unwrap();
        for (name, value) in released.as_object().unwrap() {
            assert_eq!(current[name], *value, "{name}");
        }
    }
}
