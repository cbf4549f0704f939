//! Manifests for the tests of `diff`. Each line is one object, so that a test can edit or remove it.

/// Classes, a Gateway and Secrets. The Services and the certificate are left to stand-ins.
pub const SHARED: &str = r#"
{apiVersion: gateway.networking.k8s.io/v1, kind: GatewayClass, metadata: {name: edge}, spec: {controllerName: meshgate.dev/gateway-controller}}
{apiVersion: networking.k8s.io/v1, kind: IngressClass, metadata: {name: edge}, spec: {controller: meshgate.dev/ingress-controller, parameters: {apiGroup: meshgate.dev, kind: GatewayParameters, name: edge, namespace: default, scope: Namespace}}}
{apiVersion: meshgate.dev/v1alpha1, kind: GatewayParameters, metadata: {name: edge}, spec: {ingress: {configMap: {name: controller, namespace: default}}}}
{apiVersion: v1, kind: ConfigMap, metadata: {name: controller}, data: {allow-snippet-annotations: "true", hsts: "false"}}
{apiVersion: v1, kind: Secret, metadata: {name: users}, stringData: {auth: "ann:{SHA}AAAAAAAAAAAAAAAAAAAAAAAAAAA="}}
{apiVersion: v1, kind: Secret, metadata: {name: guests}, stringData: {auth: "bob:{SHA}AAAAAAAAAAAAAAAAAAAAAAAAAAA="}}
"#;

/// Routes and policies of the Gateway API.
pub const ROUTES: &str = r#"
{apiVersion: gateway.networking.k8s.io/v1, kind: Gateway, metadata: {name: web}, spec: {gatewayClassName: edge, tls: {frontend: {default: {}, perPort: [{port: 8443, tls: {validation: {caCertificateRefs: [{group: "", kind: Secret, name: clients}]}}}]}}, listeners: [{name: http, port: 80, protocol: HTTP}, {name: https, port: 443, protocol: HTTPS, tls: {certificateRefs: [{name: shop-tls}]}}, {name: partners, port: 8443, protocol: HTTPS, tls: {certificateRefs: [{name: partner-tls}]}}, {name: db, port: 5432, protocol: TCP}]}}
{apiVersion: gateway.networking.k8s.io/v1, kind: Gateway, metadata: {name: office}, spec: {gatewayClassName: edge, listeners: [{name: http, port: 80, protocol: HTTP}]}}
{apiVersion: meshgate.dev/v1alpha1, kind: AuthorizationPolicy, metadata: {name: reading}, spec: {targetRefs: [{kind: Gateway, name: office}], rules: [{httpAttributes: {methods: [GET], paths: [{value: /wiki}]}}]}}
{apiVersion: meshgate.dev/v1alpha1, kind: AuthorizationPolicy, metadata: {name: callers}, spec: {targetRefs: [{kind: Pod, selector: {matchLabels: {app: cart}}}], rules: [{sources: [{type: Gateway, gateway: {name: web}}]}]}}
{apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: wiki}, spec: {parentRefs: [{name: office}], hostnames: [wiki.example], rules: [{backendRefs: [{name: wiki, port: 80}]}]}}
{apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: upgrade}, spec: {parentRefs: [{name: web, sectionName: http}], hostnames: [shop.example], rules: [{filters: [{type: RequestRedirect, requestRedirect: {scheme: https, statusCode: 301}}]}]}}
{apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: cart}, spec: {parentRefs: [{name: web, sectionName: https}], hostnames: [shop.example], rules: [{matches: [{path: {type: PathPrefix, value: /cart}}], timeouts: {request: 5s}, filters: [{type: URLRewrite, urlRewrite: {path: {type: ReplacePrefixMatch, replacePrefixMatch: /v1}}}, {type: RequestHeaderModifier, requestHeaderModifier: {set: [{name: X-Tier, value: gold}], remove: [X-Debug]}}, {type: ResponseHeaderModifier, responseHeaderModifier: {add: [{name: X-Served, value: cart}]}}], backendRefs: [{name: cart, port: 8080, weight: 90}, {name: cart-next, port: 80, weight: 10}]}]}}
{apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: search}, spec: {parentRefs: [{name: web, sectionName: https}], hostnames: [shop.example], rules: [{matches: [{path: {value: /search}, method: POST}, {path: {value: /find}, headers: [{name: x-beta, value: "on"}]}, {path: {value: /look}, queryParams: [{name: mode, value: fast}]}, {path: {type: RegularExpression, value: "/v[1-5]/items"}}], backendRefs: [{name: search, port: 80}]}]}}
{apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: old}, spec: {parentRefs: [{name: web, sectionName: https}], hostnames: ["*.old.example"], rules: [{filters: [{type: RequestRedirect, requestRedirect: {hostname: new.example, statusCode: 302}}]}]}}
{apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: orders}, spec: {parentRefs: [{name: web, sectionName: partners}], hostnames: [b2b.example], rules: [{backendRefs: [{name: orders, port: 80}]}]}}
{apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: admin}, spec: {parentRefs: [{name: web, sectionName: https}], hostnames: [admin.example], rules: [{backendRefs: [{name: admin, port: 80}]}]}}
{apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: inside}, spec: {parentRefs: [{group: "", kind: Service, name: stock, port: 80}], rules: [{backendRefs: [{name: stock-v1, port: 80}]}]}}
{apiVersion: gateway.networking.k8s.io/v1alpha2, kind: TCPRoute, metadata: {name: db}, spec: {parentRefs: [{name: web, sectionName: db}], rules: [{backendRefs: [{name: postgres, port: 5432}]}]}}
{apiVersion: v1, kind: Service, metadata: {name: stock}, spec: {clusterIP: 10.96.0.9, ports: [{port: 80}]}}
{apiVersion: meshgate.dev/v1alpha1, kind: RoutePolicy, metadata: {name: passwords}, spec: {targetRefs: [{kind: HTTPRoute, name: admin}], basicAuth: {secretRef: {name: users}}}}
{apiVersion: meshgate.dev/v1alpha1, kind: RoutePolicy, metadata: {name: network}, spec: {targetRefs: [{kind: HTTPRoute, name: admin}], addresses: {allow: [10.0.0.0/8]}}}
{apiVersion: meshgate.dev/v1alpha1, kind: RoutePolicy, metadata: {name: replicas}, spec: {targetRefs: [{kind: TCPRoute, name: db}], addresses: {allow: [172.16.0.0/12]}}}
{apiVersion: meshgate.dev/v1alpha1, kind: RoutePolicy, metadata: {name: tokens}, spec: {targetRefs: [{kind: HTTPRoute, name: cart}], jwt: {providers: [{issuer: "https://login.example", audiences: [shoppers]}], require: [{claim: groups, values: [staff]}]}}}
{apiVersion: meshgate.dev/v1alpha1, kind: RoutePolicy, metadata: {name: asking}, spec: {targetRefs: [{kind: HTTPRoute, name: search}], externalAuth: {backendRef: {name: login, port: 80}, path: /check}, rateLimits: [{name: client, requests: 5, per: 1m}]}}
"#;

/// Ingresses with snippets and annotations.
pub const INGRESSES: &str = r#"
{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: blog, annotations: {nginx.ingress.kubernetes.io/server-snippet: "location /private { deny all; }", nginx.ingress.kubernetes.io/configuration-snippet: "allow 192.168.0.0/16; deny all; if ($http_user_agent ~ crawler) { return 403; } more_set_headers \"X-Blog: one\";"}}, spec: {ingressClassName: edge, rules: [{host: blog.example, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: blog, port: {number: 80}}}}]}}]}}
{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: hook, annotations: {nginx.ingress.kubernetes.io/configuration-snippet: "if ($http_x_key != open) { return 403; }"}}, spec: {ingressClassName: edge, rules: [{host: hook.example, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: receiver, port: {number: 80}}}}]}}]}}
{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: balanced, annotations: {nginx.ingress.kubernetes.io/force-ssl-redirect: "true"}}, spec: {ingressClassName: edge, rules: [{host: balanced.example, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: behind, port: {number: 80}}}}]}}]}}
{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: api, annotations: {nginx.ingress.kubernetes.io/rewrite-target: /$2, nginx.ingress.kubernetes.io/enable-cors: "true", nginx.ingress.kubernetes.io/auth-tls-secret: default/devices, nginx.ingress.kubernetes.io/proxy-body-size: 2m}}, spec: {ingressClassName: edge, tls: [{hosts: [api.example], secretName: api-tls}], rules: [{host: api.example, http: {paths: [{path: "/api(/|$)(.*)", pathType: ImplementationSpecific, backend: {service: {name: api, port: {name: web}}}}]}}]}}
"#;

/// An Ingress with TLS, a password, an allowlist and a request header.
pub const OFFICE_INGRESS: &str = r#"
{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: office, annotations: {nginx.ingress.kubernetes.io/auth-type: basic, nginx.ingress.kubernetes.io/auth-secret: users, nginx.ingress.kubernetes.io/auth-realm: Office, nginx.ingress.kubernetes.io/allowlist-source-range: "10.128.0.0/9,10.0.0.0/9", nginx.ingress.kubernetes.io/configuration-snippet: "proxy_set_header X-Site office;"}}, spec: {ingressClassName: edge, tls: [{hosts: [office.example], secretName: office-tls}], rules: [{host: office.example, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: desk, port: {number: 80}}}}, {path: /print, pathType: Exact, backend: {service: {name: printer, port: {number: 631}}}}]}}]}}
"#;

/// The same in the Gateway API, with the defaults of the class in a policy.
pub const OFFICE_ROUTES: &str = r#"
{apiVersion: gateway.networking.k8s.io/v1, kind: Gateway, metadata: {name: web}, spec: {gatewayClassName: edge, listeners: [{name: http, port: 80, protocol: HTTP}, {name: https, port: 443, protocol: HTTPS, hostname: office.example, tls: {certificateRefs: [{name: office-tls}]}}]}}
{apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: upgrade}, spec: {parentRefs: [{name: web, sectionName: http}], hostnames: [office.example], rules: [{filters: [{type: RequestRedirect, requestRedirect: {scheme: https, statusCode: 308}}]}]}}
{apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: desk}, spec: {parentRefs: [{name: web, sectionName: https}], hostnames: [office.example], rules: [{filters: [{type: RequestHeaderModifier, requestHeaderModifier: {set: [{name: X-Site, value: office}]}}], backendRefs: [{name: desk, port: 80}]}, {matches: [{path: {type: Exact, value: /print}}], filters: [{type: RequestHeaderModifier, requestHeaderModifier: {set: [{name: x-site, value: office}]}}], backendRefs: [{name: printer, port: 631}]}]}}
{apiVersion: meshgate.dev/v1alpha1, kind: RoutePolicy, metadata: {name: staff}, spec: {targetRefs: [{kind: HTTPRoute, name: desk}], addresses: {allow: [10.0.0.0/8]}, basicAuth: {secretRef: {name: users}, realm: Office}, maxBodySize: 1Mi, timeouts: {idle: 60s}, responseHeaders: {remove: [Server]}}}
"#;

/// The objects as YAML documents.
pub fn yaml(objects: &str) -> String {
    objects.lines().filter(|line| !line.is_empty()).map(|line| format!("---\n# An object.\n{line}\n")).collect()
}

/// Replaces the one occurrence of `from`.
#[track_caller]
pub fn replaced(objects: &str, from: &str, to: &str) -> String {
    assert_eq!(objects.matches(from).count(), 1, "{from}");
    objects.replace(from, to)
}

/// Removes the one object with this name.
#[track_caller]
pub fn without(objects: &str, name: &str) -> String {
    let start = format!("metadata: {{name: {name}}}");
    assert_eq!(objects.matches(&start).count(), 1, "{name}");
    objects.lines().filter(|line| !line.contains(&start)).map(|line| format!("{line}\n")).collect()
}
