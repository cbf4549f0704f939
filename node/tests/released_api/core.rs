//! The released API of `meshgate_core`.

use super::any;

#[rustfmt::skip]
fn items() {
    paths!(meshgate_core:
        balance client_hello collections compile expression filter htpasswd intent limit prefetch replica sanitize
        session snapshot table);
    paths!(meshgate_core::balance:
        RetryBudget Asked Picked failed pick EJECTION EJECTION_MAX EndpointState FAILURES TAU choose_backend);
    paths!(meshgate_core::client_hello: MAX_HELLO Hello read);
    paths!(meshgate_core::collections: HashMap HashSet Counts);
    paths!(meshgate_core::compile:
        codes features precedence Compiler recall served_name is_for_older_peers Condition ListenerStatus ObjectStatus
        ParentStatus Settings GATEWAY_CONTROLLER MESH_CONTROLLER INGRESS_CONTROLLER AddressMode TARGET_PORTS Allocations
        Change Refused Compiled Asks Reach);
    paths!(meshgate_core::compile::codes:
        Code PARENT_NOT_FOUND CLASS_NOT_FOUND CERTIFICATE_NOT_FOUND CERTIFICATE_KIND CERTIFICATE_NOT_PERMITTED
        BACKEND_NOT_FOUND BACKEND_PORT BACKEND_NOT_PERMITTED BACKEND_KIND BACKEND_EXTERNAL_NAME BACKEND_APP_PROTOCOL
        PROTOCOL_UNSUPPORTED LISTENER_NAME_DUPLICATE LISTENER_CONFLICT PROTOCOL_CONFLICT CERTIFICATE_MISSING
        ROUTE_KIND_UNSUPPORTED ADDRESSES_EXHAUSTED AUTHORITY_NOT_FOUND AUTHORITY_KIND AUTHORITY_NOT_PERMITTED
        PARAMETERS_UNKNOWN LISTENER_UNSUPPORTED ADDRESS_UNSUPPORTED ADDRESS_NOT_USABLE PORT_UNAVAILABLE
        ADDRESS_NOT_ANNOUNCED ADDRESSES_IGNORED ADDRESS_ROUTABILITY LISTENER_SET_NOT_ALLOWED
        LISTENER_SET_WITHOUT_GATEWAY NO_MATCHING_LISTENER NOT_ALLOWED_BY_LISTENERS NO_MATCHING_HOSTNAME REGEX_INVALID
        RULE_UNSUPPORTED MATCH_SHADOWED NO_PARENT RULE_WITHOUT_BACKEND ROUTE_KIND_CONFLICT SERVICE_PARENT
        POLICY_CONFLICT POLICY_TARGET POLICY_AUTHORITIES POLICY_UNSEEN POLICY_TARGET_NOT_FOUND NO_INGRESS_CLASS
        PATH_SHADOWED TLS_HOST_TAKEN TLS_WITHOUT_SECRET BACKEND_PROTOCOL REGEX_DIFFERS TLS_HOST_UNDER_WILDCARD
        CANARY_UNUSED PASSWORDS_NOT_FOUND PASSWORD_UNKNOWN ALIAS_TAKEN BACKEND_TLS_DIFFERS HOST_CLOSED TOO_MANY_ALIASES
        ALL);
    paths!(meshgate_core::compile::features: SUPPORTED MESH);
    paths!(meshgate_core::compile::precedence: Precedence precedence);
    paths!(meshgate_core::expression: Place Expression Expressions Groups);
    paths!(meshgate_core::filter:
        allow_origin cors preflight VARIABLES sign_in MatchedPath RedirectContext mirrors body_size redirect
        redirect_location modify_headers modifiable apply_request apply_response);
    paths!(meshgate_core::htpasswd: Scheme users);
    paths!(meshgate_core::intent:
        Finding Refusal Severity ClientValidation Frontend Infrastructure ListenerSet RequestedAddress GrantFrom GrantTo
        ReferenceGrant AuthFrom Canary HttpsRedirect Ingress IngressOptions IngressPath IngressPathType IngressTls
        PasswordsFrom PodTls Recalled ObjectKind Pod GatewayParameters ServiceParameters ServiceType AuthorizationPolicy
        BackendTlsPolicy PolicyTarget Certificate TrustBundle LabelRequirement LabelSelector Passwords ObjectRef Meta
        Object Spec GatewayClass IngressClass Gateway Listener AllowedNamespaces ObjectReference HttpRoute
        DEFAULT_GATEWAYS ParentRef HttpRule Filter BackendRef PortRef Service ServicePort EndpointSlice);
    paths!(meshgate_core::limit: spend);
    paths!(meshgate_core::prefetch: counts whole);
    paths!(meshgate_core::replica:
        Attempt DIRECTORY_TIMES Election KUBERNETES_TIMES LeaseTimes Record first_rev next_epoch After End Follow
        PATIENCE SILENCE Sources Stay Event Next Offered Outcome Refusal Replica Roots Death Pair Suspects MAX_SNAPSHOTS
        MAX_WAITING Serve Serving Turn Turns Source Troubles choose_source Held Verdict judge);
    paths!(meshgate_core::sanitize:
        path Cidr client_address interim response trailers HEADER_COUNT HEADER_BYTES Connection Canonical Refused
        request);
    paths!(meshgate_core::sanitize::path: normalise decoded pattern rewritten assembled);
    paths!(meshgate_core::session: sealing_key Session endpoint_id);
    paths!(meshgate_core::snapshot:
        feature BasicAuth ClientLimits ClientRanges ExternalAuth Passwords HostPattern Specificity Key Kind Root
        LabelRequirement LabelSelector Labels Frontend NamedPort Workload AuthorizationPolicy AuthorizationRule
        AuthorizationSource AuthorizationTarget HttpAttributes NetworkPeer NetworkPolicy NetworkPort NetworkRule
        PathRange Attachment Backend BackendTarget Cors Filter HeaderModifier HttpMatch Mirror PathMatch PathRewrite
        Redirect Retry Rewrite Route RouteHost RpcMatch Rule SameSite SessionCookie SessionPersistence StringMatch
        Timeouts ValueMatch Authorities BackendTls ClientValidation ClientValidationMode SubjectName TlsVersion
        TlsVersions TrustBundle TlsHost Digest HeadId Head Resource Gateway Parameters GatewayAddress TargetPort
        Transport Listener Protocol Service TrafficDistribution ServicePort AppProtocol SessionAffinity Certificate
        EndpointSlice Endpoint);
    paths!(meshgate_core::snapshot::feature: BACKEND_TLS SESSION_PERSISTENCE PROXY_PROTOCOL);
    paths!(meshgate_core::table:
        Explained Lack Tried Met Listening Action Beside Matched OwnedMatch Captured Population Flow Origin Place Denial
        Verdict covers_name server_name FEATURES Change Table Held Bind RequestHead Decision ServicePort Endpoint Hosted
        RouteLine);
}

#[rustfmt::skip]
fn members() {
    methods!(meshgate_core::balance::RetryBudget: withdraw);
    fields!(meshgate_core::balance::Asked: now entropy exclude wanted client limit may_try);
    paths!(meshgate_core::balance::Picked: Endpoint Full Nothing);
    fields!(meshgate_core::balance::EndpointState: in_flight ewma updated);
    methods!(meshgate_core::balance::EndpointState: observe latency begins ends succeeded is_ejected);
    paths!(meshgate_core::client_hello::Hello: Name More Not);
    methods!(meshgate_core::collections::Counts<u8>: has iter);
    fields!(meshgate_core::compile::codes::Code: id severity summary);
    methods!(meshgate_core::compile::Compiler:
        new serve_older_peers apply apply_all effort resources allocations into_objects);
    fields!(meshgate_core::compile::Condition: scope kind status reason message);
    fields!(meshgate_core::compile::ListenerStatus: name port kinds attached);
    fields!(meshgate_core::compile::ObjectStatus:
        object generation key gateway asks conditions listeners attached_sets parents features);
    fields!(meshgate_core::compile::ParentStatus: scope reference);
    fields!(meshgate_core::compile::Settings: controller_name ingress_controller addresses sealing_key mesh http3);
    paths!(meshgate_core::compile::AddressMode: Loopback Service Pool Host);
    variant_fields!(meshgate_core::compile::AddressMode, Service: ports);
    variant_fields!(meshgate_core::compile::AddressMode, Pool: ranges announced);
    fields!(meshgate_core::compile::Compiled: resources findings statuses);
    fields!(meshgate_core::compile::Asks: infrastructure service addresses reach unsettled);
    paths!(meshgate_core::compile::Reach: Default Cluster Both);
    paths!(meshgate_core::expression::Place: Path PathPrefix Value);
    methods!(meshgate_core::expression::Expression: is_match groups);
    methods!(meshgate_core::expression::Expressions: compile);
    methods!(meshgate_core::expression::Groups: get);
    paths!(meshgate_core::filter::MatchedPath: Exact Prefix Regex);
    fields!(meshgate_core::filter::RedirectContext: scheme host listener_port path query matched);
    paths!(meshgate_core::htpasswd::Scheme: Bcrypt Apr1 Sha1);
    methods!(meshgate_core::htpasswd::Scheme: of);
    fields!(meshgate_core::intent::Finding: code severity object field message origin);
    fields!(meshgate_core::intent::Refusal: generation message draft);
    paths!(meshgate_core::intent::Severity: Warning Error);
    fields!(meshgate_core::intent::ClientValidation: field refs mode);
    fields!(meshgate_core::intent::Frontend: default ports);
    methods!(meshgate_core::intent::Frontend: of);
    fields!(meshgate_core::intent::Infrastructure: labels annotations);
    fields!(meshgate_core::intent::ListenerSet: parent listeners);
    fields!(meshgate_core::intent::RequestedAddress: kind value routability);
    fields!(meshgate_core::intent::GrantFrom: group kind namespace);
    fields!(meshgate_core::intent::GrantTo: group kind name);
    fields!(meshgate_core::intent::ReferenceGrant: from to);
    methods!(meshgate_core::intent::ReferenceGrant: allows);
    fields!(meshgate_core::intent::AuthFrom: service filter);
    fields!(meshgate_core::intent::Canary: header cookie weight total);
    paths!(meshgate_core::intent::HttpsRedirect: WithTls Always Never);
    fields!(meshgate_core::intent::Ingress: class default_backend paths tls options);
    fields!(meshgate_core::intent::IngressOptions:
        https regex filters passwords auth cors app_root app pods www session timeouts broken closes_hosts aliases
        canary recalled);
    fields!(meshgate_core::intent::IngressPath: field host alias path path_type backend);
    methods!(meshgate_core::intent::IngressPath: MAX_ALIASED is_same);
    paths!(meshgate_core::intent::IngressPathType: Exact Prefix ImplementationSpecific);
    fields!(meshgate_core::intent::IngressTls: hosts aliases secret);
    fields!(meshgate_core::intent::PasswordsFrom: secret realm);
    fields!(meshgate_core::intent::PodTls: name authorities);
    fields!(meshgate_core::intent::Recalled: closed);
    paths!(meshgate_core::intent::ObjectKind:
        GatewayClass Gateway HttpRoute GrpcRoute BackendTlsPolicy ListenerSet TlsRoute TcpRoute UdpRoute ReferenceGrant
        IngressClass Ingress Service EndpointSlice Secret ConfigMap Namespace GatewayParameters Pod Mesh NetworkPolicy
        AuthorizationPolicy);
    methods!(meshgate_core::intent::ObjectKind: name group);
    fields!(meshgate_core::intent::Pod: addresses node service_account host_network ended ports);
    fields!(meshgate_core::intent::GatewayParameters: service parameters);
    methods!(meshgate_core::intent::GatewayParameters: over);
    fields!(meshgate_core::intent::ServiceParameters: service_type load_balancer_class any_node);
    paths!(meshgate_core::intent::ServiceType: LoadBalancer ClusterIP);
    fields!(meshgate_core::intent::AuthorizationPolicy: policy broken);
    fields!(meshgate_core::intent::BackendTlsPolicy: targets authorities well_known hostname names);
    fields!(meshgate_core::intent::PolicyTarget: group kind name section);
    fields!(meshgate_core::intent::Certificate: chain key_hash dns_names not_after authorities);
    fields!(meshgate_core::intent::TrustBundle: certificates);
    paths!(meshgate_core::intent::LabelRequirement: In NotIn Exists DoesNotExist);
    fields!(meshgate_core::intent::LabelSelector: requirements);
    methods!(meshgate_core::intent::LabelSelector: selects);
    paths!(meshgate_core::intent::Passwords: Plain Sealed);
    fields!(meshgate_core::intent::ObjectRef: kind namespace name);
    methods!(meshgate_core::intent::ObjectRef: new);
    fields!(meshgate_core::intent::Meta: object generation created labels);
    fields!(meshgate_core::intent::Object: meta spec);
    methods!(meshgate_core::intent::Object: is_for_mesh concerns_pods refers_to);
    paths!(meshgate_core::intent::Spec:
        GatewayClass Gateway HttpRoute GrpcRoute BackendTlsPolicy ListenerSet TlsRoute TcpRoute UdpRoute ReferenceGrant
        IngressClass Ingress Service EndpointSlice Certificate TrustBundle Passwords Namespace GatewayParameters Pod
        Mesh NetworkPolicy AuthorizationPolicy);
    fields!(meshgate_core::intent::GatewayClass: controller_name parameters);
    fields!(meshgate_core::intent::IngressClass: controller is_default also parameters);
    fields!(meshgate_core::intent::Gateway:
        class listeners frontend allowed_listeners client_certificate parameters is_default addresses infrastructure);
    fields!(meshgate_core::intent::Listener:
        name port protocol hostname tls_terminate certificates versions clients allowed_namespaces allowed_kinds
        unsupported);
    paths!(meshgate_core::intent::AllowedNamespaces: Same All None Selector);
    fields!(meshgate_core::intent::ObjectReference: group kind namespace name);
    fields!(meshgate_core::intent::HttpRoute: parents hostnames rules);
    fields!(meshgate_core::intent::ParentRef: group kind namespace name section_name port);
    methods!(meshgate_core::intent::ParentRef: is_service);
    fields!(meshgate_core::intent::HttpRule: name matches filters backends timeouts retry session unsupported);
    paths!(meshgate_core::intent::Filter: Plain Mirror);
    variant_fields!(meshgate_core::intent::Filter, Mirror: index backend denominator numerator);
    fields!(meshgate_core::intent::BackendRef: group kind namespace name port weight filters);
    paths!(meshgate_core::intent::PortRef: Number Name);
    fields!(meshgate_core::intent::Service:
        ports external_name affinity distribution internal_local cluster_ips headless proxy_protocol);
    fields!(meshgate_core::intent::ServicePort: name port protocol app_protocol);
    fields!(meshgate_core::intent::EndpointSlice: service ports endpoints);
    paths!(meshgate_core::replica::Attempt: Leave Renew Take);
    methods!(meshgate_core::replica::Election: new decide written opened term deadline is_late is_silent release);
    fields!(meshgate_core::replica::LeaseTimes: lease renew_deadline retry);
    fields!(meshgate_core::replica::Record: node instance renewals transitions);
    paths!(meshgate_core::replica::After: Go AskFull Leave);
    paths!(meshgate_core::replica::End: Switched Useless Broken False);
    variant_fields!(meshgate_core::replica::End, False: ask_full);
    methods!(meshgate_core::replica::Follow<u8>:
        pick next_retry want_full begin opened reconsider transfer part judging unjudged judged ended);
    fields!(meshgate_core::replica::Sources<'_, u8>: leader peers);
    paths!(meshgate_core::replica::Stay: Until Leave);
    paths!(meshgate_core::replica::Event: Offered Verified Resolved Fenced Marked Applied Kept);
    variant_fields!(meshgate_core::replica::Event, Resolved: roots fits);
    paths!(meshgate_core::replica::Next: Verify Resolve Fence Mark Apply Keep Done);
    fields!(meshgate_core::replica::Offered: own_mesh id roots base);
    paths!(meshgate_core::replica::Outcome: Applied Same NeedFull Refused);
    paths!(meshgate_core::replica::Refusal: Mesh Signature Stale Fenced Conflict Digest Limit Panic);
    methods!(meshgate_core::replica::Replica: start held next);
    paths!(meshgate_core::replica::Death: Suspect Quarantine);
    fields!(meshgate_core::replica::Suspects: deaths pairs);
    methods!(meshgate_core::replica::Suspects: mark died);
    paths!(meshgate_core::replica::Serve: Nothing Delta Full);
    methods!(meshgate_core::replica::Serving: new next sent has resend);
    paths!(meshgate_core::replica::Turn: Now Wait Elsewhere);
    methods!(meshgate_core::replica::Turns<u8>: ask leave sending);
    fields!(meshgate_core::replica::Source<'_, u8>: node announced failed);
    methods!(meshgate_core::replica::Troubles<u8>: unreachable useless avoid works next_retry avoided);
    fields!(meshgate_core::replica::Held: id roots fence);
    paths!(meshgate_core::replica::Verdict: Apply FetchFull Same Stale Conflict);
    methods!(meshgate_core::sanitize::Cidr: contains is_ipv4 hosts host);
    fields!(meshgate_core::sanitize::Connection: tls trusted underscores);
    methods!(meshgate_core::sanitize::Connection: new address);
    fields!(meshgate_core::sanitize::Canonical: host port path query upgrade waits);
    fields!(meshgate_core::sanitize::Refused: status reason close);
    fields!(meshgate_core::session::Session: endpoint);
    methods!(meshgate_core::session::Session: at to_bytes from_bytes backend);
    fields!(meshgate_core::snapshot::BasicAuth: realm users);
    fields!(meshgate_core::snapshot::ClientLimits: per_second per_minute burst concurrent exempt);
    fields!(meshgate_core::snapshot::ClientRanges: allow deny);
    methods!(meshgate_core::snapshot::ClientRanges: admits);
    fields!(meshgate_core::snapshot::ExternalAuth: target host path method headers sign_in);
    paths!(meshgate_core::snapshot::HostPattern: Exact Wildcard WildcardOneLabel Any);
    methods!(meshgate_core::snapshot::HostPattern: of_gateway of_ingress covers specificity);
    fields!(meshgate_core::snapshot::Key: kind namespace name);
    methods!(meshgate_core::snapshot::Key: new);
    paths!(meshgate_core::snapshot::Kind:
        Gateway HttpRoute Ingress Service Certificate Endpoints TrustBundle TlsHost GrpcRoute TlsRoute TcpRoute UdpRoute
        Frontend Namespace NetworkPolicy AuthorizationPolicy Workload Other);
    methods!(meshgate_core::snapshot::Kind: code from_code is_layer4 root name);
    paths!(meshgate_core::snapshot::Root: Routes Endpoints);
    methods!(meshgate_core::snapshot::Labels: get iter);
    fields!(meshgate_core::snapshot::Frontend: namespace service routes);
    methods!(meshgate_core::snapshot::Frontend: of all key clients);
    fields!(meshgate_core::snapshot::NamedPort: name port transport);
    fields!(meshgate_core::snapshot::Workload: addresses node service_account created labels ports);
    fields!(meshgate_core::snapshot::AuthorizationPolicy: target rules);
    fields!(meshgate_core::snapshot::AuthorizationRule: sources ports http);
    paths!(meshgate_core::snapshot::AuthorizationSource: ServiceAccount Gateway Unknown);
    paths!(meshgate_core::snapshot::AuthorizationTarget: Pods Gateways);
    fields!(meshgate_core::snapshot::HttpAttributes: methods paths);
    methods!(meshgate_core::snapshot::HttpAttributes: hold_for);
    paths!(meshgate_core::snapshot::NetworkPeer: Pods Addresses Unknown);
    variant_fields!(meshgate_core::snapshot::NetworkPeer, Pods: namespaces pods);
    variant_fields!(meshgate_core::snapshot::NetworkPeer, Addresses: range except);
    fields!(meshgate_core::snapshot::NetworkPolicy: pods ingress egress);
    paths!(meshgate_core::snapshot::NetworkPort: Numbers Named Unknown);
    fields!(meshgate_core::snapshot::NetworkRule: peers ports);
    paths!(meshgate_core::snapshot::PathRange: Exact Prefix Unknown);
    fields!(meshgate_core::snapshot::Attachment: gateway listener hosts);
    fields!(meshgate_core::snapshot::Backend: target weight filters);
    paths!(meshgate_core::snapshot::BackendTarget: Service Invalid);
    variant_fields!(meshgate_core::snapshot::BackendTarget, Service: service port);
    variant_fields!(meshgate_core::snapshot::BackendTarget, Invalid: reason);
    fields!(meshgate_core::snapshot::Cors:
        allow_origins allow_credentials allow_methods allow_headers expose_headers max_age);
    paths!(meshgate_core::snapshot::Filter:
        RequestHeaders ResponseHeaders Redirect Rewrite Mirror Cors Clients Limits BasicAuth ExternalAuth BodySize);
    methods!(meshgate_core::snapshot::Filter: is_guard);
    fields!(meshgate_core::snapshot::HeaderModifier: set add remove);
    fields!(meshgate_core::snapshot::HttpMatch: path method headers query);
    fields!(meshgate_core::snapshot::Mirror: target denominator numerator);
    paths!(meshgate_core::snapshot::PathMatch: Exact Prefix Regex RegexPrefix TextPrefix Rpc);
    paths!(meshgate_core::snapshot::PathRewrite: Full Prefix Template);
    fields!(meshgate_core::snapshot::Redirect: scheme hostname path port status location unless_tls);
    fields!(meshgate_core::snapshot::Retry: codes attempts backoff);
    fields!(meshgate_core::snapshot::Rewrite: hostname path);
    fields!(meshgate_core::snapshot::Route: generation created attachments rules needs);
    fields!(meshgate_core::snapshot::RouteHost: served declared);
    methods!(meshgate_core::snapshot::RouteHost: named);
    fields!(meshgate_core::snapshot::RpcMatch: service method);
    fields!(meshgate_core::snapshot::Rule: name matches host filters backends timeouts retry session broken);
    paths!(meshgate_core::snapshot::SameSite: Lax Strict None);
    fields!(meshgate_core::snapshot::SessionCookie: path permanent same_site secure domain);
    fields!(meshgate_core::snapshot::SessionPersistence: name cookie absolute_timeout idle_timeout);
    methods!(meshgate_core::snapshot::SessionPersistence: tokens holds renewal tell);
    paths!(meshgate_core::snapshot::StringMatch: Exact Regex);
    fields!(meshgate_core::snapshot::Timeouts: request backend_request idle);
    fields!(meshgate_core::snapshot::ValueMatch: name value);
    paths!(meshgate_core::snapshot::Authorities: System Bundles Anybody);
    fields!(meshgate_core::snapshot::BackendTls: hostname names authorities);
    fields!(meshgate_core::snapshot::ClientValidation: trust mode);
    paths!(meshgate_core::snapshot::ClientValidationMode: AllowValidOnly AllowInsecureFallback);
    paths!(meshgate_core::snapshot::SubjectName: Dns Uri);
    paths!(meshgate_core::snapshot::TlsVersion: V12 V13);
    fields!(meshgate_core::snapshot::TlsVersions: min max);
    fields!(meshgate_core::snapshot::TrustBundle: certificates);
    fields!(meshgate_core::snapshot::TlsHost: certificates);
    methods!(meshgate_core::snapshot::TlsHost: LISTENER listener key place);
    fields!(meshgate_core::snapshot::Digest: 0);
    fields!(meshgate_core::snapshot::HeadId: epoch rev);
    fields!(meshgate_core::snapshot::Head: mesh_id id routes_root endpoints_root);
    paths!(meshgate_core::snapshot::Resource:
        Gateway Route Service Certificate Endpoints TrustBundle TlsHost Workload Namespace NetworkPolicy
        AuthorizationPolicy Unknown);
    fields!(meshgate_core::snapshot::Gateway: generation address listeners tls_hosts client_certificate parameters);
    methods!(meshgate_core::snapshot::Gateway: references);
    fields!(meshgate_core::snapshot::Parameters: trusted_proxies header_timeout idle_timeout access_log);
    paths!(meshgate_core::snapshot::GatewayAddress: Loopback Fixed Node Captured);
    methods!(meshgate_core::snapshot::GatewayAddress: target);
    fields!(meshgate_core::snapshot::TargetPort: port transport target);
    paths!(meshgate_core::snapshot::Transport: Tcp Udp);
    fields!(meshgate_core::snapshot::Listener: name port protocol hostname certificates versions clients);
    methods!(meshgate_core::snapshot::Listener: references);
    paths!(meshgate_core::snapshot::Protocol: Http Https Tls TlsPassthrough Tcp Udp);
    methods!(meshgate_core::snapshot::Protocol: transport is_tls ends_tls shares_port name);
    fields!(meshgate_core::snapshot::Service: ports udp affinity distribution internal_local cluster_ips);
    paths!(meshgate_core::snapshot::TrafficDistribution: Any PreferSameZone PreferSameNode);
    fields!(meshgate_core::snapshot::ServicePort: name port app tls proxy_protocol);
    paths!(meshgate_core::snapshot::AppProtocol: Http1 H2c);
    paths!(meshgate_core::snapshot::SessionAffinity: None ClientIp);
    variant_fields!(meshgate_core::snapshot::SessionAffinity, ClientIp: timeout);
    fields!(meshgate_core::snapshot::Certificate: chain key_hash dns_names not_after);
    fields!(meshgate_core::snapshot::EndpointSlice: service ports udp endpoints);
    fields!(meshgate_core::snapshot::Endpoint: address node zone pod ready serving terminating for_zones for_nodes);
    fields!(meshgate_core::table::Explained: gateway port rejected tried endpoints);
    paths!(meshgate_core::table::Lack: Path Method Header Query);
    paths!(meshgate_core::table::Tried: Taken Later Lacks);
    fields!(meshgate_core::table::Met: listener route);
    methods!(meshgate_core::table::Listening:
        listeners_unlike referred_unlike keys_unlike has_gateways_of needs_key certificate);
    fields!(meshgate_core::table::Action: filters beside retry broken guarded session backends);
    methods!(meshgate_core::table::Action: timeouts);
    methods!(meshgate_core::table::Beside: prefetch);
    fields!(meshgate_core::table::Matched: listener route action);
    methods!(meshgate_core::table::Matched: rule path owned trusts);
    methods!(meshgate_core::table::OwnedMatch: matched);
    methods!(meshgate_core::table::Population: same on);
    fields!(meshgate_core::table::Flow: origin to transport node to_own_node);
    paths!(meshgate_core::table::Origin: Client Node Gateways);
    fields!(meshgate_core::table::Place: node zone);
    paths!(meshgate_core::table::Denial: Egress Ingress Authorization UnknownClient UnknownPod);
    methods!(meshgate_core::table::Denial: named policy name);
    paths!(meshgate_core::table::Verdict: Allowed Requests Denied);
    methods!(meshgate_core::table::Verdict: of_request of_bytes);
    methods!(meshgate_core::table::Table:
        connection datagram udp_service lines count_lines captured frontend frontend_of has_frontend listed_by passing
        service_at workload population has_policies judges_by judge judge_entering listener certificate offered
        client_certificate certificates needed_keys sealing_key trust_bundle at update head binds binds_of listening
        touched gateways knows gateway_address parameters decide foresee service hosted gateways_to hosted_udp);
    fields!(meshgate_core::table::Held: key reason);
    fields!(meshgate_core::table::Bind: gateway port protocol);
    fields!(meshgate_core::table::RequestHead: host path query method headers sni verified);
    paths!(meshgate_core::table::Decision: Rule Reject);
    fields!(meshgate_core::table::ServicePort: app tls proxy_protocol affinity endpoints preferred retries);
    methods!(meshgate_core::table::ServicePort: spoken);
    fields!(meshgate_core::table::Endpoint: address node pod id state);
    paths!(meshgate_core::table::Hosted: Here Terminating NotHere);
    fields!(meshgate_core::table::RouteLine:
        gateway listener port protocol host path matches route rule rule_name backends policies generation);
}

#[rustfmt::skip]
fn generic_methods() {
    let _ = <meshgate_core::collections::Counts<u8>>::add(any(), []);
    let _ = <meshgate_core::collections::Counts<u8>>::remove(any(), []);
    let _ = meshgate_core::intent::IngressPath::aliased(any(), |_| &[]);
    let _ = meshgate_core::table::Beside::get_or_init(any(), || ());
    let _ = meshgate_core::table::Table::explain(any(), any(), |_| true);
    let _ = meshgate_core::table::Table::build(any(), []);
}
