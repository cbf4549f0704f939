// The objects that the tests serve: one HTTPRoute with a rule for each kind of protection.

import fs from "node:fs";

import { AUDIENCE, CLIENT, DEFAULT_ISSUER, DEX_ISSUER, ISSUER } from "./provider.js";

export const HOST = "shop.test";
export const PORT = 8443;
/** The pod of every Service except the provider. It is on node-b. */
export const POD = "127.2.0.11";
export const PORTS = { web: 3000, "oauth2-proxy": 4180, "authz-http": 8000, "authz-grpc": 9000 };

const GATEWAY_API = "gateway.networking.k8s.io/v1";
const object = (apiVersion, kind, name, rest) => ({ apiVersion, kind, metadata: { name, namespace: "shop" }, ...rest });
const secret = (name, type, values) =>
  object("v1", "Secret", name, { type, data: Object.fromEntries(Object.entries(values).map(([key, value]) => [key, btoa(value)])) });

function service(name, address, port, nodeName) {
  const slice = object("discovery.k8s.io/v1", "EndpointSlice", name, {
    addressType: "IPv4",
    ports: [{ port }],
    endpoints: [{ addresses: [address], nodeName }],
  });
  slice.metadata.labels = { "kubernetes.io/service-name": name };
  return [object("v1", "Service", name, { spec: { ports: [{ port: 80, targetPort: port }] } }), slice];
}

const rule = (name, filters = [], backend = "web") => ({
  name,
  matches: [{ path: { value: `/${name}` } }],
  filters,
  backendRefs: [{ name: backend, port: 80 }],
});

const externalAuth = (name, settings) => [{ type: "ExternalAuth", externalAuth: { backendRef: { name, port: 80 }, ...settings } }];

const policy = (name, spec) =>
  object("meshgate.dev/v1alpha1", "RoutePolicy", name, {
    spec: { targetRefs: [{ kind: "HTTPRoute", name: "site", sectionName: name }], ...spec },
  });

const dexLogin = (name, emailSuffix, scopes) =>
  policy(name, {
    oidc: {
      issuer: DEX_ISSUER,
      backendRef: { name: "dex", port: 80 },
      clientID: CLIENT.id,
      clientSecretRef: { name: "client" },
      scopes,
      callbackPath: `/${name}/callback`,
      logoutPath: `/${name}/logout`,
      afterLogoutPath: "/public",
      require: [{ claim: "email", suffixes: [emailSuffix] }],
      claimsToHeaders: [{ claim: "email", header: "X-Email" }],
    },
  });

/** One login for all subdomains, with stricter rules for `/admin`. */
function sharedLogin(provider) {
  const target = { kind: "HTTPRoute", name: "apps" };
  const oidc = {
    ...provider,
    clientIDRef: { name: "client" },
    clientSecretRef: { name: "client" },
    tokenEndpointAuthMethod: "client_secret_post",
    extraParameters: { login_hint: "hinted" },
    cookieDomain: HOST,
    redirectURI: `https://${HOST}:${PORT}/shared/callback`,
    logoutPath: "/shared/logout",
    logoutURL: "/app/open",
    idTokenHeader: "X-Id-Token",
    require: [{ claim: "email", suffixes: ["@shop.test"] }],
  };
  return [
    object(GATEWAY_API, "HTTPRoute", "apps", { spec: { parentRefs: [{ name: "web" }], hostnames: [`*.${HOST}`], rules: [rule("app"), rule("admin")] } }),
    policy("apps", { targetRefs: [target], oidc, exemptions: [{ paths: [{ value: "/app/open" }] }] }),
    policy("admin", { targetRefs: [{ ...target, sectionName: "admin" }], require: [{ claim: "groups", values: ["staff"] }] }),
  ];
}

/** The logins that use the guide's example, with the fields that each adds to `oidc`. */
const GUIDE_LOGINS = {
  cart: {},
  offline: { scopes: ["email", "offline_access"], extraParameters: { prompt: "consent" } },
  overridden: {
    endpoints: { discovery: `${DEFAULT_ISSUER}/.well-known/openid-configuration`, authorization: `${DEFAULT_ISSUER}/auth?via=overridden` },
  },
  manual: {
    endpoints: {
      jwks: `${DEFAULT_ISSUER}/jwks`,
      authorization: `${DEFAULT_ISSUER}/auth?via=manual`,
      token: `${DEFAULT_ISSUER}/token`,
      userInfo: `${DEFAULT_ISSUER}/me`,
    },
  },
};

export const urlOfSubdomain = (name) => `https://${name}.${HOST}:${PORT}`;

/** What the guide says to register at the provider. */
export const GUIDE_CLIENTS = Object.entries(GUIDE_LOGINS).map(([name, { scopes }]) => ({
  client_id: name,
  client_secret: "the-secret-from-the-provider",
  redirect_uris: [`${urlOfSubdomain(name)}/oauth2/callback`],
  post_logout_redirect_uris: [`${urlOfSubdomain(name)}/`],
  ...(scopes && { grant_types: ["authorization_code", "refresh_token"] }),
}));

/** A route for a subdomain, and as YAML the first example of docs/guides/oidc-login.md, changed to name that route and our provider. */
function guideLogin([name, extraFields]) {
  const fields = { issuer: DEFAULT_ISSUER, backendRef: { name: "default-provider", port: 80 }, ...extraFields };
  const example = fs.readFileSync(process.env.LOGIN_GUIDE, "utf8").match(/```yaml\n(.*?)```/s)[1]
    .replace("name: login", "name: cart")
    .replaceAll("cart", name)
    .replace(/ {4}issuer: .*/, Object.entries(fields).map(([key, value]) => `    ${key}: ${JSON.stringify(value)}`).join("\n"));
  const spec = { parentRefs: [{ name: "web" }], hostnames: [`${name}.${HOST}`], rules: [{ backendRefs: [{ name: "web", port: 80 }] }] };
  return [object(GATEWAY_API, "HTTPRoute", name, { spec }), example];
}

/** Each entry is an object, or YAML text. */
export function manifests(certificate, key) {
  const provider = { issuer: ISSUER, backendRef: { name: "provider", port: 80 } };
  const listener = { name: "https", port: PORT, protocol: "HTTPS", tls: { certificateRefs: [{ name: "tls" }] } };
  const rules = [
    rule("public"),
    rule("login"),
    rule("dex"),
    rule("dex-offline"),
    rule("dex-staff"),
    rule("api"),
    rule("jobs"),
    rule("grpc", externalAuth("authz-grpc", { protocol: "GRPC", grpc: {}, forwardBody: { maxSize: 100 } })),
    rule("http", externalAuth("authz-http", {
      protocol: "HTTP",
      http: { allowedHeaders: ["x-ext-authz"], allowedResponseHeaders: ["x-ext-authz-check-result"] },
    })),
    rule("proxy", [], "oauth2-proxy"),
    rule("forward-auth"),
    rule("behind-proxy", externalAuth("oauth2-proxy", {
      protocol: "HTTP",
      http: { allowedHeaders: ["cookie"], allowedResponseHeaders: ["x-auth-request-email"] },
    })),
  ];
  return [
    { apiVersion: GATEWAY_API, kind: "GatewayClass", metadata: { name: "meshgate" }, spec: { controllerName: "meshgate.dev/gateway-controller" } },
    object(GATEWAY_API, "Gateway", "web", { spec: { gatewayClassName: "meshgate", listeners: [listener] } }),
    object(GATEWAY_API, "HTTPRoute", "site", { spec: { parentRefs: [{ name: "web" }], hostnames: [HOST], rules } }),
    secret("tls", "kubernetes.io/tls", { "tls.crt": certificate, "tls.key": key }),
    secret("client", "Opaque", { "client-secret": CLIENT.secret, "client-id": "all-hosts" }),
    ...service("provider", new URL(ISSUER).hostname, Number(new URL(ISSUER).port), "node-a"),
    ...service("default-provider", new URL(DEFAULT_ISSUER).hostname, Number(new URL(DEFAULT_ISSUER).port), "node-a"),
    ...service("dex", new URL(DEX_ISSUER).hostname, Number(new URL(DEX_ISSUER).port), "node-a"),
    ...Object.entries(PORTS).flatMap(([name, port]) => service(name, POD, port, "node-b")),
    policy("login", {
      oidc: {
        ...provider,
        clientID: CLIENT.id,
        clientSecretRef: { name: "client" },
        afterLogoutPath: "/public",
        require: [{ claim: "groups", values: ["staff"] }],
        claimsToHeaders: [{ claim: "email", header: "X-Email" }, { claim: "groups", header: "X-Groups" }],
      },
    }),
    ...sharedLogin(provider),
    ...Object.entries(GUIDE_LOGINS).flatMap(guideLogin),
    dexLogin("dex", "@example.com"),
    dexLogin("dex-offline", "@kilgore.trout", ["email", "offline_access"]),
    dexLogin("dex-staff", "@shop.test"),
    policy("forward-auth", {
      externalAuth: {
        backendRef: { name: "oauth2-proxy", port: 80 },
        path: "/proxy/auth",
        signInURL: "/proxy/start?rd=$escaped_request_uri",
        responseHeaders: ["X-Auth-Request-*"],
      },
    }),
    policy("jobs", { jwt: { providers: [{ ...provider, audiences: [AUDIENCE] }], require: [{ claim: "scope", prefixes: ["wr"] }] } }),
    policy("api", {
      jwt: {
        providers: [{ ...provider, audiences: [AUDIENCE] }],
        require: [{ claim: "scope", values: ["read"] }],
        claimsToHeaders: [{ claim: "client_id", header: "X-Client" }],
      },
    }),
  ];
}
