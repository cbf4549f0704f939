//! The settings of Envoy Gateway, Traefik and Istio that have a replacement. Every other setting has none.

/// Names of settings below `spec`, separated by spaces, and what replaces them. The items of a list have no index.
pub(super) type Settings = &'static [(&'static str, &'static str)];

/// As the only name, it stands for the whole object. An empty replacement then means that there is none.
pub(super) const ANY_SETTING: &str = "*";
/// In place of a replacement: meshgate always does that, or the setting only concerns the other implementation.
pub(super) const NOT_NEEDED: &str = "-";

/// A part of the API group, the kind, and its settings.
pub(super) const KINDS: &[(&str, &str, Settings)] = &[
    ("envoyproxy.io", "SecurityPolicy", SECURITY_POLICY),
    ("envoyproxy.io", "ClientTrafficPolicy", CLIENT_TRAFFIC_POLICY),
    ("envoyproxy.io", "BackendTrafficPolicy", BACKEND_TRAFFIC_POLICY),
    ("envoyproxy.io", "EnvoyProxy", ENVOY_PROXY),
    ("envoyproxy.io", "HTTPRouteFilter", HTTP_ROUTE_FILTER),
    ("envoyproxy.io", "EnvoyExtensionPolicy", &[("extProc", "RoutePolicy externalAuth, if it only admits or denies")]),
    ("envoyproxy.io", "EnvoyPatchPolicy", &[(ANY_SETTING, "")]),
    ("envoyproxy.io", "Backend", &[(ANY_SETTING, "an XBackend")]),
    ("traefik.", "Middleware", MIDDLEWARE),
    ("traefik.", "MiddlewareTCP", &[("ipAllowList ipWhiteList", "RoutePolicy addresses")]),
    ("traefik.", "TLSOption", TLS_OPTION),
    ("traefik.", "ServersTransport", SERVERS_TRANSPORT),
    ("traefik.", "TraefikService", TRAEFIK_SERVICE),
    ("traefik.", "TLSStore", &[(ANY_SETTING, "the tls.certificateRefs of a listener")]),
    ("traefik.", "IngressRoute", &[(ANY_SETTING, "an HTTPRoute")]),
    ("traefik.", "IngressRouteTCP", &[(ANY_SETTING, "a TCPRoute or a TLSRoute")]),
    ("traefik.", "IngressRouteUDP", &[(ANY_SETTING, "a UDPRoute")]),
    ("istio.io", "AuthorizationPolicy", AUTHORIZATION_POLICY),
    ("istio.io", "RequestAuthentication", REQUEST_AUTHENTICATION),
    ("istio.io", "PeerAuthentication", PEER_AUTHENTICATION),
    ("istio.io", "DestinationRule", DESTINATION_RULE),
    ("istio.io", "VirtualService", VIRTUAL_SERVICE),
    ("istio.io", "Telemetry", TELEMETRY),
    ("istio.io", "Sidecar", &[("outboundTrafficPolicy", "EgressPolicy allow")]),
    ("istio.io", "ServiceEntry", &[(ANY_SETTING, "a rule of an EgressPolicy, or an XBackend for a route")]),
    ("istio.io", "Gateway", &[(ANY_SETTING, "a Gateway of gateway.networking.k8s.io")]),
    ("istio.io", "EnvoyFilter", &[(ANY_SETTING, "")]),
    ("istio.io", "WasmPlugin", &[(ANY_SETTING, "")]),
];

const CORS: &str = "the CORS filter of the route";
const REDIRECT: &str = "the RequestRedirect filter of the route";
const REWRITE: &str = "the URLRewrite filter of the route";
const MIRROR: &str = "the RequestMirror filter of the route";
const SESSIONS: &str = "the sessionPersistence of the route";
const BACKEND_TLS: &str = "a BackendTLSPolicy";
const TRACING: &str = "an XTelemetryPolicy";
const CLIENT_CERTIFICATES: &str = "the Gateway's tls.frontend";
const MIN_TLS: &str = "the listener's TLS option meshgate.dev/min-tls-version";
const MAX_TLS: &str = "the listener's TLS option meshgate.dev/max-tls-version";
const PROXY_PROTOCOL: &str = "the Service's annotation meshgate.dev/proxy-protocol";

const SECURITY_POLICY: Settings = &[
    ("apiKeyAuth", "RoutePolicy apiKeys"),
    ("basicAuth", "RoutePolicy basicAuth"),
    ("jwt", "RoutePolicy jwt"),
    ("oidc", "RoutePolicy oidc"),
    ("extAuth", "RoutePolicy externalAuth"),
    ("cors", CORS),
    ("authorization.defaultAction authorization.rules.action", "AuthorizationPolicy action"),
    ("authorization.rules.name", NOT_NEEDED),
    ("authorization.rules.principal.clientCIDRs", "RoutePolicy addresses"),
    ("authorization.rules.principal.jwt", "RoutePolicy require"),
    (
        "authorization.rules.principal.headers authorization.rules.operation",
        "AuthorizationPolicy rules[].httpAttributes",
    ),
];

const CLIENT_TRAFFIC_POLICY: Settings = &[
    ("clientIPDetection.xForwardedFor.numTrustedHops", "GatewayParameters trustedHops with trustedProxies"),
    ("clientIPDetection.xForwardedFor.trustedCIDRs", "GatewayParameters trustedProxies"),
    ("enableProxyProtocol proxyProtocol", "GatewayParameters proxyProtocol"),
    ("http3", "http3 in the peers' configuration"),
    ("http1.preserveHeaderCase", "GatewayParameters preserveHeaderCase"),
    ("headers.withUnderscoresAction", "RoutePolicy underscoresInHeaders"),
    ("headers.requestID headers.preserveXRequestID", "GatewayParameters generateRequestID"),
    ("headers.xForwardedClientCert", "GatewayParameters forwardClientCertificate"),
    ("headers.earlyRequestHeaders", "RoutePolicy requestHeaders, which runs after routing"),
    ("headers.lateResponseHeaders", "RoutePolicy responseHeaders"),
    ("timeout.http.idleTimeout", "GatewayParameters timeouts.idle"),
    ("timeout.http.streamIdleTimeout", "RoutePolicy timeouts.idle"),
    ("timeout.http.requestReceivedTimeout", "GatewayParameters timeouts.requestHeaders, which covers only the head"),
    ("tls.minVersion", MIN_TLS),
    ("tls.maxVersion", MAX_TLS),
    ("tls.clientValidation", CLIENT_CERTIFICATES),
    ("healthCheck", "a route with a RoutePolicy that has directResponse"),
];

const BACKEND_TRAFFIC_POLICY: Settings = &[
    ("rateLimit", "RoutePolicy rateLimits"),
    ("loadBalancer.type loadBalancer.consistentHash", "RoutePolicy backend.loadBalancing"),
    ("loadBalancer.slowStart", "RoutePolicy backend.slowStart"),
    ("healthCheck.active", "RoutePolicy backend.healthCheck"),
    ("healthCheck.passive", "RoutePolicy backend.ejection"),
    (
        "circuitBreaker.maxParallelRequests",
        "RoutePolicy backend.maxRequestsPerEndpoint, which counts for each endpoint",
    ),
    ("retry", "RoutePolicy retry"),
    ("timeout.http.requestTimeout timeout.http.maxStreamDuration", "RoutePolicy timeouts.request"),
    ("timeout.http.streamIdleTimeout", "RoutePolicy timeouts.idle"),
    ("compression compressor", "RoutePolicy compression"),
    ("responseOverride", "RoutePolicy errorPages"),
    ("requestBuffer", "RoutePolicy maxBodySize"),
    ("proxyProtocol", PROXY_PROTOCOL),
    ("telemetry.tracing", TRACING),
    ("httpUpgrade mergeType", NOT_NEEDED),
];

const ENVOY_PROXY: Settings = &[
    ("provider.type provider.kubernetes.envoyDeployment provider.kubernetes.envoyDaemonSet", "the chart's values"),
    ("provider.kubernetes.envoyHpa provider.kubernetes.envoyPDB telemetry.metrics shutdown", NOT_NEEDED),
    ("provider.kubernetes.envoyService.type", "GatewayParameters service.type"),
    ("provider.kubernetes.envoyService.name", "GatewayParameters service.name"),
    ("provider.kubernetes.envoyService.annotations", "GatewayParameters service.annotations"),
    ("provider.kubernetes.envoyService.labels", "GatewayParameters service.labels"),
    ("provider.kubernetes.envoyService.externalTrafficPolicy", "GatewayParameters service.externalTrafficPolicy"),
    ("provider.kubernetes.envoyService.loadBalancerClass", "GatewayParameters service.loadBalancerClass"),
    ("provider.kubernetes.envoyService.loadBalancerIP", "GatewayParameters service.loadBalancerIP"),
    ("provider.kubernetes.envoyService.loadBalancerSourceRanges", "GatewayParameters service.loadBalancerSourceRanges"),
    ("telemetry.accessLog.disable", "GatewayParameters accessLog"),
    ("telemetry.accessLog.settings", "GatewayParameters accessLogFields"),
    ("telemetry.tracing", TRACING),
    ("logging", "the log level in the chart's values"),
    ("backendTLS.clientCertificateRef", "the Gateway's tls.backend"),
];

const HTTP_ROUTE_FILTER: Settings =
    &[("urlRewrite.path", "RoutePolicy rewrite"), ("directResponse", "RoutePolicy directResponse")];

const MIDDLEWARE: Settings = &[
    ("ipAllowList.sourceRange ipWhiteList.sourceRange", "RoutePolicy addresses"),
    ("ipAllowList.ipStrategy.depth ipWhiteList.ipStrategy.depth", "GatewayParameters trustedHops with trustedProxies"),
    ("ipAllowList.ipStrategy.excludedIPs ipWhiteList.ipStrategy.excludedIPs", "GatewayParameters trustedProxies"),
    ("basicAuth", "RoutePolicy basicAuth"),
    ("forwardAuth", "RoutePolicy externalAuth"),
    ("rateLimit", "RoutePolicy rateLimits"),
    ("inFlightReq", "RoutePolicy maxConcurrentRequests, which counts for each client address"),
    ("buffering.maxRequestBodyBytes", "RoutePolicy maxBodySize"),
    ("buffering.memRequestBodyBytes", "RoutePolicy requestBuffering"),
    ("compress", "RoutePolicy compression"),
    ("errors", "RoutePolicy errorPages"),
    ("retry", "RoutePolicy retry"),
    ("circuitBreaker", "RoutePolicy backend.ejection"),
    ("redirectScheme", REDIRECT),
    ("redirectRegex", "RoutePolicy redirect, whose regex sees only the path"),
    ("stripPrefix replacePath", REWRITE),
    ("addPrefix stripPrefixRegex replacePathRegex", "RoutePolicy rewrite"),
    ("passTLSClientCert", "GatewayParameters forwardClientCertificate"),
    ("chain", "several ExtensionRef filters that name RoutePolicies"),
    ("headers.customRequestHeaders", "RoutePolicy requestHeaders"),
    ("headers.stsSeconds headers.stsIncludeSubdomains headers.stsPreload", "RoutePolicy https.strictTransportSecurity"),
    (
        "headers.customResponseHeaders \
         headers.forceSTSHeader headers.frameDeny headers.customFrameOptionsValue headers.contentTypeNosniff \
         headers.browserXssFilter headers.customBrowserXSSValue headers.contentSecurityPolicy \
         headers.contentSecurityPolicyReportOnly headers.referrerPolicy headers.permissionsPolicy",
        "RoutePolicy responseHeaders",
    ),
    (
        "headers.accessControlAllowCredentials headers.accessControlAllowHeaders headers.accessControlAllowMethods \
         headers.accessControlAllowOriginList headers.accessControlExposeHeaders headers.accessControlMaxAge \
         headers.addVaryHeader",
        CORS,
    ),
    ("headers.allowedHosts", "the hostnames of the route"),
    ("headers.sslRedirect", "RoutePolicy https.redirect"),
];

const TLS_OPTION: Settings = &[("minVersion", MIN_TLS), ("maxVersion", MAX_TLS), ("clientAuth", CLIENT_CERTIFICATES)];

const SERVERS_TRANSPORT: Settings = &[
    ("serverName rootCAs rootCAsSecrets", BACKEND_TLS),
    ("insecureSkipVerify", "RoutePolicy backend.unverifiedTLS"),
    ("certificatesSecrets", "the Gateway's tls.backend"),
    ("forwardingTimeouts.responseHeaderTimeout", "RoutePolicy timeouts.idle"),
];

const TRAEFIK_SERVICE: Settings = &[
    ("weighted.services", "the weights of the route's backendRefs"),
    ("weighted.sticky", SESSIONS),
    ("mirroring", MIRROR),
    ("failover", "RoutePolicy backend.standby"),
];

const AUTHORIZATION_POLICY: Settings = &[
    ("action", "AuthorizationPolicy action, which has no CUSTOM"),
    ("provider", "RoutePolicy externalAuth"),
    (
        "rules.from.source.principals rules.from.source.namespaces rules.from.source.serviceAccounts",
        "AuthorizationPolicy rules[].sources",
    ),
    (
        "rules.from.source.notPrincipals rules.from.source.notNamespaces rules.from.source.notServiceAccounts",
        "AuthorizationPolicy rules[].notSources",
    ),
    (
        "rules.from.source.ipBlocks rules.from.source.notIpBlocks rules.from.source.remoteIpBlocks \
         rules.from.source.notRemoteIpBlocks",
        "AuthorizationPolicy rules[].networkAttributes on a Gateway, or a NetworkPolicy for pods",
    ),
    ("rules.to.operation.ports rules.to.operation.notPorts", "AuthorizationPolicy rules[].networkAttributes"),
    (
        "rules.to.operation.hosts rules.to.operation.notHosts rules.to.operation.methods rules.to.operation.notMethods \
         rules.to.operation.paths rules.to.operation.notPaths",
        "AuthorizationPolicy rules[].httpAttributes",
    ),
    ("rules.from.source.requestPrincipals rules.from.source.notRequestPrincipals", "RoutePolicy jwt"),
    ("rules.when", "RoutePolicy require for claims, or an AuthorizationPolicy for headers"),
];

const REQUEST_AUTHENTICATION: Settings = &[
    (
        "jwtRules.issuer jwtRules.audiences jwtRules.jwksUri jwtRules.jwks",
        "RoutePolicy jwt.providers, with jwt.optional to admit requests without a token",
    ),
    ("jwtRules.fromHeaders jwtRules.fromParams jwtRules.fromCookies", "RoutePolicy jwt.from"),
    ("jwtRules.forwardOriginalToken", "RoutePolicy jwt.forwardToken"),
    ("jwtRules.outputClaimToHeaders", "RoutePolicy jwt.claimsToHeaders"),
];

const PEER_AUTHENTICATION: Settings =
    &[("mtls", "the label meshgate.dev/mesh"), ("portLevelMtls", "the pod's annotation meshgate.dev/plain-ports")];

const DESTINATION_RULE: Settings = &[
    (
        "trafficPolicy.loadBalancer.simple trafficPolicy.loadBalancer.consistentHash",
        "RoutePolicy backend.loadBalancing",
    ),
    (
        "trafficPolicy.loadBalancer.warmup trafficPolicy.loadBalancer.warmupDurationSecs",
        "RoutePolicy backend.slowStart",
    ),
    ("trafficPolicy.outlierDetection", "RoutePolicy backend.ejection"),
    (
        "trafficPolicy.connectionPool.http.http2MaxRequests",
        "RoutePolicy backend.maxRequestsPerEndpoint, which counts for each endpoint",
    ),
    ("trafficPolicy.tls", "a BackendTLSPolicy, or the label meshgate.dev/mesh in place of ISTIO_MUTUAL"),
    ("trafficPolicy.proxyProtocol", PROXY_PROTOCOL),
    ("subsets", "one Service for each subset"),
];

const VIRTUAL_SERVICE: Settings = &[
    ("http.name http.match http.route http.timeout http.headers", "the rules of an HTTPRoute"),
    ("http.redirect", REDIRECT),
    ("http.rewrite", REWRITE),
    ("http.mirror http.mirrors http.mirrorPercentage", MIRROR),
    ("http.corsPolicy", CORS),
    ("http.retries", "RoutePolicy retry"),
    ("http.directResponse", "RoutePolicy directResponse"),
    ("tcp", "a TCPRoute"),
    ("tls", "a TLSRoute"),
];

const TELEMETRY: Settings = &[("accessLogging", "GatewayParameters accessLog"), ("tracing", TRACING)];
