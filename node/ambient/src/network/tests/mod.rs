//! Sends real traffic through the rules, over IPv4 and IPv6 and with strict reverse-path filtering.

mod lab;

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, TcpStream, UdpSocket};

use lab::{Family, Lab, Namespace, ask, assert_refused, assert_reset, assert_silent, deliver, families, strict, talk};
use socket2::SockRef;

use super::*;
use crate::netlink::expression::Rule;
use crate::netlink::nftables::transaction;

/// Lists everything that `apply` changes. The kernel adds the routes of `eth0` in its own time.
const STATE: &str = "nft list ruleset; ip -4 rule; ip -6 rule; ip route show table all | grep -v eth0";

/// The lines of a listing without the sets and chains for plain-text callers, which stay once a pod has been permissive.
fn without_callers(listing: &str) -> Vec<&str> {
    let mut is_inside = false;
    let is_kept = |line: &&str| {
        let is_skipped = is_inside || line.contains("caller") && line.ends_with('{');
        is_inside = is_skipped && *line != "\t}";
        !is_skipped && !line.is_empty()
    };
    listing.lines().filter(is_kept).collect()
}

fn in_each_family(test: impl Fn(&Lab, Family)) {
    families().into_iter().for_each(|family| test(&Lab::new(), family));
}

fn in_each_family_and_mode(test: impl Fn(&Lab, Family, &PodRules)) {
    for pod in [PodRules::default(), strict()] {
        in_each_family(|lab, family| test(lab, family, &pod));
    }
}

/// Opens a connection, and returns the client's end and the server's.
fn open(client: &Namespace, from: IpAddr, server: &Namespace, to: (IpAddr, u16)) -> (TcpStream, TcpStream) {
    let listener = server.listen(to);
    let ends = (client.connect(from, to).unwrap(), listener.accept().unwrap().0);
    talk(&ends.0, &ends.1);
    ends
}

#[test]
#[ignore = "needs root, ip and nft"]
fn outgoing_traffic_is_captured_and_stays_off_the_pod_network() {
    in_each_family_and_mode(|lab, at, pod| {
        let (tcp, udp) = lab.enroll(pod, at);
        let client = lab.pod.connect(at.pod, (at.other, 80)).unwrap();
        let (captured, source) = tcp.accept().unwrap();
        let socket = SockRef::from(&captured);
        let dialed = if at.pod.is_ipv4() { socket.original_dst_v4() } else { socket.original_dst_v6() };
        assert_eq!((source.ip(), dialed.unwrap().as_socket()), (at.pod, Some((at.other, 80).into())));
        lab.apply(pod);
        talk(&client, &captured);

        let client = lab.pod.udp((at.pod, 4000));
        assert_eq!(deliver(&client, (at.other, 53), &udp), (at.pod, 4000).into());
        let flow: UdpSocket = lab.pod.peer(SocketKind::UdpReply, (at.other, 53), (at.pod, 4000));
        ask(&flow, &client);
        // The ICMP error for a closed client quotes the reply, so it must reach the peer and not the wire.
        drop(client);
        flow.send(b"secret").unwrap();
        assert_eq!(flow.recv(&mut [0]).unwrap_err().kind(), ErrorKind::ConnectionRefused);
        assert_eq!(lab.packets_on_the_wire(), 0);
    });
}

#[test]
#[ignore = "needs root, ip and nft"]
fn a_server_sees_the_clients_address_and_its_replies_reach_the_peer() {
    in_each_family_and_mode(|lab, at, pod| {
        let (_tcp, udp) = lab.enroll(pod, at);
        lab.pod.shell("echo 1 > /proc/sys/net/ipv4/tcp_fwmark_accept");
        let (listener, server) = (lab.pod.listen((at.pod, 80)), lab.pod.udp((at.pod, 53)));
        for client in [at.other, at.internet, at.pod] {
            let inbound: TcpStream = lab.pod.peer(SocketKind::TcpInbound, (client, 0), (at.pod, 80));
            let (accepted, source) = listener.accept().unwrap();
            assert_eq!(source.ip(), client);
            talk(&inbound, &accepted);
            ask(&lab.pod.peer(SocketKind::UdpInbound, (client, 4000), (at.pod, 53)), &server);
        }
        // That flow's socket is closed by now.
        deliver(&server, (at.other, 4000), &udp);
        let closed: UdpSocket = lab.pod.peer(SocketKind::UdpInbound, (at.other, 4000), (at.pod, 54));
        closed.send(b"secret").unwrap();
        assert_eq!(closed.recv(&mut [0]).unwrap_err().kind(), ErrorKind::ConnectionRefused);
        assert_eq!(lab.packets_on_the_wire(), 0);
    });
}

#[test]
#[ignore = "needs root, ip and nft"]
fn the_internet_bypassed_addresses_the_pod_itself_and_plain_sockets_are_not_captured() {
    in_each_family_and_mode(|lab, at, pod| {
        let _listeners = lab.enroll(pod, at);
        for (namespace, to) in [(&lab.outside, at.internet), (&lab.outside, at.dns), (&lab.pod, at.pod)] {
            open(&lab.pod, at.pod, namespace, (to, 53));
            ask(&lab.pod.udp((at.pod, 0)), &namespace.udp((to, 53)));
        }
        let listener = lab.outside.listen((at.other, 80));
        let plain: TcpStream = lab.pod.peer(SocketKind::TcpPlain, (at.pod, 0), (at.other, 80));
        talk(&plain, &listener.accept().unwrap().0);
        ask(&lab.pod.peer(SocketKind::UdpPlain, (at.pod, 0), (at.other, 53)), &lab.outside.udp((at.other, 53)));
        // ICMP passes both ways: this is "port unreachable".
        let plain: UdpSocket = lab.pod.peer(SocketKind::UdpPlain, (at.pod, 0), (at.other, 54));
        plain.send(b"x").unwrap();
        assert_eq!(plain.recv(&mut [0]).unwrap_err().kind(), ErrorKind::ConnectionRefused);
        let client = lab.outside.udp((at.other, 0));
        client.connect((at.pod, 8125)).and_then(|()| client.send(b"x")).unwrap();
        assert_eq!(client.recv(&mut [0]).unwrap_err().kind(), ErrorKind::ConnectionRefused);
        assert_eq!(lab.pod.run(fallbacks).unwrap(), 0);
    });
}

#[test]
#[ignore = "needs root, ip and nft"]
fn replaced_listeners_keep_what_they_have_and_get_nothing_more() {
    in_each_family(|lab, at| {
        let enroll = || {
            let (tcp, udp) = lab.enroll(&strict(), at);
            super::Listeners { tcp: vec![tcp], udp: vec![udp] }
        };
        let old = enroll();
        lab.pod.udp((at.pod, 3999)).send_to(b"early", (at.other, 53)).unwrap();
        let new = enroll();
        old.retire(&new);
        new.retire(&new);
        for port in 4000..4020 {
            deliver(&lab.pod.udp((at.pod, port)), (at.other, 53), &new.udp[0]);
            talk(&lab.pod.connect(at.pod, (at.other, 80)).unwrap(), &new.tcp[0].accept().unwrap().0);
        }
        assert_eq!(old.udp[0].recv(&mut [0; 9]).unwrap(), 5);
    });
}

#[test]
#[ignore = "needs root, ip and nft"]
fn older_connections_survive_in_a_permissive_pod_whichever_end_speaks_first() {
    in_each_family(|lab, at| {
        let outgoing = [80, 81].map(|port| open(&lab.pod, at.pod, &lab.outside, (at.other, port)));
        let incoming = [80, 81].map(|port| open(&lab.outside, at.other, &lab.pod, (at.pod, port)));
        let (client, server) = (lab.outside.udp((at.other, 4000)), lab.pod.udp((at.pod, 53)));
        let (_tcp, udp) = lab.enroll(&PodRules::default(), at);
        for [first, second] in [outgoing, incoming] {
            talk(&first.0, &first.1);
            talk(&second.1, &second.0);
        }
        // A UDP server that speaks first looks like a client, until its real client speaks.
        deliver(&server, (at.other, 4000), &udp);
        ask(&client, &server);
        open(&lab.outside, at.other, &lab.pod, (at.pod, 82));
    });
}

#[test]
#[ignore = "needs root, ip and nft"]
fn turning_strict_resets_plain_connections_in_the_ranges_and_keeps_the_others() {
    for permissive_first in [false, true] {
        in_each_family(|lab, at| {
            if permissive_first {
                lab.pod.run(|| apply(&PodRules::default(), &lab::node_rules(), false).unwrap());
            }
            let outgoing = |to| [80, 81].map(|port| open(&lab.pod, at.pod, &lab.outside, (to, port)));
            let incoming = |from, ports: [u16; 2]| ports.map(|to| open(&lab.outside, from, &lab.pod, (at.pod, to)));
            let reset = [outgoing(at.other), incoming(at.other, [80, 81])];
            let kept = [outgoing(at.internet), outgoing(at.dns), incoming(at.other, [9090; 2])];
            let from_internet = open(&lab.outside, at.internet, &lab.pod, (at.pod, 82));
            let (client, server) = (lab.outside.udp((at.other, 4000)), lab.pod.udp((at.pod, 53)));
            ask(&client, &server);
            let (_tcp, udp) = lab.enroll(&strict(), at);
            for [first, second] in reset {
                assert_reset(&first.0);
                assert_reset(&second.1);
            }
            for [first, second] in kept {
                talk(&first.0, &first.1);
                talk(&second.1, &second.0);
            }
            if permissive_first {
                assert_reset(&from_internet.0);
            }
            deliver(&server, (at.other, 4000), &udp);
            client.send_to(b"x", (at.pod, 53)).unwrap();
            assert_silent(&server);
        });
    }
}

#[test]
#[ignore = "needs root, ip and nft"]
fn a_strict_pod_accepts_plain_traffic_only_on_exempt_ports_and_from_probes() {
    in_each_family(|lab, at| {
        let (_tcp, udp) = lab.enroll(&strict(), at);
        open(&lab.outside, at.node, &lab.pod, (at.pod, 8081));
        let _listeners = [80, 8081].map(|port| lab.pod.listen((at.pod, port)));
        let (exempt, closed) = (lab.pod.udp((at.pod, 8125)), lab.pod.udp((at.pod, 9090)));
        assert_refused(lab.outside.connect(at.node, (at.pod, 80)));
        for from in [at.other, at.dns, at.internet] {
            assert_refused(lab.outside.connect(from, (at.pod, 80)));
            assert_refused(lab.outside.connect(from, (at.pod, 8081)));
            open(&lab.outside, from, &lab.pod, (at.pod, 9090));
            let client = lab.outside.udp((from, 0));
            ask(&client, &exempt);
            client.send_to(b"x", (at.pod, 9090)).unwrap();
        }
        assert_silent(&closed);
        // The exemption is for replies, not for flows that the port starts.
        deliver(&exempt, (at.other, 4000), &udp);
        // A plain datagram cannot join a meshed flow.
        let inbound: UdpSocket = lab.pod.peer(SocketKind::UdpInbound, (at.other, 4001), (at.pod, 9090));
        ask(&inbound, &closed);
        lab.outside.udp((at.other, 4001)).send_to(b"x", (at.pod, 9090)).unwrap();
        assert_silent(&closed);
    });
}

#[test]
#[ignore = "needs root, ip and nft"]
fn a_strict_pod_leaks_nothing_without_a_listener_a_renewal_or_the_route() {
    in_each_family(|lab, at| {
        lab.apply(&strict());
        lab.pod.run(expire).unwrap();
        assert_refused(lab.pod.connect(at.pod, (at.other, 80)));
        let any = if at.pod.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        let (client, own_server) = (lab.pod.udp((at.pod, 0)), lab.pod.udp((any, 53)));
        client.send_to(b"x", (at.other, 53)).unwrap();
        assert_silent(&own_server);

        let inbound: UdpSocket = lab.pod.peer(SocketKind::UdpInbound, (at.internet, 4000), (at.pod, 53));
        let source = deliver(&inbound, (at.pod, 53), &own_server);
        lab.pod.run(routes::remove).unwrap();
        assert_eq!(client.send_to(b"x", (at.other, 53)).unwrap_err().kind(), ErrorKind::PermissionDenied);
        assert_eq!(own_server.send_to(b"x", source).unwrap_err().kind(), ErrorKind::PermissionDenied);
        assert_eq!(lab.packets_on_the_wire(), 0);
    });
}

#[test]
#[ignore = "needs root, ip and nft"]
fn a_permissive_pod_falls_back_while_expired_and_counts_each_connection_once() {
    in_each_family(|lab, at| {
        let (tcp, udp) = lab.enroll(&PodRules::default(), at);
        let captured = (lab.pod.connect(at.pod, (at.other, 80)).unwrap(), tcp.accept().unwrap().0);
        let (client, server) = (lab.pod.udp((at.pod, 0)), lab.outside.udp((at.other, 53)));
        deliver(&client, (at.other, 53), &udp);

        lab.pod.run(expire).unwrap();
        talk(&captured.0, &captured.1);
        let plain = open(&lab.pod, at.pod, &lab.outside, (at.other, 80));
        (0..3).for_each(|_| ask(&client, &server));
        assert_eq!(lab.pod.run(fallbacks).unwrap(), 2);

        lab.pod.run(renew).unwrap();
        talk(&plain.0, &plain.1);
        deliver(&client, (at.other, 53), &udp);
        talk(&lab.pod.connect(at.pod, (at.other, 80)).unwrap(), &tcp.accept().unwrap().0);
        assert_eq!(lab.pod.run(fallbacks).unwrap(), 2);
        lab.apply(&PodRules::default());
        assert_eq!(lab.pod.run(fallbacks).unwrap(), 0);
    });
}

#[test]
#[ignore = "needs root, ip and nft"]
fn applying_twice_changes_nothing_and_removing_restores_the_namespace() {
    let no_ipv6 = "echo 1 > /proc/sys/net/ipv6/conf/all/disable_ipv6";
    let [v4, v6] = families().map(|family| family.pod);
    for (change, own) in [("true", vec![v4, v6]), (no_ipv6, vec![v4]), ("ip -4 addr flush dev eth0", vec![v6])] {
        let lab = Lab::new();
        lab.pod.shell(change);
        assert_eq!(lab.pod.run(addresses).unwrap(), own);
        let before = lab.pod.shell(STATE);
        lab.pod.run(remove).unwrap();
        let apply_strict = || {
            lab.pod.run(|| apply(&strict(), &lab::node_rules(), false)).unwrap();
            lab.pod.shell(STATE)
        };
        let applied = apply_strict();
        assert_ne!(applied, before);
        assert_eq!(apply_strict(), applied);
        lab.apply(&PodRules::default());
        let again = apply_strict();
        assert!(!again.contains("@callers") && !again.contains("goto record_caller"), "{again}");
        assert_eq!(without_callers(&again), without_callers(&applied));
        let listeners = lab.pod.run(|| listen(&own)).unwrap();
        assert_eq!(listeners.tcp.len(), own.len());
        for at in families().iter().filter(|at| own.contains(&at.pod)) {
            lab.pod.connect(at.pod, (at.other, 80)).unwrap();
        }
        lab.pod.run(remove).unwrap();
        assert_eq!(lab.pod.shell(STATE), before);
        assert_eq!(lab.pod.run(renew).unwrap_err().kind(), ErrorKind::NotFound);
    }
}

#[test]
#[ignore = "needs root, ip and nft"]
fn a_namespace_whose_loopback_is_still_down_can_be_set_up_twice() {
    let (_exclusive, pod) = (lab::exclusive(), Namespace::new());
    let open = || pod.run(|| listen(&families().map(|family| family.pod))).unwrap();
    let first = open();
    pod.run(|| apply(&strict(), &lab::node_rules(), true)).unwrap();
    assert_eq!((first.tcp.len(), open().udp.len()), (2, 2));
    pod.connect(Ipv4Addr::LOCALHOST.into(), (Ipv4Addr::LOCALHOST.into(), PORT)).unwrap();
}

#[test]
#[ignore = "needs root, ip and nft"]
fn the_node_refuses_to_forward_to_a_probe_port() {
    in_each_family(|lab, at| {
        let (node, client) = (&lab.outside, Namespace::new());
        node.link("client", &client);
        node.add_addresses(
            "ip addr add 10.8.0.1/24 dev client; ip addr add fd08::1/64 dev client
             echo 1 > /proc/sys/net/ipv4/ip_forward; echo 1 > /proc/sys/net/ipv6/conf/all/forwarding
             ip addr del fd07::3/64 dev pod; ip addr del fd07::10/64 dev pod
             nft 'add chain inet wire hide { type nat hook postrouting priority 100; }
                  add rule inet wire hide iif client masquerade'",
        );
        client.add_addresses(
            "ip addr add 10.8.0.2/24 dev eth0; ip route add default via 10.8.0.1
             ip addr add fd08::2/64 dev eth0; ip route add default via fd08::1",
        );
        let from = if at.pod.is_ipv4() { "10.8.0.2" } else { "fd08::2" }.parse().unwrap();
        lab.apply(&strict());
        let _listeners = [8081, 9090].map(|port| lab.pod.listen((at.pod, port)));
        client.connect(from, (at.pod, 8081)).unwrap();

        node.run(|| guard_probe_ports(&[(at.pod, 9090)]).and_then(|()| guard_probe_ports(&[(at.pod, 8081)]))).unwrap();
        assert_refused(client.connect(from, (at.pod, 8081)));
        client.connect(from, (at.pod, 9090)).unwrap();
        node.connect(at.node, (at.pod, 8081)).unwrap();

        // This stands in for IPVS, which also sends a client's packets through the hook `output` in place of `forward`.
        let family = if at.pod.is_ipv4() { "ip" } else { "ip6" };
        node.shell(&format!(
            "nft 'add table {family} ipvs; add chain {family} ipvs in {{ type filter hook prerouting priority 0; }}
                  add rule {family} ipvs in iif client tcp dport 8081 dup to {} drop
                  add chain {family} ipvs out {{ type filter hook postrouting priority 0; }}
                  add rule {family} ipvs out tcp dport 8081 counter'",
            at.pod
        ));
        assert!(client.connect(from, (at.pod, 8081)).is_err());
        let has_left = || !node.shell(&format!("nft list chain {family} ipvs out")).contains("packets 0 ");
        assert!(!has_left());
        node.run(|| guard_probe_ports(&[])).unwrap();
        let _ = client.connect(from, (at.pod, 8081));
        assert!(has_left());
        node.shell(&format!("nft delete table {family} ipvs"));
        assert_eq!(node.shell("nft list tables"), "table inet wire\n");
    });
}

#[test]
#[ignore = "needs root, ip and nft"]
fn a_long_transaction_succeeds_and_an_error_at_its_end_is_reported() {
    let (_exclusive, pod) = (lab::exclusive(), Namespace::new());
    let many = PodRules { plain_tcp: Vec::from_iter(1..=500), ..strict() };
    pod.run(|| apply(&many, &lab::node_rules(), true)).unwrap();
    let failing = transaction(rules::TABLE, |batch| {
        batch.flush_rules();
        (0..500).for_each(|_| batch.add_rule(rules::CAPTURE, Rule::new().accept()));
        batch.add_rule(c"missing", Rule::new().accept());
    });
    assert_eq!(pod.run(|| commit(&failing)).unwrap_err().kind(), ErrorKind::NotFound);
    assert!(pod.shell("nft list ruleset").contains("tcp dport 500 accept"));
}
