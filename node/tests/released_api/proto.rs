//! The released API of `meshgate_proto`.

use super::any;

#[rustfmt::skip]
fn items() {
    paths!(meshgate_proto: admin join replication snapshot tunnel);
    paths!(meshgate_proto::admin:
        admin_client admin_server HeadId ListRoutesRequest ListRoutesResponse Route ExplainRequest Header
        ExplainResponse Explained Tried Endpoint ListPeersRequest ListPeersResponse Peer Tunnel VerifyRequest
        VerifyResponse PeerDigest GetLeaderRequest GetLeaderResponse WaitRequest WaitResponse ListFindingsRequest
        ListFindingsResponse Finding GetStatusRequest GetStatusResponse Bound);
    paths!(meshgate_proto::admin::admin_client: AdminClient);
    paths!(meshgate_proto::admin::admin_server: Admin AdminServer SERVICE_NAME);
    paths!(meshgate_proto::join: join_client join_server JoinRequest JoinResponse);
    paths!(meshgate_proto::join::join_client: JoinClient);
    paths!(meshgate_proto::join::join_server: Join JoinServer SERVICE_NAME);
    paths!(meshgate_proto::replication:
        sync_request sync_response issued mesh_client mesh_server SyncRequest Hello Resend Ack Held BindError
        SyncResponse Delta SnapshotStart SnapshotChunk SnapshotEnd Announce FetchKeysRequest FetchKeysResponse
        PrivateKey Issued ForwardRequest ForwardResponse);
    paths!(meshgate_proto::replication::sync_request: Message);
    paths!(meshgate_proto::replication::sync_response: Message);
    paths!(meshgate_proto::replication::issued: Account);
    paths!(meshgate_proto::replication::mesh_client: MeshClient);
    paths!(meshgate_proto::replication::mesh_server: Mesh MeshServer SERVICE_NAME);
    paths!(meshgate_proto::snapshot:
        gateway host_pattern path_match name_match value_match filter auth_target mirror path_rewrite backend
        subject_name label_requirement network_peer network_port authorization_policy authorization_source path_range
        HeadId Head SignedHead Key Leaf Gateway Parameters Ranges FixedAddress NodeAddress TargetPort Listener
        ClientValidation TlsHost TrustBundle HostPattern Any Route Attachment RouteHost Rule SessionPersistence
        SessionCookie Retry HttpMatch PathMatch RpcMatch NameMatch ValueMatch Filter ExternalAuth AuthTarget
        ClientLimits BasicAuth ClientRanges Mirror Cors Header HeaderModifier Redirect Rewrite PathRewrite Backend
        ServiceRef Service ServicePort BackendTls SubjectName Certificate Workload NamedPort Namespace NetworkPolicy
        LabelSelector LabelRequirement NetworkRules NetworkRule NetworkPeer PodPeer AddressPeer NetworkPort PortRange
        AuthorizationPolicy Names AuthorizationRule AuthorizationSources AuthorizationSource NameInNamespace
        HttpAttributes PathRange EndpointSlice EndpointPort Endpoint TlsVersion ClientValidationMode Protocol SameSite
        TrafficDistribution AppProtocol SessionAffinity);
    paths!(meshgate_proto::snapshot::gateway: Address);
    paths!(meshgate_proto::snapshot::host_pattern: Pattern);
    paths!(meshgate_proto::snapshot::path_match: Path);
    paths!(meshgate_proto::snapshot::name_match: Name);
    paths!(meshgate_proto::snapshot::value_match: Value);
    paths!(meshgate_proto::snapshot::filter: Filter);
    paths!(meshgate_proto::snapshot::auth_target: Target);
    paths!(meshgate_proto::snapshot::mirror: Target);
    paths!(meshgate_proto::snapshot::path_rewrite: Rewrite);
    paths!(meshgate_proto::snapshot::backend: Target);
    paths!(meshgate_proto::snapshot::subject_name: Name);
    paths!(meshgate_proto::snapshot::label_requirement: Operator);
    paths!(meshgate_proto::snapshot::network_peer: Peer);
    paths!(meshgate_proto::snapshot::network_port: Port);
    paths!(meshgate_proto::snapshot::authorization_policy: Target);
    paths!(meshgate_proto::snapshot::authorization_source: Source);
    paths!(meshgate_proto::snapshot::path_range: Range);
    paths!(meshgate_proto::tunnel:
        stream_header refused StreamHeader Proof Proxied Secure Field RequestHead ResponseHead Trailers Refused);
    paths!(meshgate_proto::tunnel::stream_header: App);
    paths!(meshgate_proto::tunnel::refused: Reason);
}

#[rustfmt::skip]
fn members() {
    trait_methods!(meshgate_proto::admin::admin_server::Admin:
        list_routes explain list_peers verify get_leader wait list_findings get_status);
    fields!(meshgate_proto::admin::HeadId: epoch rev);
    fields!(meshgate_proto::admin::ListRoutesRequest: host namespace gateway);
    fields!(meshgate_proto::admin::ListRoutesResponse: head routes live expected);
    fields!(meshgate_proto::admin::Route:
        host path matches kind namespace name rule rule_name backends policies generation gateway_namespace gateway_name
        listener port protocol addresses gateway_kind clients);
    fields!(meshgate_proto::admin::ExplainRequest: method url headers gateway);
    fields!(meshgate_proto::admin::Header: name value);
    fields!(meshgate_proto::admin::ExplainResponse: head refused reason explained);
    fields!(meshgate_proto::admin::Explained: gateway_namespace gateway_name port status reason tried endpoints);
    fields!(meshgate_proto::admin::Tried: route verdict lacks);
    fields!(meshgate_proto::admin::Endpoint: backend address node pod);
    fields!(meshgate_proto::admin::ListPeersResponse: peers);
    fields!(meshgate_proto::admin::Peer:
        node instance ready state version head root lag leader roles tunnel certificate_not_after address self_
        authorities settled);
    fields!(meshgate_proto::admin::Tunnel: transport rtt_ms loss_percent mtu connections gso);
    fields!(meshgate_proto::admin::VerifyResponse: head root signature_ok signed_by problem resources peers);
    fields!(meshgate_proto::admin::PeerDigest: node head root verdict held);
    fields!(meshgate_proto::admin::GetLeaderResponse: node epoch since_ms rev);
    fields!(meshgate_proto::admin::WaitRequest: kind namespace name timeout_ms deleted);
    fields!(meshgate_proto::admin::WaitResponse:
        result head generation live expected took_ms slowest_node slowest_ms missing reasons);
    fields!(meshgate_proto::admin::ListFindingsRequest: namespace);
    fields!(meshgate_proto::admin::ListFindingsResponse: findings);
    fields!(meshgate_proto::admin::Finding: code severity kind namespace name field message origin);
    fields!(meshgate_proto::admin::GetStatusResponse:
        node version ready not_ready_reason head root leader requests_total requests_local requests_tunnel
        requests_failed routes peers_alive findings bound uptime_ms is_leader);
    fields!(meshgate_proto::admin::Bound: gateway port address error protocol);
    trait_methods!(meshgate_proto::join::join_server::Join: join);
    fields!(meshgate_proto::join::JoinRequest: csr token instance);
    fields!(meshgate_proto::join::JoinResponse: node certificate mesh_id roots seeds);
    paths!(meshgate_proto::replication::sync_request::Message: Hello Ack Resend);
    methods!(meshgate_proto::replication::sync_request::Message: encoded_len);
    paths!(meshgate_proto::replication::sync_response::Message: Delta Start Chunk End Announce);
    methods!(meshgate_proto::replication::sync_response::Message: encoded_len);
    fields!(meshgate_proto::replication::issued::Account: namespace name der);
    trait_methods!(meshgate_proto::replication::mesh_server::Mesh: sync fetch_keys forward);
    fields!(meshgate_proto::replication::SyncRequest: message);
    fields!(meshgate_proto::replication::Hello: node instance held routes_root endpoints_root fence features want_full);
    fields!(meshgate_proto::replication::Ack: applied live apply_us held held_total bind_errors table_ok);
    fields!(meshgate_proto::replication::Held: key reason);
    fields!(meshgate_proto::replication::BindError: gateway listener address message);
    fields!(meshgate_proto::replication::SyncResponse: message);
    fields!(meshgate_proto::replication::Delta: head base leaves);
    fields!(meshgate_proto::replication::SnapshotStart: head leaves bytes);
    fields!(meshgate_proto::replication::SnapshotChunk: data);
    fields!(meshgate_proto::replication::Announce: head);
    fields!(meshgate_proto::replication::FetchKeysRequest: key_hashes);
    fields!(meshgate_proto::replication::FetchKeysResponse: keys);
    fields!(meshgate_proto::replication::PrivateKey: key_hash der);
    fields!(meshgate_proto::replication::Issued: accounts);
    fields!(meshgate_proto::replication::ForwardRequest: method body);
    fields!(meshgate_proto::replication::ForwardResponse: body);
    paths!(meshgate_proto::snapshot::gateway::Address: Loopback Fixed Node);
    methods!(meshgate_proto::snapshot::gateway::Address: encoded_len);
    paths!(meshgate_proto::snapshot::host_pattern::Pattern: Exact Wildcard WildcardOneLabel Any);
    methods!(meshgate_proto::snapshot::host_pattern::Pattern: encoded_len);
    paths!(meshgate_proto::snapshot::path_match::Path: Exact Prefix Regex RegexPrefix Rpc);
    methods!(meshgate_proto::snapshot::path_match::Path: encoded_len);
    paths!(meshgate_proto::snapshot::name_match::Name: Exact Regex);
    methods!(meshgate_proto::snapshot::name_match::Name: encoded_len);
    paths!(meshgate_proto::snapshot::value_match::Value: Exact Regex);
    methods!(meshgate_proto::snapshot::value_match::Value: encoded_len);
    paths!(meshgate_proto::snapshot::filter::Filter:
        RequestHeaders ResponseHeaders Redirect Rewrite Mirror Cors Clients BodySize BasicAuth Limits ExternalAuth);
    methods!(meshgate_proto::snapshot::filter::Filter: encoded_len);
    paths!(meshgate_proto::snapshot::auth_target::Target: Service Invalid);
    methods!(meshgate_proto::snapshot::auth_target::Target: encoded_len);
    paths!(meshgate_proto::snapshot::mirror::Target: Service Invalid);
    methods!(meshgate_proto::snapshot::mirror::Target: encoded_len);
    paths!(meshgate_proto::snapshot::path_rewrite::Rewrite: Full Prefix Template);
    methods!(meshgate_proto::snapshot::path_rewrite::Rewrite: encoded_len);
    paths!(meshgate_proto::snapshot::backend::Target: Service Invalid);
    methods!(meshgate_proto::snapshot::backend::Target: encoded_len);
    paths!(meshgate_proto::snapshot::subject_name::Name: Dns Uri);
    methods!(meshgate_proto::snapshot::subject_name::Name: encoded_len);
    paths!(meshgate_proto::snapshot::label_requirement::Operator: Unspecified In NotIn Exists DoesNotExist);
    methods!(meshgate_proto::snapshot::label_requirement::Operator: is_valid from_i32 as_str_name from_str_name);
    paths!(meshgate_proto::snapshot::network_peer::Peer: Pods Addresses);
    methods!(meshgate_proto::snapshot::network_peer::Peer: encoded_len);
    paths!(meshgate_proto::snapshot::network_port::Port: Numbers Name);
    methods!(meshgate_proto::snapshot::network_port::Port: encoded_len);
    paths!(meshgate_proto::snapshot::authorization_policy::Target: Pods Gateways);
    methods!(meshgate_proto::snapshot::authorization_policy::Target: encoded_len);
    paths!(meshgate_proto::snapshot::authorization_source::Source: ServiceAccount Gateway);
    methods!(meshgate_proto::snapshot::authorization_source::Source: encoded_len);
    paths!(meshgate_proto::snapshot::path_range::Range: Exact Prefix);
    methods!(meshgate_proto::snapshot::path_range::Range: encoded_len);
    fields!(meshgate_proto::snapshot::HeadId: epoch rev);
    fields!(meshgate_proto::snapshot::Head: mesh_id id routes_root endpoints_root needs);
    fields!(meshgate_proto::snapshot::SignedHead: head signature leader_certificate);
    fields!(meshgate_proto::snapshot::Key: kind namespace name);
    fields!(meshgate_proto::snapshot::Leaf: key value deleted);
    fields!(meshgate_proto::snapshot::Gateway:
        needs generation listeners client_certificate tls_hosts parameters address);
    fields!(meshgate_proto::snapshot::Parameters: trusted_proxies header_timeout_ns idle_timeout_ns access_log);
    methods!(meshgate_proto::snapshot::Parameters: header_timeout_ns idle_timeout_ns access_log);
    fields!(meshgate_proto::snapshot::Ranges: ranges);
    fields!(meshgate_proto::snapshot::FixedAddress: addresses);
    fields!(meshgate_proto::snapshot::NodeAddress: ports);
    fields!(meshgate_proto::snapshot::TargetPort: port target udp);
    fields!(meshgate_proto::snapshot::Listener: name port protocol hostname certificates min_tls max_tls clients);
    methods!(meshgate_proto::snapshot::Listener: protocol set_protocol min_tls set_min_tls max_tls set_max_tls);
    fields!(meshgate_proto::snapshot::ClientValidation: trust mode);
    methods!(meshgate_proto::snapshot::ClientValidation: mode set_mode);
    fields!(meshgate_proto::snapshot::TlsHost: needs certificates);
    fields!(meshgate_proto::snapshot::TrustBundle: needs certificates);
    fields!(meshgate_proto::snapshot::HostPattern: pattern);
    fields!(meshgate_proto::snapshot::Route: needs generation created attachments rules);
    methods!(meshgate_proto::snapshot::Route: created);
    fields!(meshgate_proto::snapshot::Attachment: gateway listener hosts);
    fields!(meshgate_proto::snapshot::RouteHost: served declared);
    fields!(meshgate_proto::snapshot::Rule:
        name matches host filters backends request_timeout_ns backend_request_timeout_ns broken idle_timeout_ns retry
        session);
    methods!(meshgate_proto::snapshot::Rule: name request_timeout_ns backend_request_timeout_ns idle_timeout_ns);
    fields!(meshgate_proto::snapshot::SessionPersistence: name cookie absolute_timeout_ns idle_timeout_ns);
    methods!(meshgate_proto::snapshot::SessionPersistence: absolute_timeout_ns idle_timeout_ns);
    fields!(meshgate_proto::snapshot::SessionCookie: path permanent same_site secure domain);
    methods!(meshgate_proto::snapshot::SessionCookie: same_site set_same_site secure domain);
    fields!(meshgate_proto::snapshot::Retry: codes attempts backoff_ns);
    methods!(meshgate_proto::snapshot::Retry: backoff_ns);
    fields!(meshgate_proto::snapshot::HttpMatch: path method headers query);
    methods!(meshgate_proto::snapshot::HttpMatch: method);
    fields!(meshgate_proto::snapshot::PathMatch: within_segment path);
    fields!(meshgate_proto::snapshot::RpcMatch: service method);
    fields!(meshgate_proto::snapshot::NameMatch: name);
    fields!(meshgate_proto::snapshot::ValueMatch: name value);
    fields!(meshgate_proto::snapshot::Filter: filter);
    fields!(meshgate_proto::snapshot::ExternalAuth: target host path method headers sign_in);
    methods!(meshgate_proto::snapshot::ExternalAuth: method sign_in);
    fields!(meshgate_proto::snapshot::AuthTarget: target);
    fields!(meshgate_proto::snapshot::ClientLimits: per_second per_minute burst concurrent exempt);
    fields!(meshgate_proto::snapshot::BasicAuth: realm users);
    fields!(meshgate_proto::snapshot::ClientRanges: allow deny);
    fields!(meshgate_proto::snapshot::Mirror: denominator numerator target);
    fields!(meshgate_proto::snapshot::Cors:
        allow_origins allow_credentials allow_methods allow_headers expose_headers max_age);
    fields!(meshgate_proto::snapshot::Header: name value);
    fields!(meshgate_proto::snapshot::HeaderModifier: set add remove);
    fields!(meshgate_proto::snapshot::Redirect: scheme hostname path port status location unless_tls);
    methods!(meshgate_proto::snapshot::Redirect: scheme hostname port location);
    fields!(meshgate_proto::snapshot::Rewrite: hostname path);
    methods!(meshgate_proto::snapshot::Rewrite: hostname);
    fields!(meshgate_proto::snapshot::PathRewrite: rewrite);
    fields!(meshgate_proto::snapshot::Backend: weight filters target);
    fields!(meshgate_proto::snapshot::ServiceRef: service port);
    fields!(meshgate_proto::snapshot::Service:
        needs ports affinity affinity_seconds distribution internal_local udp_ports cluster_ips);
    methods!(meshgate_proto::snapshot::Service: affinity set_affinity distribution set_distribution);
    fields!(meshgate_proto::snapshot::ServicePort: name port app tls proxy_protocol);
    methods!(meshgate_proto::snapshot::ServicePort: app set_app);
    fields!(meshgate_proto::snapshot::BackendTls: hostname names system bundles anybody);
    fields!(meshgate_proto::snapshot::SubjectName: name);
    fields!(meshgate_proto::snapshot::Certificate: needs chain key_hash dns_names not_after);
    fields!(meshgate_proto::snapshot::Workload: needs addresses node service_account created labels ports);
    methods!(meshgate_proto::snapshot::Workload: created);
    fields!(meshgate_proto::snapshot::NamedPort: name port udp);
    fields!(meshgate_proto::snapshot::Namespace: needs labels);
    fields!(meshgate_proto::snapshot::NetworkPolicy: needs pods ingress egress);
    fields!(meshgate_proto::snapshot::LabelSelector: requirements);
    fields!(meshgate_proto::snapshot::LabelRequirement: name operator values);
    methods!(meshgate_proto::snapshot::LabelRequirement: operator set_operator);
    fields!(meshgate_proto::snapshot::NetworkRules: rules);
    fields!(meshgate_proto::snapshot::NetworkRule: peers ports);
    fields!(meshgate_proto::snapshot::NetworkPeer: peer);
    fields!(meshgate_proto::snapshot::PodPeer: namespaces pods);
    fields!(meshgate_proto::snapshot::AddressPeer: range except);
    fields!(meshgate_proto::snapshot::NetworkPort: udp port);
    fields!(meshgate_proto::snapshot::PortRange: first last);
    fields!(meshgate_proto::snapshot::AuthorizationPolicy: needs rules target);
    fields!(meshgate_proto::snapshot::Names: names);
    fields!(meshgate_proto::snapshot::AuthorizationRule: sources ports http);
    fields!(meshgate_proto::snapshot::AuthorizationSources: sources);
    fields!(meshgate_proto::snapshot::AuthorizationSource: source);
    fields!(meshgate_proto::snapshot::NameInNamespace: namespace name);
    methods!(meshgate_proto::snapshot::NameInNamespace: name);
    fields!(meshgate_proto::snapshot::HttpAttributes: methods paths);
    fields!(meshgate_proto::snapshot::PathRange: range);
    fields!(meshgate_proto::snapshot::EndpointSlice: needs service ports endpoints udp_ports);
    fields!(meshgate_proto::snapshot::EndpointPort: name port);
    fields!(meshgate_proto::snapshot::Endpoint: address node zone pod ready serving terminating for_zones for_nodes);
    methods!(meshgate_proto::snapshot::Endpoint: node zone pod);
    paths!(meshgate_proto::snapshot::TlsVersion: Unspecified TlsVersion12 TlsVersion13);
    methods!(meshgate_proto::snapshot::TlsVersion: is_valid from_i32 as_str_name from_str_name);
    paths!(meshgate_proto::snapshot::ClientValidationMode: AllowValidOnly AllowInsecureFallback);
    methods!(meshgate_proto::snapshot::ClientValidationMode: is_valid from_i32 as_str_name from_str_name);
    paths!(meshgate_proto::snapshot::Protocol: Unspecified Http Https Tls TlsPassthrough Tcp Udp);
    methods!(meshgate_proto::snapshot::Protocol: is_valid from_i32 as_str_name from_str_name);
    paths!(meshgate_proto::snapshot::SameSite: Lax Strict None);
    methods!(meshgate_proto::snapshot::SameSite: is_valid from_i32 as_str_name from_str_name);
    paths!(meshgate_proto::snapshot::TrafficDistribution: Any PreferSameZone PreferSameNode);
    methods!(meshgate_proto::snapshot::TrafficDistribution: is_valid from_i32 as_str_name from_str_name);
    paths!(meshgate_proto::snapshot::AppProtocol: Http1 H2c);
    methods!(meshgate_proto::snapshot::AppProtocol: is_valid from_i32 as_str_name from_str_name);
    paths!(meshgate_proto::snapshot::SessionAffinity: None ClientIp);
    methods!(meshgate_proto::snapshot::SessionAffinity: is_valid from_i32 as_str_name from_str_name);
    paths!(meshgate_proto::tunnel::stream_header::App: Unsaid Http1 H2c);
    methods!(meshgate_proto::tunnel::stream_header::App: is_valid from_i32 as_str_name from_str_name);
    paths!(meshgate_proto::tunnel::refused::Reason: Unspecified NotHere Terminating Denied Overloaded Draining);
    methods!(meshgate_proto::tunnel::refused::Reason: is_valid from_i32 as_str_name from_str_name);
    fields!(meshgate_proto::tunnel::StreamHeader:
        endpoint_ip endpoint_port client_ip client_port epoch rev app secure speaker);
    methods!(meshgate_proto::tunnel::StreamHeader: app set_app);
    fields!(meshgate_proto::tunnel::Proof: number chain signature);
    fields!(meshgate_proto::tunnel::Proxied: dialled_ip dialled_port);
    fields!(meshgate_proto::tunnel::Secure: namespace service port gateway_namespace gateway);
    fields!(meshgate_proto::tunnel::Field: name value);
    fields!(meshgate_proto::tunnel::RequestHead: method path authority scheme headers end interim);
    fields!(meshgate_proto::tunnel::ResponseHead: status headers end);
    fields!(meshgate_proto::tunnel::Trailers: fields);
    fields!(meshgate_proto::tunnel::Refused: reason);
    methods!(meshgate_proto::tunnel::Refused: reason set_reason);
}

#[rustfmt::skip]
fn generic_methods() {
    let _ = meshgate_proto::replication::sync_request::Message::encode(any(), any::<&mut Vec<u8>>());
    let _ = meshgate_proto::replication::sync_request::Message::merge(any(), 0, any(), any::<&mut &[u8]>(), any());
    let _ = meshgate_proto::replication::sync_response::Message::encode(any(), any::<&mut Vec<u8>>());
    let _ = meshgate_proto::replication::sync_response::Message::merge(any(), 0, any(), any::<&mut &[u8]>(), any());
    let _ = meshgate_proto::snapshot::gateway::Address::encode(any(), any::<&mut Vec<u8>>());
    let _ = meshgate_proto::snapshot::gateway::Address::merge(any(), 0, any(), any::<&mut &[u8]>(), any());
    let _ = meshgate_proto::snapshot::host_pattern::Pattern::encode(any(), any::<&mut Vec<u8>>());
    let _ = meshgate_proto::snapshot::host_pattern::Pattern::merge(any(), 0, any(), any::<&mut &[u8]>(), any());
    let _ = meshgate_proto::snapshot::path_match::Path::encode(any(), any::<&mut Vec<u8>>());
    let _ = meshgate_proto::snapshot::path_match::Path::merge(any(), 0, any(), any::<&mut &[u8]>(), any());
    let _ = meshgate_proto::snapshot::name_match::Name::encode(any(), any::<&mut Vec<u8>>());
    let _ = meshgate_proto::snapshot::name_match::Name::merge(any(), 0, any(), any::<&mut &[u8]>(), any());
    let _ = meshgate_proto::snapshot::value_match::Value::encode(any(), any::<&mut Vec<u8>>());
    let _ = meshgate_proto::snapshot::value_match::Value::merge(any(), 0, any(), any::<&mut &[u8]>(), any());
    let _ = meshgate_proto::snapshot::filter::Filter::encode(any(), any::<&mut Vec<u8>>());
    let _ = meshgate_proto::snapshot::filter::Filter::merge(any(), 0, any(), any::<&mut &[u8]>(), any());
    let _ = meshgate_proto::snapshot::auth_target::Target::encode(any(), any::<&mut Vec<u8>>());
    let _ = meshgate_proto::snapshot::auth_target::Target::merge(any(), 0, any(), any::<&mut &[u8]>(), any());
    let _ = meshgate_proto::snapshot::mirror::Target::encode(any(), any::<&mut Vec<u8>>());
    let _ = meshgate_proto::snapshot::mirror::Target::merge(any(), 0, any(), any::<&mut &[u8]>(), any());
    let _ = meshgate_proto::snapshot::path_rewrite::Rewrite::encode(any(), any::<&mut Vec<u8>>());
    let _ = meshgate_proto::snapshot::path_rewrite::Rewrite::merge(any(), 0, any(), any::<&mut &[u8]>(), any());
    let _ = meshgate_proto::snapshot::backend::Target::encode(any(), any::<&mut Vec<u8>>());
    let _ = meshgate_proto::snapshot::backend::Target::merge(any(), 0, any(), any::<&mut &[u8]>(), any());
    let _ = meshgate_proto::snapshot::subject_name::Name::encode(any(), any::<&mut Vec<u8>>());
    let _ = meshgate_proto::snapshot::subject_name::Name::merge(any(), 0, any(), any::<&mut &[u8]>(), any());
    let _ = meshgate_proto::snapshot::network_peer::Peer::encode(any(), any::<&mut Vec<u8>>());
    let _ = meshgate_proto::snapshot::network_peer::Peer::merge(any(), 0, any(), any::<&mut &[u8]>(), any());
    let _ = meshgate_proto::snapshot::network_port::Port::encode(any(), any::<&mut Vec<u8>>());
    let _ = meshgate_proto::snapshot::network_port::Port::merge(any(), 0, any(), any::<&mut &[u8]>(), any());
    let _ = meshgate_proto::snapshot::authorization_policy::Target::encode(any(), any::<&mut Vec<u8>>());
    let _ = meshgate_proto::snapshot::authorization_policy::Target::merge(any(), 0, any(), any::<&mut &[u8]>(), any());
    let _ = meshgate_proto::snapshot::authorization_source::Source::encode(any(), any::<&mut Vec<u8>>());
    let _ = meshgate_proto::snapshot::authorization_source::Source::merge(any(), 0, any(), any::<&mut &[u8]>(), any());
    let _ = meshgate_proto::snapshot::path_range::Range::encode(any(), any::<&mut Vec<u8>>());
    let _ = meshgate_proto::snapshot::path_range::Range::merge(any(), 0, any(), any::<&mut &[u8]>(), any());
}
