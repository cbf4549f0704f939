//! The released API of `meshgate_api`.

use super::any;

#[rustfmt::skip]
fn items() {
    paths!(meshgate_api:
        source translate types Batch Changes Directory PrivateKeyChange SourceError Waker Watcher load_directory
        PrivateKey Translated translate);
    paths!(meshgate_api::source:
        Directory Changes Waker Watcher MAX_FILE MAX_OBJECT MAX_OBJECTS MAX_FILES SourceError Batch PrivateKeyChange
        load_directory);
    paths!(meshgate_api::translate: code kinds versions PrivateKey Translated translate);
    paths!(meshgate_api::translate::code:
        FILE SYNTAX CUT_OFF UNKNOWN_KIND UNNAMED LIMIT DUPLICATE TYPE REQUIRED VALUE CONFLICT COUNT UNSUPPORTED DENIES
        CERTIFICATE KEY_MISMATCH EXPIRED);
    paths!(meshgate_api::types:
        AuthorizationAction AuthorizationHttpAttributes AuthorizationNetworkAttributes AuthorizationPath
        AuthorizationPathType AuthorizationPolicy AuthorizationPolicySpec AuthorizationRule AuthorizationSource
        AuthorizationSourceName AuthorizationSourceType AuthorizationTargetKind AuthorizationTargetReference
        BackendTlsPolicy BackendTlsPolicySpec BackendTlsValidation LocalReference PolicyTargetReference SubjectAltName
        SubjectAltNameType GatewayClass GatewayClassSpec ParametersReference AllowedListeners AllowedRoutes BackendTls
        ClientValidation FromNamespaces FrontendTls Gateway GatewayAddress GatewaySpec GatewayTls Infrastructure
        Listener ListenerNamespaces ListenerTls PortTls PortTlsConfig RouteGroupKind RouteNamespaces SecretReference
        TlsMode ValidationMode ReferenceGrant ReferenceGrantFrom ReferenceGrantSpec ReferenceGrantTo GrpcMethodMatch
        GrpcRoute GrpcRouteMatch GrpcRouteRule GrpcRouteSpec Present ListenerSet ListenerSetSpec ClientTimeouts
        GatewayParameters GatewayParametersSpec GatewayServiceType ServiceParameters TrafficPolicy BackendReference
        CorsFilter FilterType Fraction HeaderFilter HttpHeader HttpPathMatch HttpRoute HttpRouteFilter HttpRouteMatch
        HttpRouteRule HttpRouteSpec HttpTimeouts MatchType MirrorFilter ParentReference PathMatchType PathModifier
        PathModifierType RedirectFilter RetryPolicy RewriteFilter ValueMatcher CookieLifetimeType SessionCookie
        SessionHeader SessionPersistence SessionPersistenceType StreamRouteSpec StreamRule TcpRoute TlsRoute UdpRoute
        GATEWAY_GROUP);
}

#[rustfmt::skip]
fn members() {
    methods!(meshgate_api::source::Directory: watch read read_paths locate private_keys read_changes);
    paths!(meshgate_api::source::Changes: Everything Files);
    methods!(meshgate_api::source::Waker: wake);
    methods!(meshgate_api::source::Watcher: waker take wait);
    paths!(meshgate_api::source::SourceError: Unreadable Replaced TooManyFiles Watch);
    variant_fields!(meshgate_api::source::SourceError, Unreadable: path source);
    variant_fields!(meshgate_api::source::SourceError, Watch: path source);
    fields!(meshgate_api::source::Batch: changes keys findings moved files refused refusals);
    methods!(meshgate_api::source::Batch: follow);
    fields!(meshgate_api::source::PrivateKeyChange: object key);
    fields!(meshgate_api::translate::PrivateKey: key_hash der);
    fields!(meshgate_api::translate::Translated: name object key findings refusal);
    paths!(meshgate_api::types::AuthorizationAction: ALLOW Unsupported);
    methods!(meshgate_api::types::AuthorizationAction: KNOWN as_str);
    fields!(meshgate_api::types::AuthorizationHttpAttributes: methods paths rest);
    fields!(meshgate_api::types::AuthorizationNetworkAttributes: ports rest);
    fields!(meshgate_api::types::AuthorizationPath: kind value rest);
    paths!(meshgate_api::types::AuthorizationPathType: PathPrefix Exact Unsupported);
    methods!(meshgate_api::types::AuthorizationPathType: KNOWN as_str);
    fields!(meshgate_api::types::AuthorizationPolicy: spec);
    fields!(meshgate_api::types::AuthorizationPolicySpec: target_refs action rules rest);
    fields!(meshgate_api::types::AuthorizationRule: sources network_attributes http_attributes rest);
    fields!(meshgate_api::types::AuthorizationSource: kind service_account gateway rest);
    fields!(meshgate_api::types::AuthorizationSourceName: namespace name rest);
    paths!(meshgate_api::types::AuthorizationSourceType: ServiceAccount Gateway Unsupported);
    methods!(meshgate_api::types::AuthorizationSourceType: KNOWN as_str);
    paths!(meshgate_api::types::AuthorizationTargetKind: Pod Gateway Unsupported);
    methods!(meshgate_api::types::AuthorizationTargetKind: KNOWN as_str);
    fields!(meshgate_api::types::AuthorizationTargetReference: group kind name selector rest);
    fields!(meshgate_api::types::BackendTlsPolicy: metadata spec);
    fields!(meshgate_api::types::BackendTlsPolicySpec: target_refs validation options);
    fields!(meshgate_api::types::BackendTlsValidation:
        ca_certificate_refs well_known_ca_certificates hostname subject_alt_names);
    fields!(meshgate_api::types::LocalReference: group kind name);
    fields!(meshgate_api::types::PolicyTargetReference: group kind name section_name);
    fields!(meshgate_api::types::SubjectAltName: kind hostname uri);
    paths!(meshgate_api::types::SubjectAltNameType: Hostname URI Unsupported);
    methods!(meshgate_api::types::SubjectAltNameType: KNOWN as_str);
    fields!(meshgate_api::types::GatewayClass: metadata spec);
    fields!(meshgate_api::types::GatewayClassSpec: controller_name parameters_ref);
    fields!(meshgate_api::types::ParametersReference: group kind name namespace);
    fields!(meshgate_api::types::AllowedListeners: namespaces);
    fields!(meshgate_api::types::AllowedRoutes: namespaces kinds);
    fields!(meshgate_api::types::BackendTls: client_certificate_ref);
    fields!(meshgate_api::types::ClientValidation: ca_certificate_refs mode);
    paths!(meshgate_api::types::FromNamespaces: Same All Selector None Unsupported);
    methods!(meshgate_api::types::FromNamespaces: KNOWN as_str);
    fields!(meshgate_api::types::FrontendTls: default per_port);
    fields!(meshgate_api::types::Gateway: metadata spec);
    fields!(meshgate_api::types::GatewayAddress: kind value routability);
    fields!(meshgate_api::types::GatewaySpec:
        gateway_class_name listeners default_scope addresses tls allowed_listeners infrastructure);
    fields!(meshgate_api::types::GatewayTls: frontend backend);
    fields!(meshgate_api::types::Infrastructure: parameters_ref labels annotations);
    fields!(meshgate_api::types::Listener: name hostname port protocol tls allowed_routes filters);
    fields!(meshgate_api::types::ListenerNamespaces: from selector);
    fields!(meshgate_api::types::ListenerTls: mode certificate_refs options);
    fields!(meshgate_api::types::PortTls: port tls);
    fields!(meshgate_api::types::PortTlsConfig: validation);
    fields!(meshgate_api::types::RouteGroupKind: group kind);
    fields!(meshgate_api::types::RouteNamespaces: from selector);
    fields!(meshgate_api::types::SecretReference: group kind name namespace);
    paths!(meshgate_api::types::TlsMode: Terminate Passthrough Unsupported);
    methods!(meshgate_api::types::TlsMode: KNOWN as_str);
    paths!(meshgate_api::types::ValidationMode: AllowValidOnly AllowInsecureFallback Unsupported);
    methods!(meshgate_api::types::ValidationMode: KNOWN as_str);
    fields!(meshgate_api::types::ReferenceGrant: metadata spec);
    fields!(meshgate_api::types::ReferenceGrantFrom: group kind namespace);
    fields!(meshgate_api::types::ReferenceGrantSpec: from to);
    fields!(meshgate_api::types::ReferenceGrantTo: group kind name);
    fields!(meshgate_api::types::GrpcMethodMatch: kind service method);
    fields!(meshgate_api::types::GrpcRoute: metadata spec);
    fields!(meshgate_api::types::GrpcRouteMatch: method headers);
    fields!(meshgate_api::types::GrpcRouteRule: name matches filters backend_refs session_persistence);
    fields!(meshgate_api::types::GrpcRouteSpec: parent_refs hostnames rules use_default_gateways);
    fields!(meshgate_api::types::ListenerSet: metadata spec);
    fields!(meshgate_api::types::ListenerSetSpec: parent_ref listeners);
    fields!(meshgate_api::types::ClientTimeouts: request_headers idle);
    fields!(meshgate_api::types::GatewayParameters: spec);
    fields!(meshgate_api::types::GatewayParametersSpec: service trusted_proxies access_log timeouts);
    paths!(meshgate_api::types::GatewayServiceType: LoadBalancer ClusterIP Unsupported);
    methods!(meshgate_api::types::GatewayServiceType: KNOWN as_str);
    fields!(meshgate_api::types::ServiceParameters: kind load_balancer_class external_traffic_policy);
    paths!(meshgate_api::types::TrafficPolicy: Local Cluster Unsupported);
    methods!(meshgate_api::types::TrafficPolicy: KNOWN as_str);
    fields!(meshgate_api::types::BackendReference: group kind namespace name port weight filters);
    fields!(meshgate_api::types::CorsFilter:
        allow_origins allow_credentials allow_methods allow_headers expose_headers max_age);
    paths!(meshgate_api::types::FilterType:
        RequestHeaderModifier ResponseHeaderModifier RequestMirror RequestRedirect URLRewrite ExtensionRef CORS
        ExternalAuth Unsupported);
    methods!(meshgate_api::types::FilterType: KNOWN as_str);
    fields!(meshgate_api::types::Fraction: numerator denominator);
    fields!(meshgate_api::types::HeaderFilter: set add remove);
    fields!(meshgate_api::types::HttpHeader: name value);
    fields!(meshgate_api::types::HttpPathMatch: kind value);
    fields!(meshgate_api::types::HttpRoute: metadata spec);
    fields!(meshgate_api::types::HttpRouteFilter:
        kind request_header_modifier response_header_modifier request_redirect url_rewrite request_mirror cors
        extension_ref external_auth);
    fields!(meshgate_api::types::HttpRouteMatch: path headers query_params method);
    fields!(meshgate_api::types::HttpRouteRule: name matches filters backend_refs timeouts retry session_persistence);
    fields!(meshgate_api::types::HttpRouteSpec: parent_refs hostnames rules use_default_gateways);
    fields!(meshgate_api::types::HttpTimeouts: request backend_request);
    paths!(meshgate_api::types::MatchType: Exact RegularExpression Unsupported);
    methods!(meshgate_api::types::MatchType: KNOWN as_str);
    fields!(meshgate_api::types::MirrorFilter: backend_ref percent fraction);
    fields!(meshgate_api::types::ParentReference: group kind namespace name section_name port);
    paths!(meshgate_api::types::PathMatchType: PathPrefix Exact RegularExpression Unsupported);
    methods!(meshgate_api::types::PathMatchType: KNOWN as_str);
    fields!(meshgate_api::types::PathModifier: kind replace_full_path replace_prefix_match);
    paths!(meshgate_api::types::PathModifierType: ReplaceFullPath ReplacePrefixMatch Unsupported);
    methods!(meshgate_api::types::PathModifierType: KNOWN as_str);
    fields!(meshgate_api::types::RedirectFilter: scheme hostname path port status_code);
    fields!(meshgate_api::types::RetryPolicy: codes attempts backoff);
    fields!(meshgate_api::types::RewriteFilter: hostname path);
    fields!(meshgate_api::types::ValueMatcher: kind name value);
    paths!(meshgate_api::types::CookieLifetimeType: Session Permanent Unsupported);
    methods!(meshgate_api::types::CookieLifetimeType: KNOWN as_str);
    fields!(meshgate_api::types::SessionCookie: name path lifetime_type);
    fields!(meshgate_api::types::SessionHeader: name);
    fields!(meshgate_api::types::SessionPersistence: kind session_name absolute_timeout idle_timeout cookie header);
    paths!(meshgate_api::types::SessionPersistenceType: Cookie Header Unsupported);
    methods!(meshgate_api::types::SessionPersistenceType: KNOWN as_str);
    fields!(meshgate_api::types::StreamRouteSpec: parent_refs hostnames rules use_default_gateways);
    fields!(meshgate_api::types::StreamRule: name backend_refs);
    fields!(meshgate_api::types::TcpRoute: metadata spec);
    fields!(meshgate_api::types::TlsRoute: metadata spec);
    fields!(meshgate_api::types::UdpRoute: metadata spec);
}

#[rustfmt::skip]
fn generic_methods() {
    let _ = meshgate_api::source::Directory::open("");
    let _ = meshgate_api::source::Directory::recall(any(), "");
}
