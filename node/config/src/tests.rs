//! Reading and validating a peer's configuration.

use meshgate_core::compile::TARGET_PORTS;

use super::*;

const GOOD: &str = "node: node-a\nnumber: 1\nsource: /s\nrun: /r\nstate: /t\nseeds: [2, 3]\n";

fn parse(text: &str) -> anyhow::Result<Config> {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("config.yaml");
    std::fs::write(&path, text).unwrap();
    Config::load(&path, Overrides::default())
}

#[test]
fn defaults_fill_what_is_not_written() {
    let config = parse(GOOD).unwrap();
    assert!(config.has(Role::Gateway) && config.has(Role::Reconciler));
    assert_eq!(config.at(config.ports.tunnel).to_string(), "127.1.0.1:15443");
    assert_eq!((config.drain_seconds, config.max_requests_per_endpoint), (240, 1_024));
    assert_eq!(config.zone, None);
}

#[test]
fn a_file_means_the_same_however_it_was_saved() {
    let folder = tempfile::tempdir().unwrap();
    let (path, windows) = (folder.path().join("config.yaml"), format!("\u{feff}{}", GOOD.replace('\n', "\r\n")));
    let utf16 = |bytes: fn(u16) -> [u8; 2]| windows.encode_utf16().flat_map(bytes).collect::<Vec<u8>>();
    for bytes in [windows.clone().into_bytes(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
        std::fs::write(&path, bytes).unwrap();
        assert_eq!(Config::load(&path, Overrides::default()).unwrap(), parse(GOOD).unwrap());
    }
}

#[test]
fn only_a_path_makes_the_access_log_a_file() {
    for (value, expected) in [
        ("off", AccessLogOutput::Off),
        ("STDOUT", AccessLogOutput::Stdout),
        ("stderr", AccessLogOutput::Stderr),
        ("./stdout", AccessLogOutput::File(Path::new("./stdout"))),
        ("requests", AccessLogOutput::File(Path::new("requests"))),
    ] {
        let config = parse(&format!("{GOOD}accessLog: {value}\n")).unwrap();
        assert_eq!(AccessLogOutput::parse(&config.access_log).unwrap(), expected);
    }
    for value in ["true", "False", "on", "''", "'-'", "json", "syslog:server=a", "~/log", "tcp://a:514", "~", ""] {
        let message = format!("{:#}", parse(&format!("{GOOD}accessLog: {value}\n")).unwrap_err());
        assert!(message.contains("accessLog"), "{value}: {message}");
    }
}

const ON_A_CLUSTER: &str = "node: node-a\naddress: 10.88.0.11\nkubernetes: {}\nrun: /r\nstate: /t\n";

fn config_of(addresses: &str) -> GatewayAddresses {
    let addresses = format!("kubernetes: {{gatewayAddresses: {addresses}}}");
    parse(&ON_A_CLUSTER.replace("kubernetes: {}", &addresses)).unwrap().kubernetes.unwrap().gateway_addresses
}

#[test]
fn on_a_cluster_labels_enroll_pods_only_if_that_is_enabled() {
    let mode = |text: &str| parse(text).unwrap().compile_settings().unwrap().ambient;
    assert_eq!([mode(GOOD), mode(ON_A_CLUSTER)], [AmbientMode::WhenLabeled, AmbientMode::Disabled]);
    assert_eq!(mode(&ON_A_CLUSTER.replace("kubernetes: {}", "kubernetes: {ambient: true}")), AmbientMode::Enabled);
}

#[test]
fn on_a_cluster_the_address_is_given() {
    let config = parse(ON_A_CLUSTER).unwrap();
    assert_eq!(config.at(config.ports.tunnel).to_string(), "10.88.0.11:15443");
    assert!(config.compile_settings().unwrap().mesh);
    let other = parse(&ON_A_CLUSTER.replace("kubernetes: {}", "kubernetes: {mesh: false}")).unwrap();
    assert!(!other.compile_settings().unwrap().mesh);
    let kubernetes = config.kubernetes.unwrap();
    assert_eq!(kubernetes.namespace, "meshgate-system");
    assert_eq!(kubernetes.gateway_addresses, GatewayAddresses::default());
    let expected = AddressMode::Service { ports: TARGET_PORTS };
    assert_eq!(config_of("{mode: service, serviceType: ClusterIP}").mode().unwrap(), expected);
    let config = config_of("{mode: service, externalIPs: true}");
    assert!(matches!(config, GatewayAddresses::Service { external_ips: true, .. }));
    let pool = "kubernetes: {gatewayAddresses: {mode: pool, ranges: [10.97.1.0/24]}}";
    let config = parse(&ON_A_CLUSTER.replace("kubernetes: {}", pool)).unwrap();
    let expected = GatewayAddresses::Pool { ranges: vec!["10.97.1.0/24".to_owned()], announced: false };
    assert_eq!(config.kubernetes.unwrap().gateway_addresses, expected);
}

#[test]
fn the_address_mode_of_a_flag_is_validated() {
    assert_eq!("{mode: host}".parse::<GatewayAddresses>().unwrap(), GatewayAddresses::Host);
    for (text, problem) in [("{mode: pool, ranges: [10.0.0.0/33]}", "ranges[0]"), ("{mode: hots}", "hots")] {
        let error = text.parse::<GatewayAddresses>().unwrap_err().to_string();
        assert!(error.contains(problem), "{error}");
    }
}

#[test]
fn timings_and_published_addresses_are_read() {
    let keys = "{lease: {durationSeconds: 30, retryMilliseconds: 2000}, gatewayAddresses: {mode: service, \
                    serviceType: NodePort}, publish: {nodeAddresses: None, addresses: [192.0.2.1, lb.example.com]}}";
    let config = parse(&(ON_A_CLUSTER.replace("{}", keys) + "drainSeconds: 86400\n")).unwrap();
    assert_eq!(config.drain_seconds, 86_400);
    let kubernetes = config.kubernetes.unwrap();
    let times = kubernetes.lease.times();
    assert_eq!([times.lease, times.renew_deadline, times.retry].map(|time| time.as_secs()), [30, 7, 2]);
    assert_eq!((kubernetes.publish.node_addresses, kubernetes.publish.addresses.len()), (NodeAddresses::None, 2));
}

#[test]
fn flags_say_what_differs_from_pod_to_pod() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("config.yaml");
    std::fs::write(&path, "kubernetes: {}\nrun: /r\nstate: /t\n").unwrap();
    assert!(Config::load(&path, Overrides::default()).is_err());
    let addresses: Vec<IpAddr> = ["10.0.0.7", "fd00::7"].map(|ip| ip.parse().unwrap()).into();
    let overrides = Overrides {
        node: Some("n7".to_owned()),
        addresses: addresses.clone(),
        capture: true,
        ambient: true,
        ..Overrides::default()
    };
    let config = Config::load(&path, overrides).unwrap();
    assert_eq!((config.node.as_str(), config.base().to_string().as_str()), ("n7", "10.0.0.7"));
    assert_eq!(config.node_addresses(), addresses);
    assert_eq!(config.capture, Some(Capture::default()));
    assert_eq!(config.ambient, Some(Ambient::default()));
}

#[test]
fn the_head_limit_has_a_range() {
    let limit = |bytes: u32| parse(&format!("{GOOD}maxHeaderBytes: {bytes}\n"));
    for bytes in [1024, 131_072] {
        assert_eq!(limit(bytes).unwrap().max_header_bytes, bytes);
    }
    for bytes in [0, 1023, 131_073] {
        let message = format!("{:#}", limit(bytes).unwrap_err());
        assert!(message.contains("maxHeaderBytes: must be from 1024 to 131072"), "{message}");
    }
}

#[test]
fn errors_name_the_field() {
    for (text, field) in [
        (GOOD.replace("node: node-a", "node: Node_A"), "node"),
        (GOOD.replace("number: 1", "number: 0"), "number"),
        (GOOD.replace("/t", "~/state"), "state: "),
        (GOOD.replace("/r", "/run/user/$UID"), "run: "),
        (GOOD.replace("/s\n", "https://example.com/a.yaml\n"), "source: "),
        (format!("{GOOD}listen: {{ports: {{80: 8080, 81: 8080}}}}\n"), "listen.ports.81"),
        (format!("{ON_A_CLUSTER}listen: {{}}\n"), "listen"),
        (format!("{GOOD}roles: []\n"), "roles"),
        (format!("{GOOD}trustedProxies: [10.0.0.0/8, 10.0.0.0/40]\n"), "trustedProxies[1]"),
        (format!("{GOOD}proxyProtocolFrom: [everybody]\n"), "proxyProtocolFrom[0]"),
        (format!("{GOOD}colour: red\n"), "colour"),
        (format!("{GOOD}capture: {{port: 0}}\n"), "capture.port"),
        (format!("{GOOD}capture: {{}}\nroles: [reconciler]\n"), "capture"),
        (format!("{GOOD}capture: {{addresses: [0.0.0.0]}}\n"), "capture.addresses[0]"),
        (format!("{GOOD}ambient: {{}}\nroles: [reconciler]\n"), "ambient"),
        (format!("{GOOD}ambient: {{socket: /{}}}\n", "a".repeat(107)), "ambient.socket"),
        (GOOD.replace("number: 1\n", ""), "number"),
        (GOOD.replace("source: /s\n", ""), "source"),
        (format!("{GOOD}kubernetes: {{}}\n"), "source"),
        (ON_A_CLUSTER.replace("address: 10.88.0.11\n", ""), "address"),
        (ON_A_CLUSTER.replace("{}", "{gatewayAddresses: {mode: pool, ranges: [10.0.0.0/33]}}"), "ranges[0]"),
        (ON_A_CLUSTER.replace("{}", "{gatewayAddresses: {mode: moon}}"), "moon"),
        (ON_A_CLUSTER.replace("{}", "{gatewayAddresses: {mode: service, targetPorts: 9-1}}"), "targetPorts"),
        (ON_A_CLUSTER.replace("{}", "{lease: {durationSeconds: 7}}"), "kubernetes.lease.durationSeconds"),
        (ON_A_CLUSTER.replace("{}", "{lease: {durationSeconds: 301}}"), "kubernetes.lease.durationSeconds"),
        (ON_A_CLUSTER.replace("{}", "{lease: {renewDeadlineSeconds: 1}}"), "kubernetes.lease.renewDeadlineSeconds"),
        (ON_A_CLUSTER.replace("{}", "{lease: {retryMilliseconds: 0}}"), "kubernetes.lease.retryMilliseconds"),
        (ON_A_CLUSTER.replace("{}", "{publish: {addresses: [a.example, 10.0.0.0/8]}}"), "publish.addresses[1]"),
        (ON_A_CLUSTER.replace("{}", "{publish: {addresses: [10.0.0.256]}}"), "publish.addresses[0]"),
        (ON_A_CLUSTER.replace("{}", "{publish: {nodeAddresses: None}}"), "publish.addresses"),
        (format!("{ON_A_CLUSTER}extraAddresses: [0.0.0.0]\n"), "extraAddresses[0]"),
        (format!("{GOOD}extraAddresses: [192.0.2.1]\n"), "extraAddresses"),
    ] {
        let message = format!("{:#}", parse(&text).unwrap_err());
        assert!(message.contains(field), "{message}");
    }
}
