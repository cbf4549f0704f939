# step: targets and references
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"GatewayClass","metadata":{"name":"meshgate"},"spec":{"controllerName":"meshgate.dev/gateway-controller","parametersRef":{"group":"meshgate.dev","kind":"GatewayParameters","name":"shared","namespace":"shop"}}}
---
{"apiVersion":"networking.k8s.io/v1","kind":"IngressClass","metadata":{"name":"meshgate"},"spec":{"controller":"meshgate.dev/ingress-controller","parameters":{"apiGroup":"meshgate.dev","kind":"GatewayParameters","name":"ingress","namespace":"shop","scope":"Namespace"}}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"GatewayParameters","metadata":{"name":"shared","namespace":"shop"},"spec":{"externalBackends":{"enabled":true}}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"GatewayParameters","metadata":{"name":"ingress","namespace":"shop"},"spec":{"externalBackends":{"enabled":true}}}
---
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"Gateway","metadata":{"name":"web","namespace":"shop","generation":2},"spec":{"gatewayClassName":"meshgate","listeners":[{"name":"http","port":8080,"protocol":"HTTP"}]}}
---
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"HTTPRoute","metadata":{"name":"cart","namespace":"shop","generation":4,"labels":{"access":"staff"}},"spec":{"parentRefs":[{"name":"web"}],"hostnames":["cart.shop.example"],"rules":[{"name":"health","backendRefs":[{"name":"cart","port":80}]}]}}
---
{"apiVersion":"networking.k8s.io/v1","kind":"Ingress","metadata":{"name":"blog","namespace":"shop","annotations":{}},"spec":{"ingressClassName":"meshgate","rules":[{"host":"blog.shop.example","http":{"paths":[{"path":"/blog/","pathType":"ImplementationSpecific","backend":{"service":{"name":"cart","port":{"number":80}}}}]}}]}}
---
{"apiVersion":"v1","kind":"Service","metadata":{"name":"cart","namespace":"shop"},"spec":{"clusterIP":"10.96.0.7","selector":{"app":"cart"},"ports":[{"name":"http","port":80,"targetPort":"web"}]}}
---
{"apiVersion":"v1","kind":"Secret","metadata":{"name":"users","namespace":"vault"},"stringData":{"auth":"ada:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ="}}
---
{"apiVersion":"v1","kind":"Secret","metadata":{"name":"users","namespace":"shop"},"stringData":{"passwords":"ada:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ="}}
---
{"apiVersion":"v1","kind":"Secret","metadata":{"name":"keys","namespace":"vault"},"stringData":{"till":"the-api-key"}}
---
{"apiVersion":"v1","kind":"Secret","metadata":{"name":"client","namespace":"vault"},"stringData":{"id":"shop","secret":"the-client-secret"}}
---
{"apiVersion":"v1","kind":"Secret","metadata":{"name":"ca","namespace":"shop"},"stringData":{"ca.crt":"-----BEGIN CERTIFICATE-----\nMIIBkjCCATmgAwIBAgIUIN6KOQW16DaFP0GXBGX+XAtFQm0wCgYIKoZIzj0EAwIw\nFDESMBAGA1UEAwwJYS5leGFtcGxlMB4XDTI3MDEwMTA4NDE0MFoXDTI3MDEzMTA4\nNDE0MFowFDESMBAGA1UEAwwJYS5leGFtcGxlMFkwEwYHKoZIzj0CAQYIKoZIzj0D\nAQcDQgAEyA+PIUug/SNp6XpMp+pntdtTOypJyQgqQuFcxqfxhLp/khvsDhzi7eBP\n2EKPIGsKK6NBvfhm6FEC4JgdOTde86NpMGcwHQYDVR0OBBYEFO/4Zrjhst9TFbrz\nAsJ1BUKhgi4uMB8GA1UdIwQYMBaAFO/4Zrjhst9TFbrzAsJ1BUKhgi4uMA8GA1Ud\nEwEB/wQFMAMBAf8wFAYDVR0RBA0wC4IJYS5leGFtcGxlMAoGCCqGSM49BAMCA0cA\nMEQCIGT+kpUx/mTcVtyTZGnVmVMnED2Krxs6GUIjXmWCqffNAiAQozIoCKg+TGQQ\n3zumK6TVnhnYsrJ+a9esBxDX/qy/0w==\n-----END CERTIFICATE-----\n"}}
---
{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"ca","namespace":"shop"},"data":{"ca.crt":"-----BEGIN CERTIFICATE-----\nMIIBkjCCATmgAwIBAgIUIN6KOQW16DaFP0GXBGX+XAtFQm0wCgYIKoZIzj0EAwIw\nFDESMBAGA1UEAwwJYS5leGFtcGxlMB4XDTI3MDEwMTA4NDE0MFoXDTI3MDEzMTA4\nNDE0MFowFDESMBAGA1UEAwwJYS5leGFtcGxlMFkwEwYHKoZIzj0CAQYIKoZIzj0D\nAQcDQgAEyA+PIUug/SNp6XpMp+pntdtTOypJyQgqQuFcxqfxhLp/khvsDhzi7eBP\n2EKPIGsKK6NBvfhm6FEC4JgdOTde86NpMGcwHQYDVR0OBBYEFO/4Zrjhst9TFbrz\nAsJ1BUKhgi4uMB8GA1UdIwQYMBaAFO/4Zrjhst9TFbrzAsJ1BUKhgi4uMA8GA1Ud\nEwEB/wQFMAMBAf8wFAYDVR0RBA0wC4IJYS5leGFtcGxlMAoGCCqGSM49BAMCA0cA\nMEQCIGT+kpUx/mTcVtyTZGnVmVMnED2Krxs6GUIjXmWCqffNAiAQozIoCKg+TGQQ\n3zumK6TVnhnYsrJ+a9esBxDX/qy/0w==\n-----END CERTIFICATE-----\n"}}
---
{"apiVersion":"v1","kind":"Service","metadata":{"name":"idp","namespace":"login"},"spec":{"ports":[{"name":"a","port":8443},{"name":"b","port":8080}]}}
---
{"apiVersion":"v1","kind":"Service","metadata":{"name":"checker","namespace":"login"},"spec":{"ports":[{"port":80}]}}
---
{"apiVersion":"v1","kind":"Service","metadata":{"name":"checker","namespace":"shop"},"spec":{"ports":[{"port":80}]}}
---
{"apiVersion":"v1","kind":"Service","metadata":{"name":"pages","namespace":"edge"},"spec":{"ports":[{"port":80}]}}
---
{"apiVersion":"gateway.networking.x-k8s.io/v1alpha1","kind":"XBackend","metadata":{"name":"idp","namespace":"login"},"spec":{"type":"ExternalHostname","externalHostname":{"hostname":"one.example"},"port":{"number":443}}}
---
{"apiVersion":"gateway.networking.k8s.io/v1beta1","kind":"ReferenceGrant","metadata":{"name":"shop","namespace":"vault"},"spec":{"from":[{"group":"meshgate.dev","kind":"RoutePolicy","namespace":"shop"}],"to":[{"group":"","kind":"Secret"},{"group":"","kind":"Service"},{"group":"gateway.networking.x-k8s.io","kind":"XBackend"}]}}
---
{"apiVersion":"gateway.networking.k8s.io/v1beta1","kind":"ReferenceGrant","metadata":{"name":"shop","namespace":"login"},"spec":{"from":[{"group":"meshgate.dev","kind":"RoutePolicy","namespace":"shop"}],"to":[{"group":"","kind":"Secret"},{"group":"","kind":"Service"},{"group":"gateway.networking.x-k8s.io","kind":"XBackend"}]}}
---
{"apiVersion":"gateway.networking.k8s.io/v1beta1","kind":"ReferenceGrant","metadata":{"name":"shop","namespace":"edge"},"spec":{"from":[{"group":"meshgate.dev","kind":"RoutePolicy","namespace":"shop"}],"to":[{"group":"","kind":"Secret"},{"group":"","kind":"Service"},{"group":"gateway.networking.x-k8s.io","kind":"XBackend"}]}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"selecting","namespace":"shop","generation":3},"spec":{"targetSelectors":[{"kind":"HTTPRoute","matchLabels":{"tier":"inner"}},{"kind":"Gateway","matchLabels":{"tier":"inner"}}],"addresses":{"allow":["10.0.0.0/8"]}}}
---
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"HTTPRoute","metadata":{"name":"account","namespace":"shop","generation":4},"spec":{"parentRefs":[{"name":"web"}],"hostnames":["account.shop.example"],"rules":[{"name":"health","backendRefs":[{"name":"cart","port":80}]}]}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"account","namespace":"shop","generation":3},"spec":{"targetRefs":[{"kind":"HTTPRoute","name":"account"}],"externalAuth":{"backendRef":{"name":"checker","port":80},"protocol":"GRPC","requestHeaders":["Cookie"],"maxBodySize":"4Ki"},"oidc":{"issuer":"https://one.example/{tenantid}/v2.0","clientIDRef":{"name":"client","namespace":"vault","key":"id"},"tokenEndpointAuthMethod":"client_secret_post","endpoints":{"discovery":"https://one.example/common/.well-known/openid-configuration"},"extraParameters":{"audience":"shop"},"cookieDomain":"shop.example","redirectURI":"https://login.shop.example/done","logoutURL":"https://one.example/logout?client_id=shop","idTokenHeader":"X-Id-Token","require":[{"claim":"tid","values":["ours"]},{"claim":"email","prefixes":["admin@"],"suffixes":["@shop.example"]}]}}}
# step: complete
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"policy","namespace":"shop","generation":3},"spec":{"targetRefs":[{"kind":"HTTPRoute","name":"cart","sectionName":"health"},{"group":"networking.k8s.io","kind":"Ingress","name":"blog"}],"addresses":{"allow":["10.0.0.0/8","fd00::/8"],"deny":["10.1.2.3"]},"maxBodySize":"10Mi","basicAuth":{"secretRef":{"name":"users","namespace":"vault"},"realm":"Staff"},"apiKeys":{"secretRefs":[{"name":"keys","namespace":"vault"}],"from":[{"header":"X-Key","prefix":"Key "},{"cookie":"key"},{"query":"api_key"}],"clientHeader":"X-Client"},"jwt":{"providers":[{"issuer":"https://one.example","audiences":["shop"],"jwks":{"url":"https://one.example/keys?v=2"},"backendRef":{"group":"","kind":"Service","name":"idp","namespace":"login","port":8443},"caCertificateRefs":[{"group":"","kind":"Secret","name":"ca"}]},{"issuer":"two","jwks":{"inline":"{\"keys\": [{\"kty\": \"OKP\", \"crv\": \"Ed25519\", \"x\": \"BwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwc\"}]}"}},{"issuer":"http://idp.login.svc.cluster.local:8080/realms/shop"}],"from":[{"header":"X-Token","prefix":"Token "},{"cookie":"token"},{"query":"token"}],"optional":true,"forwardToken":false,"require":[{"claim":"groups","values":["admin"]},{"claim":"email"}],"claimsToHeaders":[{"claim":"sub","header":"X-User"}]},"oidc":{"issuer":"https://one.example","backendRef":{"group":"gateway.networking.x-k8s.io","kind":"XBackend","name":"idp","namespace":"login"},"caCertificateRefs":[{"group":"","kind":"ConfigMap","name":"ca"}],"clientID":"shop","clientSecretRef":{"name":"client","namespace":"vault","key":"secret"},"scopes":["groups"],"callbackPath":"/login/done","logoutPath":"/logout","afterLogoutPath":"/goodbye?from=logout","cookieDomain":".shop.example","sessionLifetime":"8h","forwardAccessToken":true,"require":[{"claim":"groups","values":["staff"]}],"claimsToHeaders":[{"claim":"email","header":"X-Email"}]},"rateLimits":[{"name":"users","requests":600,"per":"1m","burst":20,"key":{"type":"Claim","name":"sub"},"perRoute":true,"scope":"Peer","mode":"Count"},{"requests":5}],"directResponse":{"status":503,"contentType":"text/html","body":"<h1>Closed</h1>","headers":[{"name":"Retry-After","value":"60"}]},"compression":{"enabled":true,"codings":["br","gzip"],"minSize":"2Ki","types":["text/html"]},"errorPages":[{"codes":[404,"500-599"],"interceptBackend":true,"bodies":[{"contentType":"application/json","body":"{}"}]},{"codes":[403],"backendRef":{"group":"","kind":"Service","name":"pages","namespace":"edge","port":80}}],"requestBuffering":true,"timeouts":{"request":"30s","backendRequest":"10s","idle":"1m","send":"2m"},"sessionCookie":{"path":"/cart","domain":"shop.example","sameSite":"Omit","secure":true,"expires":true},"retry":{"attempts":2,"codes":[503],"backoff":"100ms"},"responseHeaders":{"set":[{"name":"X-Frame-Options","value":"DENY"}],"remove":["Server"]},"backend":{"loadBalancing":{"type":"ConsistentHash","hashKey":{"type":"Cookie","name":"cart-id"}},"slowStart":"30s","healthCheck":{"enabled":true,"path":"/healthz","host":"cart","statuses":[200,"300-399"],"interval":"10s","timeout":"3s","unhealthyThreshold":3,"healthyThreshold":2},"ejection":{"consecutiveFailures":4,"duration":"20s","maxPercent":30},"maxRequestsPerEndpoint":64}}}
# step: variant 1
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"policy","namespace":"shop","generation":3},"spec":{"targetRefs":[{"kind":"HTTPRoute","name":"cart"}],"rewrite":{"regex":"^/old/(.*)","to":"/new/$1?from=$host","keepQuery":false},"redirect":{"regex":"^/docs/(.*)","to":"https://docs.example/$1","keepQuery":true,"statusCode":301},"requestHeaders":{"set":[{"name":"X-Client","template":"$remote_addr"},{"name":"Host","value":"web:8080"}],"remove":["X-Debug"]},"responseHeaders":{"set":[{"name":"X-Host","template":"$host"}]},"successHeaders":[{"name":"Cache-Control","value":"public"},{"name":"X-Uri","template":"$uri"}],"responseBody":{"replace":[{"text":"a","with":"b"}],"onlyFirst":true,"types":["text/css"]},"maxHeadSize":"128Ki","refuseTrace":true,"hideErrors":{"codes":[403,"502-504"],"interceptBackend":true},"corsHandling":"IngressNginx","backend":{"unverifiedTLS":true,"loadBalancing":{"type":"ConsistentHash","hashKey":{"type":"URI"}}}}}
# step: variant 2
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"policy","namespace":"shop","generation":3},"spec":{"targetSelectors":[{"kind":"HTTPRoute","matchLabels":{"access":"staff"},"matchExpressions":[{"key":"tier","operator":"NotIn","values":["public"]}]}],"exemptions":[{"hosts":["*.shop.example"],"methods":["GET"],"paths":[{"type":"Exact","value":"/healthz"},{"value":"/static"}]}],"anyOf":["basicAuth","jwt","externalAuth"],"basicAuth":{"secretRef":{"name":"users","key":"passwords"},"userHeader":"X-User"},"jwt":{"providers":[{"issuer":"https://one.example"}],"require":[{"claim":"sub","prefixes":["repo:shop/"],"suffixes":[":main"]}]},"require":[{"claim":"email","values":["ann@other.example"],"prefixes":["admin@"],"suffixes":["@shop.example"]}],"externalAuth":{"backendRef":{"group":"","kind":"Service","name":"checker","namespace":"login","port":80},"protocol":"ForwardAuth","path":"/check?a=1","host":"checker.example","setHeaders":[{"name":"X-Method","template":"$request_method"},{"name":"X-Site","value":"shop"}],"cookiesOnErrors":false,"responseHeaders":["X-Id-*"],"signInURL":"https://one.example/start?rd=$escaped_request_uri","cache":{"ttl":"1m","headers":["Cookie"],"anyRequest":true}}}}
# step: variant 3
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"policy","namespace":"shop","generation":3},"spec":{"targetRefs":[{"kind":"HTTPRoute","name":"cart"}],"externalAuth":{"backendRef":{"name":"checker","port":80},"protocol":"GRPC","requestHeaders":["Cookie"],"maxBodySize":"4Ki"},"oidc":{"issuer":"https://one.example/{tenantid}/v2.0","clientIDRef":{"name":"client","namespace":"vault","key":"id"},"tokenEndpointAuthMethod":"client_secret_post","endpoints":{"discovery":"https://one.example/common/.well-known/openid-configuration"},"extraParameters":{"audience":"shop"},"cookieDomain":"shop.example","redirectURI":"https://login.shop.example/done","logoutURL":"https://one.example/logout?client_id=shop","idTokenHeader":"X-Id-Token","require":[{"claim":"tid","values":["ours"]},{"claim":"email","prefixes":["admin@"],"suffixes":["@shop.example"]}]}}}
# step: variant 4
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"policy","namespace":"shop","generation":3},"spec":{"targetRefs":[{"kind":"HTTPRoute","name":"cart"}],"oidc":{"issuer":"https://one.example","clientID":"shop","endpoints":{"jwks":"https://one.example/keys","authorization":"https://one.example/login","token":"https://one.example/token","userInfo":"https://one.example/user","endSession":"https://one.example/logout","revocation":"https://one.example/revoke"}}}}
# step: all authentication
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"policy","namespace":"shop","generation":3},"spec":{"targetRefs":[{"kind":"HTTPRoute","name":"cart"}],"addresses":{"allow":["10.0.0.0/8","fd00::/8"],"deny":["10.1.2.3"]},"basicAuth":{"secretRef":{"name":"users","namespace":"vault"},"realm":"Staff"},"apiKeys":{"secretRefs":[{"name":"keys","namespace":"vault"}],"from":[{"header":"X-Key","prefix":"Key "},{"cookie":"key"},{"query":"api_key"}],"clientHeader":"X-Client"},"jwt":{"providers":[{"issuer":"https://id.example","audiences":["shop"]}]},"oidc":{"issuer":"https://id.example","clientID":"shop"},"externalAuth":{"backendRef":{"name":"checker","port":80},"protocol":"IngressNginx"}}}
# step: a route gets a selected label
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"HTTPRoute","metadata":{"name":"cart","namespace":"shop","generation":4,"labels":{"tier":"inner"}},"spec":{"parentRefs":[{"name":"web"}],"hostnames":["cart.shop.example"],"rules":[{"name":"health","backendRefs":[{"name":"cart","port":80}]}]}}
# step: a Gateway gets a selected label
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"Gateway","metadata":{"name":"web","namespace":"shop","labels":{"tier":"inner"}},"spec":{"gatewayClassName":"meshgate","listeners":[{"name":"http","port":8080,"protocol":"HTTP"}]}}
# step: declared and selected targets
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"policy","namespace":"shop","generation":3},"spec":{"targetRefs":[{"kind":"HTTPRoute","name":"absent"},{"kind":"Ingress","name":"blog"}],"targetSelectors":[{"kind":"HTTPRoute","matchLabels":{"access":"staff"}}],"refuseTrace":true}}
# step: an invalid policy with selectors
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"policy","namespace":"shop","generation":3},"spec":{"targetSelectors":[{"kind":"HTTPRoute","matchLabels":{"access":"staff"}}],"addresses":1}}
# step: the client ID changes
{"apiVersion":"v1","kind":"Secret","metadata":{"name":"client","namespace":"vault"},"stringData":{"id":"other"}}
# step: the client ID is missing
{"apiVersion":"v1","kind":"Secret","metadata":{"name":"client","namespace":"vault"},"stringData":{"secret":"a"}}
# step: the authorization service loses its port
{"apiVersion":"v1","kind":"Service","metadata":{"name":"checker","namespace":"shop"},"spec":{"ports":[{"port":81}]}}
# step: a filter names a policy
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"HTTPRoute","metadata":{"name":"cart","namespace":"shop","generation":4,"labels":{"access":"staff"}},"spec":{"parentRefs":[{"name":"web"}],"hostnames":["cart.shop.example"],"rules":[{"name":"health","backendRefs":[{"name":"cart","port":80}],"filters":[{"type":"ExtensionRef","extensionRef":{"group":"meshgate.dev","kind":"RoutePolicy","name":"policy"}}]}]}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"policy","namespace":"shop","generation":3},"spec":{"rewrite":{"to":"/a"}}}
# step: default policies
{"apiVersion":"meshgate.dev/v1alpha1","kind":"GatewayParameters","metadata":{"name":"shared","namespace":"shop"},"spec":{"defaultPolicy":{"name":"policy"}}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"GatewayParameters","metadata":{"name":"ingress","namespace":"shop"},"spec":{"defaultPolicy":{"name":"policy"}}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"policy","namespace":"shop","generation":3},"spec":{"refuseTrace":true,"requestBuffering":false}}
# step: rejected routes
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"HTTPRoute","metadata":{"name":"guarded","namespace":"shop","generation":4,"labels":{"tier":"inner"}},"spec":{"parentRefs":[{"name":"web"}],"hostnames":["guarded.shop.example"],"rules":[{"name":"health","backendRefs":[{"name":"cart","port":80}],"timeouts":{"request":"soon"}}]}}
---
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"HTTPRoute","metadata":{"name":"open","namespace":"shop","generation":4},"spec":{"parentRefs":[{"name":"web"}],"hostnames":["open.shop.example"],"rules":[{"name":"health","backendRefs":[{"name":"cart","port":80}],"timeouts":{"request":"soon"}}]}}
---
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"GRPCRoute","metadata":{"name":"calls","namespace":"shop","generation":4},"spec":{"parentRefs":[{"name":"web"}],"hostnames":["calls.shop.example"],"rules":[{"name":"health","backendRefs":[{"name":"cart","port":80}],"filtres":[]}]}}
---
{"apiVersion":"networking.k8s.io/v1","kind":"Ingress","metadata":{"name":"office","namespace":"shop","annotations":{"nginx.ingress.kubernetes.io/whitelist-source-range":"10.0.0.0/8"}},"spec":{"ingressClassName":"meshgate","rules":[{"host":"blog.shop.example","http":{"paths":[{"path":"/office/","pathType":"ImplementationSpecific","backend":{"service":{"name":"cart","port":{"number":80}}}}]}}],"tls":1}}
# step: invalid policies
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"p0","namespace":"shop"},"spec":{"requestHeaders":{"set":[{"name":"X-A","value":"a","template":"$host"}]}}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"p1","namespace":"shop"},"spec":{"redirect":{"to":"/new","statusCode":200}}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"p2","namespace":"shop"},"spec":{"corsHandling":"nginx"}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"p3","namespace":"shop"},"spec":{"exemptions":[{}],"addresses":{"allow":["10.0.0.0/8"]}}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"p4","namespace":"shop"},"spec":{"exemptions":[{"paths":[]}],"addresses":{"allow":["10.0.0.0/8"]}}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"p5","namespace":"shop"},"spec":{"exemptions":[{"methods":["get"]}],"addresses":{"allow":["10.0.0.0/8"]}}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"p6","namespace":"shop"},"spec":{"require":[{"claim":"email","suffixes":[]}]}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"p7","namespace":"shop"},"spec":{"externalAuth":{"backendRef":{"name":"a","port":80},"cache":{"ttl":"2h"}}}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"p30","namespace":"shop"},"spec":{"jwt":{"providers":[{"issuer":"https://a.example"}],"require":[{"claim":"groups","values":[]}]}}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"p70","namespace":"shop"},"spec":{"rewrite":{"regex":"(","to":"/a"}}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"p71","namespace":"shop"},"spec":{"rewrite":{"to":"https://a.example/"}}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"p72","namespace":"shop"},"spec":{"rewrite":{"to":"/$unknown"}}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"p73","namespace":"shop"},"spec":{"rewrite":{"regex":"^/a/(.*)","to":"/\\1"}}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"p74","namespace":"shop"},"spec":{"rewrite":{"regex":"^/a/(.*)","to":"/$2"}}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"p75","namespace":"shop"},"spec":{"redirect":{"regex":"^https://a.example/(.*)","to":"/$1"}}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"p76","namespace":"shop"},"spec":{"rewrite":{"to":"/a"},"targetRefs":[{"kind":"Ingress","name":"web"}]}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"p77","namespace":"shop"},"spec":{"redirect":{"to":"/a#top"}}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"p78","namespace":"shop"},"spec":{"requestHeaders":{"set":[{"name":"Host","template":"$http_x_host"}]}}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"p79","namespace":"shop"},"spec":{"responseHeaders":{"set":[{"name":"X-A","template":"$1"}]}}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"p80","namespace":"shop"},"spec":{"maxHeadSize":"1Mi"}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"p84","namespace":"shop"},"spec":{"jwt":{"providers":[{"issuer":"https://a.example"}],"claimsToHeaders":[{"claim":"a","header":"Host"}]}}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"p85","namespace":"shop"},"spec":{"jwt":{"providers":[{"issuer":"https://a.example"}],"claimsToHeaders":[{"claim":"a","header":"A"},{"claim":"b","header":"a"}]}}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"p94","namespace":"shop"},"spec":{"responseHeaders":{"set":[{"name":"A","value":"a"}],"remove":["a"]}}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"p97","namespace":"shop"},"spec":{"exemptions":[{"paths":[{"value":"/static/*"}]}],"addresses":{"allow":["10.0.0.0/8"]}}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"p98","namespace":"shop"},"spec":{"anyOf":["addresses","jwt"],"addresses":{"allow":["10.0.0.0/8"]}}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"p99","namespace":"shop"},"spec":{"anyOf":["addresses","basicAuth"],"addresses":{"deny":["10.0.0.0/8"]},"basicAuth":{"secretRef":{"name":"a"}}}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"p100","namespace":"shop"},"spec":{"externalAuth":{"backendRef":{"name":"a","port":80},"protocol":"GRPC","signInURL":"/login"}}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"p101","namespace":"shop"},"spec":{"externalAuth":{"backendRef":{"name":"a","port":80},"responseHeaders":["*"]}}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"p102","namespace":"shop"},"spec":{"oidc":{"issuer":"https://a.example","clientID":"a","redirectURI":"https://b.example/done"}}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"p103","namespace":"shop"},"spec":{"oidc":{"issuer":"https://a.example","clientID":"a","endpoints":{"token":"http://a.example/t"}}}}
