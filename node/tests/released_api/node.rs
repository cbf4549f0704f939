//! The released API of `meshgate_node`.

use super::any;

#[rustfmt::skip]
fn items() {
    paths!(meshgate_node:
        admin app capture cluster config demo drain edge h1 http2 huge_pages identity join proxy reconcile relay
        replicate seats telemetry timer tunnel turn watchdog);
    paths!(meshgate_node::admin: http leader service short_root Readiness Surroundings AdminContext);
    paths!(meshgate_node::admin::http: Health serve);
    paths!(meshgate_node::admin::leader: WAIT FINDINGS MAX_WAIT LeaderSide NeverLeads);
    paths!(meshgate_node::admin::service: serve);
    paths!(meshgate_node::app: own run);
    paths!(meshgate_node::capture: Report Reported Capture Follows);
    paths!(meshgate_node::cluster:
        Facts LeaderClaim MAX_FACTS Roles MAX_MEMBERS Member Members ClusterMetrics ClusterRunner INTERVAL ClusterConfig
        Cluster);
    paths!(meshgate_node::config:
        GatewayAddresses ServiceType Capture Traces Role Config Overrides Kubernetes Ports MAX_NODE_NAME base_address);
    paths!(meshgate_node::demo: Options run);
    paths!(meshgate_node::drain: Phase DrainControl Drain channel);
    paths!(meshgate_node::edge:
        Entrance SocketStore EdgeStats MAX_CONNECTIONS MAX_FLOWS EdgeConfig EdgeDeps LiveReport BoundListener BindError
        Edge);
    paths!(meshgate_node::h1:
        AnswerBody Body Connection Incoming SendFailure Closing date Prefixed Refused Service Settings serve Socket
        give_headers Interim Upgraded BodyError MAX_TARGET MAX_HEAD MAX_FIELDS MAX_EXTENSIONS MAX_TRAILERS);
    paths!(meshgate_node::http2: Client Failure Stream Duplex Outgoing Received strip_connection_fields lost);
    paths!(meshgate_node::huge_pages: keep);
    paths!(meshgate_node::identity:
        Account Authorities Believes StepError CaFiles MeshCa pem ClientCertificate EpochSigner MeshVerifier JoinTls
        Joined NodeKey TrustFile addresses KeyHash KeyStore LeaderKey MeshTls SYNC_ALPN NodeIdentity Unproven RunDir
        PASSWORDS Seal Role SpiffeId EXPIRED_GRACE Trust WORKLOAD_LIFE WorkloadCertificate Workloads NodeName InstanceId
        IdentityError);
    paths!(meshgate_node::join: Answer join Joining serve MAX_SEEDS Reviewer JoinError);
    paths!(meshgate_node::proxy:
        access_log body metrics pool AccessLog AccessLogTarget ResponseBody Caller ClientBody Clock ConnectionInfo
        ExpectedPeers Local ProxyContext Used handle refuse PodHost INTRODUCTION Arrived Session ProxyMetrics Totals
        Remote RemoteError UpstreamTls PodSource Source Spans WEBSOCKET);
    paths!(meshgate_node::proxy::access_log:
        AccessLogTarget AccessLog AccessLogWriter Record Judged reporter BodyBytes text pod_of trace timestamp);
    paths!(meshgate_node::proxy::body: ResponseBody Inner);
    paths!(meshgate_node::proxy::metrics: RuleMetrics OK Via Totals ProxyMetrics End backend_name);
    paths!(meshgate_node::proxy::pool: PooledBody RequestBody Lease SendError Target Pool);
    paths!(meshgate_node::reconcile:
        book elect kube lease_file source ReplicaView SignerFactory ReconcileConfig LeaderHandle start);
    paths!(meshgate_node::reconcile::book: Changed Book BookReader Entry resource_key object);
    paths!(meshgate_node::reconcile::elect: Term Candidate KnownEpochs run);
    paths!(meshgate_node::reconcile::kube:
        addresses bootstrap client lease status tokens start KubeSource Opened MANAGED_BY ObjectsView Seen);
    paths!(meshgate_node::reconcile::kube::addresses: Address Addresses Unreached Writer Scene Published Peer Options);
    paths!(meshgate_node::reconcile::kube::bootstrap:
        CA_SECRET AUTHORITIES_SECRET ROTATE TRUST_CONFIG_MAP JOIN_SERVICE KeptAt Bootstrap);
    paths!(meshgate_node::reconcile::kube::client: requests watches);
    paths!(meshgate_node::reconcile::kube::lease: LEASE EPOCH Candidate run);
    paths!(meshgate_node::reconcile::kube::status: Facts patch Answer Peers PeersNow Programmed Verdict Writer);
    paths!(meshgate_node::reconcile::kube::tokens: AUDIENCE SERVICE_ACCOUNT Unknown node_of);
    paths!(meshgate_node::reconcile::lease_file: LeaseFile Locked);
    paths!(meshgate_node::reconcile::source: Wake Nodes Source SourceConfig);
    paths!(meshgate_node::relay:
        Abrupt Broken Moved both_ways Flow Waiting datagrams Interim Copied IDLE Io Stream Upgraded copy Wire
        MAX_INTERIM MAX_INTERIM_READ);
    paths!(meshgate_node::replicate:
        Ack Follower FollowerMap Followers ClientTask Expected ISSUE MAX_ISSUED decode_issue encode_issue Caller
        ServerTask Handles ReplicaTask Tasks start Applied BindError BoxedIo Dialer ForwardError ForwardHandler Io
        KeyEnsurer KeyLookup LiveReport Origin PeerInfo PeerView RefusedCommit ReplicaConfig);
    paths!(meshgate_node::seats: Seats Seat);
    paths!(meshgate_node::telemetry: OPENMETRICS TEXT init_logs Telemetry);
    paths!(meshgate_node::timer: TICK every within CoarseTimer Deadline);
    paths!(meshgate_node::tunnel:
        GossipChannel MAX_GOSSIP_MESSAGE Received TunnelMetrics Attempt PIECE RETAIN_BODY RETAIN_TOTAL Replay empty
        TunnelRunner Carriage ConnectionName PeerDirectory StreamName Transport TunnelConfig TunnelError TunnelFailure
        TunnelFailureKind TunnelStats BodyError Unsent Garbled Revoked Body StreamHeader Speaker SecureTarget Refusal
        Admitted Connected Host Hosted Tunnel);
    paths!(meshgate_node::turn: Turn wait);
    paths!(meshgate_node::watchdog: LOOK EXIT_STALLED Watchdog Watch Pulse Vitals);
}

#[rustfmt::skip]
fn members() {
    fields!(meshgate_node::admin::http::Health: telemetry readiness);
    fields!(meshgate_node::admin::leader::LeaderSide: leader followers members);
    methods!(meshgate_node::admin::leader::LeaderSide: findings wait);
    trait_methods!(meshgate_node::admin::Readiness: not_ready);
    trait_methods!(meshgate_node::admin::Surroundings: bound tunnel totals);
    fields!(meshgate_node::admin::AdminContext:
        node started applied followers members leader caller verifier readiness surroundings);
    fields!(meshgate_node::capture::Report: services problem);
    methods!(meshgate_node::capture::Reported: now follow register);
    methods!(meshgate_node::capture::Capture: open report run);
    fields!(meshgate_node::capture::Follows: changed table came serving drain);
    fields!(meshgate_node::cluster::Facts:
        node instance tunnel more_addresses sync admin roles head roots leader ready draining version cert_not_after
        authorities settled tls_hosts);
    fields!(meshgate_node::cluster::LeaderClaim: epoch node since_ms);
    fields!(meshgate_node::cluster::Roles: gateway reconciler);
    fields!(meshgate_node::cluster::Member: facts alive last_change generation);
    methods!(meshgate_node::cluster::Members: all alive nodes leader node);
    methods!(meshgate_node::cluster::ClusterMetrics: register unverified_values surplus restarts);
    methods!(meshgate_node::cluster::ClusterRunner: run);
    fields!(meshgate_node::cluster::ClusterConfig: identity gossip_addr seeds interval);
    methods!(meshgate_node::cluster::Cluster: start members introduce metrics);
    paths!(meshgate_node::config::GatewayAddresses: Service Pool Host);
    variant_fields!(meshgate_node::config::GatewayAddresses, Service: service_type target_ports external_ips);
    variant_fields!(meshgate_node::config::GatewayAddresses, Pool: ranges announced);
    methods!(meshgate_node::config::GatewayAddresses: mode);
    fields!(meshgate_node::config::Capture: host_network fail_closed addresses port);
    methods!(meshgate_node::config::Capture: entrances);
    fields!(meshgate_node::config::Traces: endpoint share);
    paths!(meshgate_node::config::Role: Gateway Reconciler);
    methods!(meshgate_node::config::Role: name);
    fields!(meshgate_node::config::Config:
        node roles number address more_addresses zone source kubernetes run state seeds ports admin_address threads
        low_port_offset trusted_proxies proxy_protocol_from capture access_log traces max_requests_per_endpoint
        debug_headers http3 underscores_in_headers drain_lead_seconds drain_seconds);
    methods!(meshgate_node::config::Config:
        load trusted_proxies proxy_protocol_from has base node_addresses admin compile_settings at);
    fields!(meshgate_node::config::Overrides: node addresses capture fail_closed host_network);
    fields!(meshgate_node::config::Kubernetes: namespace kubeconfig trust token join gateway_addresses mesh);
    fields!(meshgate_node::config::Ports: tunnel sync admin metrics join);
    fields!(meshgate_node::demo::Options: check dir);
    paths!(meshgate_node::drain::Phase: Serving Lead Draining Cut);
    methods!(meshgate_node::drain::DrainControl: advance);
    methods!(meshgate_node::drain::Drain: phase reached);
    fields!(meshgate_node::edge::Entrance: listeners released);
    methods!(meshgate_node::edge::SocketStore: put take_or_bind);
    fields!(meshgate_node::edge::EdgeStats:
        active flows datagrams accepted over_limit queue_full no_descriptors captured not_captured handshakes_failed
        floods);
    methods!(meshgate_node::edge::EdgeStats: register);
    fields!(meshgate_node::edge::EdgeConfig:
        node_number node_addresses threads port_offset_below_1024 max_connections max_flows header_timeout idle_timeout
        handshake_timeout last_words half_closed http3 trusted_proxies proxy_protocol_from);
    fields!(meshgate_node::edge::EdgeDeps: table_changed keys proxy sockets entrance drain watchdog);
    fields!(meshgate_node::edge::LiveReport: head bound errors missing_keys);
    fields!(meshgate_node::edge::BoundListener: gateway port protocol address);
    fields!(meshgate_node::edge::BindError: gateway port address message);
    fields!(meshgate_node::edge::Edge: live stats vitals run);
    methods!(meshgate_node::edge::Edge: start);
    trait_methods!(meshgate_node::h1::AnswerBody: poll_upload);
    methods!(meshgate_node::h1::Body: empty);
    methods!(meshgate_node::h1::Connection<tokio::net::TcpStream>: stream new);
    methods!(meshgate_node::h1::Incoming<tokio::net::TcpStream, meshgate_node::tunnel::Body>:
        whole into_idle poll_upload);
    fields!(meshgate_node::h1::SendFailure: written heard error);
    methods!(meshgate_node::h1::Closing: close is_closed closed);
    fields!(meshgate_node::h1::Prefixed<()>: prefix inner);
    fields!(meshgate_node::h1::Refused: status reason text);
    trait_methods!(meshgate_node::h1::Service: call refuse leaves);
    fields!(meshgate_node::h1::Settings: timer header_timeout idle_timeout last_words half_closed closing interim);
    trait_methods!(meshgate_node::h1::Socket: reset_on_drop);
    methods!(meshgate_node::h1::Interim: put begin take);
    methods!(meshgate_node::h1::Upgraded: take copied);
    methods!(meshgate_node::http2::Client: new stream streams is_closed max_streams connect);
    fields!(meshgate_node::http2::Failure: unsent error);
    methods!(meshgate_node::http2::Stream: client);
    methods!(meshgate_node::http2::Duplex: new);
    methods!(meshgate_node::http2::Outgoing: new end fail);
    methods!(meshgate_node::http2::Received: new);
    methods!(meshgate_node::identity::Account: new namespace name);
    methods!(meshgate_node::identity::Authorities: first mesh_id step);
    fields!(meshgate_node::identity::Believes: roots settled);
    paths!(meshgate_node::identity::StepError: Waits Identity);
    variant_fields!(meshgate_node::identity::StepError, Waits: what nodes);
    fields!(meshgate_node::identity::CaFiles: mesh_id key certificate);
    methods!(meshgate_node::identity::CaFiles: generate);
    methods!(meshgate_node::identity::MeshCa:
        open follow mesh_id trust roots certificate sign_request sign_workload reset_secret sealing_key);
    fields!(meshgate_node::identity::ClientCertificate: subject names sha256 trust);
    methods!(meshgate_node::identity::ClientCertificate: read);
    fields!(meshgate_node::identity::EpochSigner: 0 1);
    methods!(meshgate_node::identity::MeshVerifier: new);
    methods!(meshgate_node::identity::JoinTls: server accept dial);
    methods!(meshgate_node::identity::Joined:
        new by_token is_by_account_of believing is_known_to read write node mesh_id trust_file reset_secret);
    methods!(meshgate_node::identity::NodeKey: generate signing_request);
    fields!(meshgate_node::identity::TrustFile: mesh_id roots join seeds);
    methods!(meshgate_node::identity::TrustFile: MESH_ID ROOTS JOIN SEEDS read trust certificates);
    methods!(meshgate_node::identity::KeyStore:
        open in_folder load insert keep get der give_out withdraw_all forget hashes len is_empty);
    methods!(meshgate_node::identity::LeaderKey: epoch certificate_der sign);
    methods!(meshgate_node::identity::MeshTls: new speaking accept dial);
    methods!(meshgate_node::identity::NodeIdentity:
        joined replace node instance trust not_after certificate_der sign sign_with_certificate server_config
        client_config spent renew is_current renew_loop);
    paths!(meshgate_node::identity::Unproven: Expired Domain Signature Untrusted);
    methods!(meshgate_node::identity::Unproven: reason);
    methods!(meshgate_node::identity::RunDir:
        authorities keep rotation path mesh_id trust ca_certificate reset_secret keys_dir);
    methods!(meshgate_node::identity::Seal: new seal open);
    paths!(meshgate_node::identity::Role: Node Leader Reconciler Workload);
    variant_fields!(meshgate_node::identity::Role, Leader: node epoch);
    fields!(meshgate_node::identity::SpiffeId: mesh_id role);
    methods!(meshgate_node::identity::SpiffeId: node leader reconciler workload parse of_certificate);
    methods!(meshgate_node::identity::Trust:
        proven lasts new replace roots is_current mesh_id accept_expired peer_node verify_signed_by leader_key);
    methods!(meshgate_node::identity::WorkloadCertificate: new account chain prove);
    methods!(meshgate_node::identity::Workloads: new load mesh_id are_current get wait changed lacking replace);
    fields!(meshgate_node::identity::NodeName: 0);
    fields!(meshgate_node::identity::InstanceId: 0);
    methods!(meshgate_node::identity::InstanceId: random);
    paths!(meshgate_node::identity::IdentityError: Io Folder Content Ca Issue Untrusted Key Tls Timeout);
    variant_fields!(meshgate_node::identity::IdentityError, Io: path source);
    variant_fields!(meshgate_node::identity::IdentityError, Folder: path reason);
    variant_fields!(meshgate_node::identity::IdentityError, Content: path reason);
    methods!(meshgate_node::identity::IdentityError: is_unusable_content);
    fields!(meshgate_node::join::Answer: node certificate seeds);
    methods!(meshgate_node::join::Joining: roots);
    trait_methods!(meshgate_node::join::Reviewer: review);
    paths!(meshgate_node::join::JoinError: Refused Unavailable);
    paths!(meshgate_node::proxy::access_log::AccessLogTarget: Off Stderr File);
    methods!(meshgate_node::proxy::access_log::AccessLog: open on write register dropped);
    methods!(meshgate_node::proxy::access_log::AccessLogWriter: run);
    fields!(meshgate_node::proxy::access_log::Record:
        ts kind node reporter gateway listener route rule backend method host path status dur_us proxy_us upstream_us
        ttfb_us req_bytes resp_bytes retries src_ip src_pod src_workload client_cert dst dst_pod dst_workload dst_node
        via tunnel protocol tls_version sni reason judged epoch rev trace_id span_id user_agent);
    fields!(meshgate_node::proxy::access_log::Judged: level decision policy);
    methods!(meshgate_node::proxy::access_log::Judged: by);
    fields!(meshgate_node::proxy::access_log::BodyBytes: 0);
    methods!(meshgate_node::proxy::body::ResponseBody: none);
    paths!(meshgate_node::proxy::body::Inner: Own Pooled Remote Switched);
    paths!(meshgate_node::proxy::metrics::Via: Local Tunnel Direct Fallback);
    methods!(meshgate_node::proxy::metrics::Via: name);
    fields!(meshgate_node::proxy::metrics::Totals: requests local tunnel failed hosted);
    fields!(meshgate_node::proxy::metrics::ProxyMetrics: own_time connections streams callers);
    methods!(meshgate_node::proxy::metrics::ProxyMetrics:
        new ejected mirrored picked handshake_failed retried hosted routed unrouted totals);
    fields!(meshgate_node::proxy::metrics::End: status version reason failed duration own via backend);
    methods!(meshgate_node::proxy::pool::PooledBody: poll_upload);
    paths!(meshgate_node::proxy::pool::RequestBody: Empty Attempt Other);
    methods!(meshgate_node::proxy::pool::Lease: reused interim send);
    fields!(meshgate_node::proxy::pool::SendError: unsent silent reused error);
    fields!(meshgate_node::proxy::pool::Target: address app tls proxied);
    methods!(meshgate_node::proxy::pool::Pool: new checkout fresh sweep idle_connections);
    fields!(meshgate_node::proxy::Caller: account);
    methods!(meshgate_node::proxy::Caller: of);
    paths!(meshgate_node::proxy::ClientBody: H1 H2 Other Text);
    methods!(meshgate_node::proxy::Clock: start now at instant wall);
    fields!(meshgate_node::proxy::ConnectionInfo:
        gateway port tls client dialled caller sni certificate tls_version canonical trusted header_timeout idle_timeout
        logged alternative verdicts);
    methods!(meshgate_node::proxy::ConnectionInfo: client_address);
    fields!(meshgate_node::proxy::Local: pool timer);
    methods!(meshgate_node::proxy::Local: new context table tick);
    fields!(meshgate_node::proxy::ProxyContext:
        node source table remote expected metrics clock access_log spans debug_headers keep_underscores
        max_requests_per_endpoint retained used upstream_tls keys);
    methods!(meshgate_node::proxy::Used: take);
    methods!(meshgate_node::proxy::PodHost: new maintain register);
    fields!(meshgate_node::proxy::Arrived: gateway port protocol client dialled sni tls_version);
    methods!(meshgate_node::proxy::Session: begin unrouted speaks ends);
    trait_methods!(meshgate_node::proxy::Remote: send connect flow);
    paths!(meshgate_node::proxy::RemoteError: Refused Unreachable Broken Pod Revoked);
    variant_fields!(meshgate_node::proxy::RemoteError, Pod: heard);
    methods!(meshgate_node::proxy::UpstreamTls: new get);
    fields!(meshgate_node::proxy::PodSource: pod account ended);
    methods!(meshgate_node::proxy::PodSource: on);
    paths!(meshgate_node::proxy::Source: Pod Node);
    methods!(meshgate_node::proxy::Source: ended);
    methods!(meshgate_node::proxy::Spans: open begin);
    fields!(meshgate_node::reconcile::book::Changed: head read_at);
    methods!(meshgate_node::reconcile::book::Book: reader begin complain enter);
    methods!(meshgate_node::reconcile::book::BookReader:
        term head knows findings findings_count findings_of compiled status statuses follow_statuses take_status_news
        entered published withheld changed changed_last);
    fields!(meshgate_node::reconcile::book::Entry:
        head read_at unpublished keys appeared gone compiled source refused statuses);
    fields!(meshgate_node::reconcile::elect::Term: epoch since_ms);
    methods!(meshgate_node::reconcile::elect::Term: holds fixed);
    fields!(meshgate_node::reconcile::elect::Candidate: run node instance epochs);
    fields!(meshgate_node::reconcile::elect::KnownEpochs: seen announced);
    methods!(meshgate_node::reconcile::elect::KnownEpochs: alone);
    paths!(meshgate_node::reconcile::kube::addresses::Address: Ip Hostname Cluster);
    fields!(meshgate_node::reconcile::kube::addresses::Unreached: reason message);
    fields!(meshgate_node::reconcile::kube::addresses::Writer: client view leader scene options told);
    methods!(meshgate_node::reconcile::kube::addresses::Writer: run);
    fields!(meshgate_node::reconcile::kube::addresses::Scene: head gateways peers);
    fields!(meshgate_node::reconcile::kube::addresses::Published: address ports since);
    fields!(meshgate_node::reconcile::kube::addresses::Peer: node addresses alive ready draining live unbound);
    fields!(meshgate_node::reconcile::kube::addresses::Options: addresses namespace);
    methods!(meshgate_node::reconcile::kube::bootstrap::Bootstrap:
        connect mesh_ca authorities keep trust publish_trust join_service node_of);
    fields!(meshgate_node::reconcile::kube::lease::Candidate: client namespace node instance epochs source is_next);
    fields!(meshgate_node::reconcile::kube::status::Facts: controller now programmed addresses bundle);
    fields!(meshgate_node::reconcile::kube::status::Answer: applied live held unbound);
    trait_methods!(meshgate_node::reconcile::kube::status::Peers: now changed);
    fields!(meshgate_node::reconcile::kube::status::Programmed: pending refused unbound uncaptured);
    paths!(meshgate_node::reconcile::kube::status::Verdict: Say Wait);
    fields!(meshgate_node::reconcile::kube::status::Writer: client view leader addresses controller);
    methods!(meshgate_node::reconcile::kube::status::Writer: run);
    paths!(meshgate_node::reconcile::kube::tokens::Unknown: Refused Unavailable);
    methods!(meshgate_node::reconcile::kube::KubeSource: view nodes refresh open);
    methods!(meshgate_node::reconcile::kube::ObjectsView:
        get of_kind all changed changed_for_addresses take_news is_complete);
    fields!(meshgate_node::reconcile::kube::Seen: uid resource_version generation deleting labels annotations);
    methods!(meshgate_node::reconcile::kube::Seen: status object);
    methods!(meshgate_node::reconcile::lease_file::LeaseFile: open lock);
    methods!(meshgate_node::reconcile::lease_file::Locked: lease put_lease epoch put_epoch);
    trait_methods!(meshgate_node::reconcile::source::Source:
        first wait read_changes read leave allocations locate wake);
    paths!(meshgate_node::reconcile::source::SourceConfig: Directory Kubernetes);
    variant_fields!(meshgate_node::reconcile::source::SourceConfig, Directory: path last_good);
    methods!(meshgate_node::reconcile::source::SourceConfig: open refresh nodes name);
    trait_methods!(meshgate_node::reconcile::ReplicaView: held head newest has_older_peers);
    fields!(meshgate_node::reconcile::ReconcileConfig: mesh_id settings source replica signer keys commits);
    methods!(meshgate_node::reconcile::LeaderHandle: term changed book nodes read_now);
    methods!(meshgate_node::relay::Abrupt: new ended);
    paths!(meshgate_node::relay::Broken: Client Pod Idle);
    fields!(meshgate_node::relay::Moved: sent received);
    trait_methods!(meshgate_node::relay::Flow: send receive);
    fields!(meshgate_node::relay::Copied: sent received);
    paths!(meshgate_node::relay::Wire: Plain Tls);
    methods!(meshgate_node::relay::Wire: is_idle);
    methods!(meshgate_node::relay::Wire<meshgate_node::relay::Abrupt>: ended);
    fields!(meshgate_node::replicate::Ack: applied live took held held_total bind_errors table_ok);
    methods!(meshgate_node::replicate::Ack: holds);
    fields!(meshgate_node::replicate::Follower: instance connected fence ack acked_at);
    methods!(meshgate_node::replicate::Followers: snapshot changed);
    methods!(meshgate_node::replicate::ClientTask: run);
    fields!(meshgate_node::replicate::Expected: peers settled);
    methods!(meshgate_node::replicate::Expected: new);
    methods!(meshgate_node::replicate::Caller: new fetch_keys forward);
    fields!(meshgate_node::replicate::Handles: table applied commits refused fence followers persist_failed);
    methods!(meshgate_node::replicate::ReplicaTask: run);
    fields!(meshgate_node::replicate::Tasks: replica client server);
    fields!(meshgate_node::replicate::Applied: head snapshot table held applied_at took origin);
    methods!(meshgate_node::replicate::Applied: id);
    fields!(meshgate_node::replicate::BindError: gateway listener address message);
    trait_methods!(meshgate_node::replicate::Dialer: dial);
    paths!(meshgate_node::replicate::ForwardError: UnknownMethod Unavailable Invalid Timeout);
    trait_methods!(meshgate_node::replicate::ForwardHandler: forward);
    trait_methods!(meshgate_node::replicate::KeyEnsurer: ensure release);
    trait_methods!(meshgate_node::replicate::KeyLookup: lookup);
    fields!(meshgate_node::replicate::LiveReport: head bind_errors held);
    methods!(meshgate_node::replicate::LiveReport: always);
    paths!(meshgate_node::replicate::Origin: Own Leader Peer Disk);
    fields!(meshgate_node::replicate::PeerInfo: node address head);
    fields!(meshgate_node::replicate::PeerView: leader peers);
    fields!(meshgate_node::replicate::RefusedCommit: head reason);
    fields!(meshgate_node::replicate::ReplicaConfig:
        node place instance mesh_id state_dir marker_dir verifier key_ensurer key_lookup forward dialer view live);
    methods!(meshgate_node::seats::Seats: new take);
    methods!(meshgate_node::telemetry::Telemetry: new openmetrics text);
    methods!(meshgate_node::timer::CoarseTimer: at after tick due);
    methods!(meshgate_node::timer::Deadline: is_over reset push);
    fields!(meshgate_node::tunnel::GossipChannel: outgoing incoming);
    methods!(meshgate_node::tunnel::TunnelMetrics: register);
    methods!(meshgate_node::tunnel::Attempt: empty interim is_empty has_room);
    methods!(meshgate_node::tunnel::Replay:
        asked_for at_most attempt forget returns read is_empty awaited is_too_large broke);
    methods!(meshgate_node::tunnel::TunnelRunner: listen run);
    methods!(meshgate_node::tunnel::Carriage: stream);
    fields!(meshgate_node::tunnel::StreamName: connection number);
    paths!(meshgate_node::tunnel::Transport: Quic Tcp);
    fields!(meshgate_node::tunnel::TunnelConfig: listen dial_from identity workloads peers reset_secret);
    paths!(meshgate_node::tunnel::TunnelError: Bind Config);
    variant_fields!(meshgate_node::tunnel::TunnelError, Bind: address source);
    fields!(meshgate_node::tunnel::TunnelFailure: kind accepted);
    methods!(meshgate_node::tunnel::TunnelFailure: certainly_unsent);
    paths!(meshgate_node::tunnel::TunnelFailureKind: Refused Unreachable Broken Pod Revoked Client);
    variant_fields!(meshgate_node::tunnel::TunnelFailureKind, Pod: heard);
    fields!(meshgate_node::tunnel::TunnelStats: transport rtt lost_percent mtu connections streams gso silent_for);
    fields!(meshgate_node::tunnel::Unsent: 0);
    fields!(meshgate_node::tunnel::Garbled: 0);
    fields!(meshgate_node::tunnel::StreamHeader: endpoint client chosen_by app secure proxied speaker carriage);
    paths!(meshgate_node::tunnel::Speaker: Unsaid Node Pod);
    fields!(meshgate_node::tunnel::SecureTarget: service port gateway);
    paths!(meshgate_node::tunnel::Refusal: NotHere Terminating Denied Overloaded Draining);
    fields!(meshgate_node::tunnel::Admitted<()>: pod ended held);
    trait_methods!(meshgate_node::tunnel::Host: connect connect_tcp connect_udp);
    trait_methods!(meshgate_node::tunnel::Hosted: send);
    methods!(meshgate_node::tunnel::Tunnel: http flow bind connect alive stats hosted metrics);
    methods!(meshgate_node::turn::Turn: poll);
    methods!(meshgate_node::watchdog::Watchdog: new watch);
    methods!(meshgate_node::watchdog::Watch: run);
    methods!(meshgate_node::watchdog::Pulse: beat keep);
    methods!(meshgate_node::watchdog::Vitals: add ran);
}

#[rustfmt::skip]
fn generic_methods() {
    let _ = meshgate_node::cluster::Cluster::publish(any(), |_| ());
    let _ = <meshgate_node::h1::Connection<tokio::net::TcpStream>>::send::<meshgate_node::tunnel::Body>;
    let _ = meshgate_node::h1::Upgraded::new(any::<tokio::net::TcpStream>());
    let _ = meshgate_node::h1::Upgraded::until(any(), async {});
    let _ = meshgate_node::http2::Client::send::<meshgate_node::tunnel::Body>;
    let _ = meshgate_node::http2::Outgoing::send::<meshgate_node::tunnel::Body>;
    let _ = meshgate_node::identity::LeaderKey::issue(any::<&meshgate_node::identity::RunDir>(), any(), 0);
    let _ = meshgate_node::identity::NodeIdentity::issue(any::<&meshgate_node::identity::RunDir>(), any(), any());
    let _ = meshgate_node::identity::RunDir::open("");
    let _ = meshgate_node::join::Joining::new(any(), any(), Vec::new, any());
    let _ = meshgate_node::proxy::Session::flow(any(), any(), |_| ());
    let _ = meshgate_node::proxy::Session::relay::<tokio::net::TcpStream>;
    let _ = meshgate_node::relay::Waiting::keep(any(), 0, "");
    let _ = meshgate_node::replicate::Followers::wait_for(any(), |_| true);
    let _ = meshgate_node::replicate::ServerTask::run::<futures_util::stream::Empty<_>>;
    let _ = meshgate_node::telemetry::Telemetry::register(any(), |_| ());
    let _ = meshgate_node::tunnel::Replay::new::<meshgate_node::tunnel::Body>;
}
