# step: the demo
{"apiVersion":"v1","kind":"Namespace","metadata":{"name":"edge","labels":{"meshgate.dev/team":"platform"}}}
---
{"apiVersion":"v1","kind":"Namespace","metadata":{"name":"certs","labels":{"meshgate.dev/team":"platform"}}}
---
{"apiVersion":"v1","kind":"Namespace","metadata":{"name":"shop","labels":{"meshgate.dev/team":"shop","meshgate.dev/edge-access":"true"}}}
---
{"apiVersion":"v1","kind":"Namespace","metadata":{"name":"team-b","labels":{"meshgate.dev/team":"b"}}}
---
{"apiVersion":"v1","kind":"Namespace","metadata":{"name":"legacy","labels":{"meshgate.dev/team":"legacy"}}}
---
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"GatewayClass","metadata":{"name":"meshgate"},"spec":{"controllerName":"meshgate.dev/gateway-controller"}}
---
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"Gateway","metadata":{"name":"web","namespace":"edge"},"spec":{"gatewayClassName":"meshgate","listeners":[{"name":"http","port":8080,"protocol":"HTTP","hostname":"shop.example","allowedRoutes":{"namespaces":{"from":"Selector","selector":{"matchLabels":{"meshgate.dev/edge-access":"true"}}}}},{"name":"https","port":8443,"protocol":"HTTPS","hostname":"shop.example","tls":{"mode":"Terminate","certificateRefs":[{"name":"shop-tls","namespace":"certs"}]},"allowedRoutes":{"namespaces":{"from":"Selector","selector":{"matchLabels":{"meshgate.dev/edge-access":"true"}}}}}]}}
---
{"apiVersion":"gateway.networking.k8s.io/v1beta1","kind":"ReferenceGrant","metadata":{"name":"edge-may-use-shop-tls","namespace":"certs"},"spec":{"from":[{"group":"gateway.networking.k8s.io","kind":"Gateway","namespace":"edge"}],"to":[{"group":"","kind":"Secret","name":"shop-tls"}]}}
---
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"Gateway","metadata":{"name":"api","namespace":"team-b"},"spec":{"gatewayClassName":"meshgate","listeners":[{"name":"http","port":8080,"protocol":"HTTP","hostname":"*.api.example"}]}}
---
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"HTTPRoute","metadata":{"name":"storefront","namespace":"shop"},"spec":{"parentRefs":[{"name":"web","namespace":"edge"}],"hostnames":["shop.example"],"rules":[{"name":"front","matches":[{"path":{"type":"PathPrefix","value":"/"}}],"backendRefs":[{"name":"storefront","port":80}]}]}}
---
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"HTTPRoute","metadata":{"name":"cart","namespace":"shop"},"spec":{"parentRefs":[{"name":"web","namespace":"edge"}],"hostnames":["shop.example"],"rules":[{"name":"health","matches":[{"path":{"type":"Exact","value":"/cart/health"}}],"filters":[{"type":"ResponseHeaderModifier","responseHeaderModifier":{"set":[{"name":"Cache-Control","value":"no-store"}]}}],"backendRefs":[{"name":"cart","port":80}]},{"name":"cart","matches":[{"path":{"type":"PathPrefix","value":"/cart"}}],"timeouts":{"request":"10s","backendRequest":"3s"},"backendRefs":[{"name":"cart","port":80}]}]}}
---
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"HTTPRoute","metadata":{"name":"checkout-canary","namespace":"shop"},"spec":{"parentRefs":[{"name":"web","namespace":"edge"}],"hostnames":["shop.example"],"rules":[{"name":"asked-for","matches":[{"path":{"type":"PathPrefix","value":"/checkout"},"headers":[{"name":"x-canary","value":"always"}]}],"backendRefs":[{"name":"checkout-canary","port":80}]},{"name":"split","matches":[{"path":{"type":"PathPrefix","value":"/checkout"}}],"backendRefs":[{"name":"checkout","port":80,"weight":80},{"name":"checkout-canary","port":80,"weight":20}]}]}}
---
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"HTTPRoute","metadata":{"name":"products","namespace":"shop"},"spec":{"parentRefs":[{"name":"web","namespace":"edge"}],"hostnames":["shop.example"],"rules":[{"name":"product-page","matches":[{"path":{"type":"RegularExpression","value":"/products/[0-9]+(/reviews)?"},"method":"GET"}],"filters":[{"type":"RequestHeaderModifier","requestHeaderModifier":{"set":[{"name":"X-Page","value":"product"}]}}],"backendRefs":[{"name":"storefront","port":80}]},{"name":"search","matches":[{"path":{"type":"Exact","value":"/search"},"queryParams":[{"name":"beta","value":"1"}]}],"backendRefs":[{"name":"checkout-canary","port":80}]}]}}
---
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"HTTPRoute","metadata":{"name":"moved","namespace":"shop"},"spec":{"parentRefs":[{"name":"web","namespace":"edge"}],"hostnames":["shop.example"],"rules":[{"name":"old-cart","matches":[{"path":{"type":"PathPrefix","value":"/basket"}}],"filters":[{"type":"URLRewrite","urlRewrite":{"path":{"type":"ReplacePrefixMatch","replacePrefixMatch":"/cart"}}}],"backendRefs":[{"name":"cart","port":80}]},{"name":"old-shop","matches":[{"path":{"type":"PathPrefix","value":"/old"}}],"filters":[{"type":"RequestRedirect","requestRedirect":{"statusCode":301,"path":{"type":"ReplacePrefixMatch","replacePrefixMatch":"/"}}}]}]}}
---
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"HTTPRoute","metadata":{"name":"account-to-https","namespace":"shop"},"spec":{"parentRefs":[{"name":"web","namespace":"edge","sectionName":"http"}],"hostnames":["shop.example"],"rules":[{"matches":[{"path":{"type":"PathPrefix","value":"/account"}}],"filters":[{"type":"RequestRedirect","requestRedirect":{"scheme":"https","port":8443,"statusCode":308}}]}]}}
---
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"HTTPRoute","metadata":{"name":"echo","namespace":"team-b"},"spec":{"parentRefs":[{"name":"api"}],"rules":[{"backendRefs":[{"name":"echo","port":80}]}]}}
---
{"apiVersion":"networking.k8s.io/v1","kind":"IngressClass","metadata":{"name":"meshgate"},"spec":{"controller":"meshgate.dev/ingress-controller"}}
---
{"apiVersion":"networking.k8s.io/v1","kind":"Ingress","metadata":{"name":"intranet","namespace":"legacy"},"spec":{"ingressClassName":"meshgate","defaultBackend":{"service":{"name":"intranet","port":{"number":80}}},"rules":[{"host":"intranet.example","http":{"paths":[{"path":"/wiki","pathType":"Prefix","backend":{"service":{"name":"intranet","port":{"name":"http"}}}},{"path":"/login","pathType":"Exact","backend":{"service":{"name":"intranet","port":{"number":80}}}}]}}]}}
---
{"apiVersion":"v1","kind":"Service","metadata":{"name":"storefront","namespace":"shop"},"spec":{"selector":{"app":"storefront"},"ports":[{"name":"http","port":80,"targetPort":9080}]}}
---
{"apiVersion":"discovery.k8s.io/v1","kind":"EndpointSlice","metadata":{"name":"storefront-1","namespace":"shop","labels":{"kubernetes.io/service-name":"storefront"}},"addressType":"IPv4","ports":[{"name":"http","port":9080,"protocol":"TCP"}],"endpoints":[{"addresses":["127.1.0.11"],"nodeName":"node-a","conditions":{"ready":true},"targetRef":{"kind":"Pod","name":"storefront-a"}},{"addresses":["127.2.0.11"],"nodeName":"node-b","conditions":{"ready":true},"targetRef":{"kind":"Pod","name":"storefront-b"}}]}
---
{"apiVersion":"v1","kind":"Service","metadata":{"name":"cart","namespace":"shop"},"spec":{"selector":{"app":"cart"},"ports":[{"name":"http","port":80,"targetPort":9080}]}}
---
{"apiVersion":"discovery.k8s.io/v1","kind":"EndpointSlice","metadata":{"name":"cart-1","namespace":"shop","labels":{"kubernetes.io/service-name":"cart"}},"addressType":"IPv4","ports":[{"name":"http","port":9080,"protocol":"TCP"}],"endpoints":[{"addresses":["127.2.0.12"],"nodeName":"node-b","conditions":{"ready":true},"targetRef":{"kind":"Pod","name":"cart-b"}}]}
---
{"apiVersion":"v1","kind":"Service","metadata":{"name":"checkout","namespace":"shop"},"spec":{"selector":{"app":"checkout"},"ports":[{"name":"http","port":80,"targetPort":9080}]}}
---
{"apiVersion":"discovery.k8s.io/v1","kind":"EndpointSlice","metadata":{"name":"checkout-1","namespace":"shop","labels":{"kubernetes.io/service-name":"checkout"}},"addressType":"IPv4","ports":[{"name":"http","port":9080,"protocol":"TCP"}],"endpoints":[{"addresses":["127.3.0.13"],"nodeName":"node-c","conditions":{"ready":true},"targetRef":{"kind":"Pod","name":"checkout-c"}}]}
---
{"apiVersion":"v1","kind":"Service","metadata":{"name":"checkout-canary","namespace":"shop"},"spec":{"selector":{"app":"checkout-canary"},"ports":[{"name":"http","port":80,"targetPort":9080}]}}
---
{"apiVersion":"discovery.k8s.io/v1","kind":"EndpointSlice","metadata":{"name":"checkout-canary-1","namespace":"shop","labels":{"kubernetes.io/service-name":"checkout-canary"}},"addressType":"IPv4","ports":[{"name":"http","port":9080,"protocol":"TCP"}],"endpoints":[{"addresses":["127.1.0.14"],"nodeName":"node-a","conditions":{"ready":true},"targetRef":{"kind":"Pod","name":"checkout-canary-a"}}]}
---
{"apiVersion":"v1","kind":"Service","metadata":{"name":"echo","namespace":"team-b"},"spec":{"selector":{"app":"echo"},"ports":[{"name":"http","port":80,"targetPort":9080}]}}
---
{"apiVersion":"discovery.k8s.io/v1","kind":"EndpointSlice","metadata":{"name":"echo-1","namespace":"team-b","labels":{"kubernetes.io/service-name":"echo"}},"addressType":"IPv4","ports":[{"name":"http","port":9080,"protocol":"TCP"}],"endpoints":[{"addresses":["127.1.0.15"],"nodeName":"node-a","conditions":{"ready":true},"targetRef":{"kind":"Pod","name":"echo-a"}},{"addresses":["127.2.0.15"],"nodeName":"node-b","conditions":{"ready":true},"targetRef":{"kind":"Pod","name":"echo-b"}},{"addresses":["127.3.0.15"],"nodeName":"node-c","conditions":{"ready":true},"targetRef":{"kind":"Pod","name":"echo-c"}}]}
---
{"apiVersion":"v1","kind":"Service","metadata":{"name":"intranet","namespace":"legacy"},"spec":{"selector":{"app":"intranet"},"ports":[{"name":"http","port":80,"targetPort":9080}]}}
---
{"apiVersion":"discovery.k8s.io/v1","kind":"EndpointSlice","metadata":{"name":"intranet-1","namespace":"legacy","labels":{"kubernetes.io/service-name":"intranet"}},"addressType":"IPv4","ports":[{"name":"http","port":9080,"protocol":"TCP"}],"endpoints":[{"addresses":["127.3.0.16"],"nodeName":"node-c","conditions":{"ready":true},"targetRef":{"kind":"Pod","name":"intranet-c"}}]}
---
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"Gateway","metadata":{"name":"portal","namespace":"team-b"},"spec":{"gatewayClassName":"meshgate","listeners":[{"name":"http","port":8090,"protocol":"HTTP"}]}}
---
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"HTTPRoute","metadata":{"name":"portal","namespace":"team-b"},"spec":{"parentRefs":[{"name":"portal"}],"rules":[{"name":"private","backendRefs":[{"name":"account","port":80}]},{"name":"limited","matches":[{"path":{"type":"PathPrefix","value":"/limited"}}],"backendRefs":[{"name":"echo","port":80}]}]}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"login","namespace":"team-b"},"spec":{"targetRefs":[{"kind":"HTTPRoute","name":"portal","sectionName":"private"}],"oidc":{"issuer":"http://127.1.0.20:9090","backendRef":{"name":"identity-provider","port":80},"clientID":"portal","claimsToHeaders":[{"claim":"email","header":"X-Email"}]}}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"limit","namespace":"team-b"},"spec":{"targetRefs":[{"kind":"HTTPRoute","name":"portal","sectionName":"limited"}],"rateLimits":[{"requests":5,"per":"1m","key":{"type":"Global"}}]}}
---
{"apiVersion":"v1","kind":"Service","metadata":{"name":"account","namespace":"team-b"},"spec":{"ports":[{"name":"http","port":80,"targetPort":9080}]}}
---
{"apiVersion":"discovery.k8s.io/v1","kind":"EndpointSlice","metadata":{"name":"account-1","namespace":"team-b","labels":{"kubernetes.io/service-name":"account"}},"addressType":"IPv4","ports":[{"name":"http","port":9080,"protocol":"TCP"}],"endpoints":[{"addresses":["127.2.0.16"],"nodeName":"node-b","conditions":{"ready":true},"targetRef":{"kind":"Pod","name":"account-b"}}]}
---
{"apiVersion":"v1","kind":"Service","metadata":{"name":"identity-provider","namespace":"team-b"},"spec":{"ports":[{"name":"http","port":80,"targetPort":9090}]}}
---
{"apiVersion":"discovery.k8s.io/v1","kind":"EndpointSlice","metadata":{"name":"identity-provider-1","namespace":"team-b","labels":{"kubernetes.io/service-name":"identity-provider"}},"addressType":"IPv4","ports":[{"name":"http","port":9090,"protocol":"TCP"}],"endpoints":[{"addresses":["127.1.0.20"],"nodeName":"node-a","conditions":{"ready":true},"targetRef":{"kind":"Pod","name":"identity-provider-a"}}]}
---
{"apiVersion":"v1","kind":"Secret","metadata":{"name":"shop-tls","namespace":"certs"},"type":"kubernetes.io/tls","data":{"tls.crt":"LS0tLS1CRUdJTiBDRVJUSUZJQ0FURS0tLS0tCk1JSUJ0RENDQVZxZ0F3SUJBZ0lVWE9IejlvWk9oL1EydUVDUU5ISDJUaFlIblZnd0NnWUlLb1pJemowRUF3SXcKSXpFaE1COEdBMVVFQXd3WWMyaHZjQzVsZUdGdGNHeGxJQ2hrWlcxdklHOXViSGtwTUI0WERUSTJNVEV5TXpJdwpNakUxTVZvWERUTTJNVEV5TURJd01qRTFNVm93SXpFaE1COEdBMVVFQXd3WWMyaHZjQzVsZUdGdGNHeGxJQ2hrClpXMXZJRzl1YkhrcE1Ga3dFd1lIS29aSXpqMENBUVlJS29aSXpqMERBUWNEUWdBRTl4cjh4QzZEQ29yT2pFNGkKM1Y5ZG1VbFpWd3kwQmttN3VJVkVVOXArcUFORnVMSnBkLy90RDFBaGRKK2FYRjNDaE1yZWJoMm55ZHFIaU9SRgprdkdLMDZOc01Hb3dIUVlEVlIwT0JCWUVGTk5ZekM1V0NVZUdOc3R2ampHaE5panVaQml4TUI4R0ExVWRJd1FZCk1CYUFGTk5ZekM1V0NVZUdOc3R2ampHaE5panVaQml4TUE4R0ExVWRFd0VCL3dRRk1BTUJBZjh3RndZRFZSMFIKQkJBd0RvSU1jMmh2Y0M1bGVHRnRjR3hsTUFvR0NDcUdTTTQ5QkFNQ0EwZ0FNRVVDSUhzcTBtelNNc1BxNUFBUQpjTVROMFJRbzdSMTBIYVpxR2ltbCtPSnh3WXlNQWlFQWtVWlQza0d5OGVmMFJ1Rkc5UlpYL1lvT1o2QTBxVG1VCkdyRzBEaEN6czBNPQotLS0tLUVORCBDRVJUSUZJQ0FURS0tLS0tCg==","tls.key":"LS0tLS1CRUdJTiBQUklWQVRFIEtFWS0tLS0tCk1JR0hBZ0VBTUJNR0J5cUdTTTQ5QWdFR0NDcUdTTTQ5QXdFSEJHMHdhd0lCQVFRZzZzeGM3YjF2M2lyZHV0dncKbm41N3JEQk5Vd01GS2cyanVhZU1lVUZjS3hHaFJBTkNBQVQzR3Z6RUxvTUtpczZNVGlMZFgxMlpTVmxYRExRRwpTYnU0aFVSVDJuNm9BMFc0c21sMy8rMFBVQ0YwbjVwY1hjS0V5dDV1SGFmSjJvZUk1RVdTOFlyVAotLS0tLUVORCBQUklWQVRFIEtFWS0tLS0tCg=="}}
# step: example authorization
{"apiVersion":"meshgate.dev/v1alpha1","kind":"AuthorizationPolicy","metadata":{"name":"cart","namespace":"meshgate-example"},"spec":{"targetRefs":[{"kind":"Pod","selector":{"matchLabels":{"app":"cart"}}}],"rules":[{"sources":[{"type":"ServiceAccount","serviceAccount":{"name":"web"}}],"httpAttributes":{"methods":["GET"]}},{"sources":[{"type":"Gateway","gateway":{"name":"web"}}]}]}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"AuthorizationPolicy","metadata":{"name":"web","namespace":"meshgate-example"},"spec":{"targetRefs":[{"kind":"Gateway","name":"web"}],"rules":[{"httpAttributes":{"paths":[{"value":"/shop"},{"value":"/static"}]}}]}}
# step: example gateway
{"apiVersion":"v1","kind":"Namespace","metadata":{"name":"meshgate-example"}}
---
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"Gateway","metadata":{"name":"web","namespace":"meshgate-example"},"spec":{"gatewayClassName":"meshgate","listeners":[{"name":"http","port":80,"protocol":"HTTP"}]}}
---
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"HTTPRoute","metadata":{"name":"echo","namespace":"meshgate-example"},"spec":{"parentRefs":[{"name":"web"}],"hostnames":["echo.example"],"rules":[{"backendRefs":[{"name":"echo","port":80}]}]}}
---
{"apiVersion":"v1","kind":"Service","metadata":{"name":"echo","namespace":"meshgate-example"},"spec":{"selector":{"app":"echo"},"ports":[{"port":80,"targetPort":3000}]}}
---
{"apiVersion":"apps/v1","kind":"Deployment","metadata":{"name":"echo","namespace":"meshgate-example"},"spec":{"replicas":2,"selector":{"matchLabels":{"app":"echo"}},"template":{"metadata":{"labels":{"app":"echo"}},"spec":{"containers":[{"name":"echo","image":"registry.k8s.io/gateway-api/echo-basic:v1.5.1","ports":[{"containerPort":3000}],"env":[{"name":"POD_NAME","valueFrom":{"fieldRef":{"fieldPath":"metadata.name"}}},{"name":"NAMESPACE","valueFrom":{"fieldRef":{"fieldPath":"metadata.namespace"}}}]}]}}}}
# step: example ingress
{"apiVersion":"networking.k8s.io/v1","kind":"Ingress","metadata":{"name":"echo","namespace":"meshgate-example"},"spec":{"ingressClassName":"meshgate","rules":[{"host":"ingress.example","http":{"paths":[{"path":"/","pathType":"Prefix","backend":{"service":{"name":"echo","port":{"number":80}}}}]}}]}}
# step: example parameters
{"apiVersion":"meshgate.dev/v1alpha1","kind":"GatewayParameters","metadata":{"name":"internal","namespace":"meshgate-example"},"spec":{"service":{"loadBalancerClass":"example.com/internal"},"trustedProxies":["10.0.0.0/8"],"accessLog":false,"timeouts":{"idle":"10m"}}}
---
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"Gateway","metadata":{"name":"internal","namespace":"meshgate-example"},"spec":{"gatewayClassName":"meshgate","infrastructure":{"parametersRef":{"group":"meshgate.dev","kind":"GatewayParameters","name":"internal"}},"listeners":[{"name":"http","port":80,"protocol":"HTTP"}]}}
# step: example route-policy
{"apiVersion":"v1","kind":"Secret","metadata":{"name":"echo-clients","namespace":"meshgate-example"},"stringData":{"mobile-app":"replace-with-a-random-key"}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"echo","namespace":"meshgate-example"},"spec":{"targetRefs":[{"kind":"HTTPRoute","name":"echo"}],"apiKeys":{"secretRefs":[{"name":"echo-clients"}]},"rateLimits":[{"requests":5,"per":"1h","key":{"type":"APIKey"}}]}}
# step: example streams
{"apiVersion":"v1","kind":"Namespace","metadata":{"name":"data"}}
---
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"GatewayClass","metadata":{"name":"meshgate"},"spec":{"controllerName":"meshgate.dev/gateway-controller"}}
---
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"Gateway","metadata":{"name":"streams","namespace":"data"},"spec":{"gatewayClassName":"meshgate","listeners":[{"name":"through","port":5433,"protocol":"TLS","hostname":"*.db.example.com","tls":{"mode":"Passthrough"}},{"name":"ends","port":5433,"protocol":"TLS","hostname":"reports.db.example.com","tls":{"mode":"Terminate","certificateRefs":[{"name":"reports"}]}},{"name":"queue","port":5672,"protocol":"TCP"},{"name":"dns-tcp","port":53,"protocol":"TCP"},{"name":"dns","port":53,"protocol":"UDP"}]}}
---
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"TLSRoute","metadata":{"name":"orders","namespace":"data"},"spec":{"parentRefs":[{"name":"streams","sectionName":"through"}],"hostnames":["orders.db.example.com"],"rules":[{"backendRefs":[{"name":"orders","port":5432}]}]}}
---
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"TLSRoute","metadata":{"name":"reports","namespace":"data"},"spec":{"parentRefs":[{"name":"streams","sectionName":"ends"}],"hostnames":["reports.db.example.com"],"rules":[{"backendRefs":[{"name":"reports","port":5432,"weight":90},{"name":"reports-next","port":5432,"weight":10}]}]}}
---
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"TCPRoute","metadata":{"name":"queue","namespace":"data"},"spec":{"parentRefs":[{"name":"streams","sectionName":"queue"}],"rules":[{"backendRefs":[{"name":"queue","port":5672}]}]}}
---
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"TCPRoute","metadata":{"name":"dns","namespace":"data"},"spec":{"parentRefs":[{"name":"streams","sectionName":"dns-tcp"}],"rules":[{"backendRefs":[{"name":"dns","port":53}]}]}}
---
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"UDPRoute","metadata":{"name":"dns","namespace":"data"},"spec":{"parentRefs":[{"name":"streams","sectionName":"dns"}],"rules":[{"backendRefs":[{"name":"dns","port":53}]}]}}
# step: guide addresses 1
{"apiVersion":"meshgate.dev/v1alpha1","kind":"GatewayParameters","metadata":{"name":"ingress","namespace":"meshgate-system"},"spec":{"service":{"name":"ingress","annotations":{"service.beta.kubernetes.io/aws-load-balancer-scheme":"internet-facing"},"loadBalancerSourceRanges":["198.51.100.0/24"],"keepWithoutIngresses":true}}}
---
{"apiVersion":"networking.k8s.io/v1","kind":"IngressClass","metadata":{"name":"meshgate"},"spec":{"controller":"meshgate.dev/ingress-controller","parameters":{"apiGroup":"meshgate.dev","kind":"GatewayParameters","name":"ingress","scope":"Namespace","namespace":"meshgate-system"}}}
# step: guide ambient 1
{"apiVersion":"meshgate.dev/v1alpha1","kind":"AuthorizationPolicy","metadata":{"name":"cart-scraper","namespace":"shop"},"spec":{"targetRefs":[{"kind":"Pod","selector":{"matchLabels":{"app":"cart"}}}],"rules":[{"sources":[{"type":"ServiceAccount","serviceAccount":{"namespace":"monitoring","name":"prometheus"}}]},{"httpAttributes":{"paths":[{"value":"/"}]}}]}}
# step: guide authorization 1
{"apiVersion":"meshgate.dev/v1alpha1","kind":"AuthorizationPolicy","metadata":{"name":"web","namespace":"edge"},"spec":{"targetRefs":[{"kind":"Gateway","name":"web"}],"rules":[{"httpAttributes":{"paths":[{"value":"/cart"},{"value":"/checkout"}]}}]}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"AuthorizationPolicy","metadata":{"name":"cart","namespace":"shop"},"spec":{"targetRefs":[{"kind":"Pod","selector":{"matchLabels":{"app":"cart"}}}],"rules":[{"sources":[{"type":"ServiceAccount","serviceAccount":{"name":"web"}}]},{"sources":[{"type":"Gateway","gateway":{"name":"web","namespace":"edge"}}],"httpAttributes":{"methods":["GET"]}}]}}
---
{"apiVersion":"v1","kind":"Pod","metadata":{"name":"cart-b","namespace":"shop","labels":{"app":"cart"}},"spec":{"nodeName":"node-b"},"status":{"phase":"Running","podIP":"127.2.0.12"}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"AuthorizationPolicy","metadata":{"name":"admin","namespace":"edge"},"spec":{"action":"DENY","targetRefs":[{"kind":"Gateway","name":"web"}],"rules":[{"networkAttributes":{"ports":[8080,8443]},"httpAttributes":{"paths":[{"value":"/admin"}],"notPaths":[{"value":"/admin/health"}]}}]}}
# step: guide backends 1
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"by-user","namespace":"shop"},"spec":{"targetRefs":[{"kind":"HTTPRoute","name":"storefront"}],"backend":{"loadBalancing":{"type":"ConsistentHash","hashKey":{"type":"Header","name":"X-User"}}}}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"cart-backend","namespace":"shop"},"spec":{"targetRefs":[{"kind":"HTTPRoute","name":"cart"}],"backend":{"slowStart":"30s","healthCheck":{"path":"/healthz","interval":"5s"},"ejection":{"consecutiveFailures":3,"duration":"30s"},"maxRequestsPerEndpoint":100}}}
# step: guide canaries 1
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"HTTPRoute","metadata":{"name":"orders","namespace":"shop"},"spec":{"parentRefs":[{"name":"web","namespace":"edge"}],"hostnames":["shop.example"],"rules":[{"matches":[{"path":{"value":"/orders"},"headers":[{"name":"X-Canary","value":"always"}]}],"backendRefs":[{"name":"checkout-canary","port":80}]},{"matches":[{"path":{"value":"/orders"}}],"backendRefs":[{"name":"checkout","port":80,"weight":90},{"name":"checkout-canary","port":80,"weight":10}]}]}}
# step: guide canaries 2
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"HTTPRoute","metadata":{"name":"orders","namespace":"shop"},"spec":{"parentRefs":[{"name":"web","namespace":"edge"}],"hostnames":["shop.example"],"rules":[{"matches":[{"path":{"value":"/orders"}}],"filters":[{"type":"RequestMirror","requestMirror":{"backendRef":{"name":"checkout-canary","port":80},"percent":100}}],"backendRefs":[{"name":"checkout","port":80}]}]}}
# step: guide compression 1
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"compress","namespace":"edge"},"spec":{"targetRefs":[{"kind":"Gateway","name":"web"}],"compression":{"codings":["gzip"],"minSize":100}}}
# step: guide edge-nodes 1
{"apiVersion":"meshgate.dev/v1alpha1","kind":"GatewayParameters","metadata":{"name":"edge","namespace":"meshgate-system"},"spec":{"nodeSelector":{"matchLabels":{"node-restriction.kubernetes.io/edge":"true"}}}}
---
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"GatewayClass","metadata":{"name":"edge"},"spec":{"controllerName":"meshgate.dev/gateway-controller","parametersRef":{"group":"meshgate.dev","kind":"GatewayParameters","name":"edge","namespace":"meshgate-system"}}}
# step: guide external-auth 1
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"ask-login","namespace":"shop"},"spec":{"targetRefs":[{"kind":"HTTPRoute","name":"cart"}],"externalAuth":{"backendRef":{"name":"storefront","port":80},"path":"/oauth2/auth","signInURL":"https://$host/oauth2/start?rd=$escaped_request_uri","responseHeaders":["X-Auth-Request-*","Date"],"cache":{"ttl":"30s"}}}}
---
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"HTTPRoute","metadata":{"name":"orders","namespace":"shop"},"spec":{"parentRefs":[{"name":"web","namespace":"edge"}],"hostnames":["shop.example"],"rules":[{"matches":[{"path":{"value":"/orders"}}],"filters":[{"type":"ExternalAuth","externalAuth":{"protocol":"HTTP","backendRef":{"name":"storefront","port":80},"http":{"allowedHeaders":["Cookie"],"allowedResponseHeaders":["X-Auth-Request-User","Date"]}}}],"backendRefs":[{"name":"checkout","port":80}]}]}}
# step: guide external-auth 2
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"ask-login","namespace":"shop"},"spec":{"targetRefs":[{"kind":"HTTPRoute","name":"cart"}],"externalAuth":{"backendRef":{"name":"storefront","port":80},"path":"/oauth2/auth","signInURL":"https://$host/oauth2/start?rd=$escaped_request_uri","responseHeaders":["X-Auth-Request-*","Date"],"cache":{"ttl":"30s"}}}}
---
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"HTTPRoute","metadata":{"name":"orders","namespace":"shop"},"spec":{"parentRefs":[{"name":"web","namespace":"edge"}],"hostnames":["shop.example"],"rules":[{"matches":[{"path":{"value":"/orders"}}],"filters":[{"type":"ExternalAuth","externalAuth":{"protocol":"GRPC","backendRef":{"name":"authz","port":9191},"grpc":{},"forwardBody":{"maxSize":8192}}}],"backendRefs":[{"name":"checkout","port":80}]}]}}
---
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"Gateway","metadata":{"name":"protected","namespace":"shop"},"spec":{"gatewayClassName":"meshgate","listeners":[{"name":"http","port":8080,"protocol":"HTTP","filters":{"requests":[{"type":"ExternalAuth","externalAuth":{"protocol":"GRPC","backendRef":{"name":"authz","port":9191},"grpc":{}}}]}}]}}
# step: guide external-backends 1
{"apiVersion":"meshgate.dev/v1alpha1","kind":"GatewayParameters","metadata":{"name":"outside","namespace":"edge"},"spec":{"externalBackends":{"enabled":true}}}
---
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"GatewayClass","metadata":{"name":"outside"},"spec":{"controllerName":"meshgate.dev/gateway-controller","parametersRef":{"group":"meshgate.dev","kind":"GatewayParameters","name":"outside","namespace":"edge"}}}
---
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"Gateway","metadata":{"name":"web","namespace":"shop"},"spec":{"gatewayClassName":"outside","listeners":[{"name":"http","port":80,"protocol":"HTTP"}]}}
---
{"apiVersion":"gateway.networking.x-k8s.io/v1alpha1","kind":"XBackend","metadata":{"name":"payments","namespace":"shop"},"spec":{"type":"ExternalHostname","externalHostname":{"hostname":"api.payments.example"},"port":{"number":443},"tls":{"mode":"ServerOnly","validation":{"hostname":"api.payments.example","wellKnownCACertificates":"System"}}}}
---
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"HTTPRoute","metadata":{"name":"payments","namespace":"shop"},"spec":{"parentRefs":[{"name":"web"}],"hostnames":["shop.example"],"rules":[{"matches":[{"path":{"value":"/pay"}}],"filters":[{"type":"URLRewrite","urlRewrite":{"hostname":"api.payments.example"}}],"backendRefs":[{"group":"gateway.networking.x-k8s.io","kind":"XBackend","name":"payments"}]}]}}
# step: guide flagger 1
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"HTTPRoute","metadata":{"name":"release","namespace":"shop"},"spec":{"parentRefs":[{"name":"web","namespace":"edge"}],"hostnames":["shop.example"],"rules":[{"matches":[{"path":{"value":"/orders"}}],"timeouts":{"request":"500ms"},"backendRefs":[{"name":"checkout-canary","port":80}]}]}}
# step: guide grpc 1
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"Gateway","metadata":{"name":"grpc","namespace":"shop"},"spec":{"gatewayClassName":"meshgate","listeners":[{"name":"grpc","port":9000,"protocol":"HTTP"}]}}
---
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"GRPCRoute","metadata":{"name":"authz","namespace":"shop"},"spec":{"parentRefs":[{"name":"grpc"}],"rules":[{"matches":[{"method":{"service":"envoy.service.auth.v3.Authorization","method":"Check"}}],"backendRefs":[{"name":"authz","port":9191}]}]}}
# step: guide http-routing 1
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"HTTPRoute","metadata":{"name":"orders","namespace":"shop"},"spec":{"parentRefs":[{"name":"web","namespace":"edge"}],"hostnames":["shop.example"],"rules":[{"matches":[{"path":{"type":"PathPrefix","value":"/orders"},"method":"GET","headers":[{"name":"X-Version","value":"2"}],"queryParams":[{"name":"state","value":"open"}]}],"backendRefs":[{"name":"checkout","port":80}]}]}}
---
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"HTTPRoute","metadata":{"name":"renamed","namespace":"shop"},"spec":{"parentRefs":[{"name":"web","namespace":"edge"}],"hostnames":["shop.example"],"rules":[{"matches":[{"path":{"value":"/trolley"}}],"filters":[{"type":"RequestRedirect","requestRedirect":{"statusCode":301,"path":{"type":"ReplacePrefixMatch","replacePrefixMatch":"/cart"}}}]},{"matches":[{"path":{"value":"/bag"}}],"filters":[{"type":"URLRewrite","urlRewrite":{"path":{"type":"ReplacePrefixMatch","replacePrefixMatch":"/cart"}}}],"backendRefs":[{"name":"cart","port":80}]}]}}
---
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"HTTPRoute","metadata":{"name":"headers","namespace":"shop"},"spec":{"parentRefs":[{"name":"web","namespace":"edge"}],"hostnames":["shop.example"],"rules":[{"matches":[{"path":{"value":"/orders"}}],"filters":[{"type":"RequestHeaderModifier","requestHeaderModifier":{"set":[{"name":"X-Team","value":"orders"}],"remove":["X-Debug"]}},{"type":"ResponseHeaderModifier","responseHeaderModifier":{"add":[{"name":"Cache-Control","value":"no-store"}]}}],"backendRefs":[{"name":"checkout","port":80}]}]}}
---
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"HTTPRoute","metadata":{"name":"cors","namespace":"shop"},"spec":{"parentRefs":[{"name":"web","namespace":"edge"}],"hostnames":["shop.example"],"rules":[{"matches":[{"path":{"value":"/orders"}}],"filters":[{"type":"CORS","cors":{"allowOrigins":["https://app.example"],"allowMethods":["GET","PUT"]}}],"backendRefs":[{"name":"checkout","port":80}]}]}}
---
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"HTTPRoute","metadata":{"name":"sticky","namespace":"shop"},"spec":{"parentRefs":[{"name":"web","namespace":"edge"}],"hostnames":["shop.example"],"rules":[{"matches":[{"path":{"value":"/wishlist"}}],"sessionPersistence":{"type":"Cookie","absoluteTimeout":"1h"},"backendRefs":[{"name":"storefront","port":80}]}]}}
---
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"Gateway","metadata":{"name":"shared","namespace":"edge"},"spec":{"gatewayClassName":"meshgate","allowedListeners":{"namespaces":{"from":"All"}},"listeners":[{"name":"www","port":8080,"protocol":"HTTP","hostname":"www.example"}]}}
---
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"ListenerSet","metadata":{"name":"outlet","namespace":"shop"},"spec":{"parentRef":{"name":"shared","namespace":"edge"},"listeners":[{"name":"outlet","port":8080,"protocol":"HTTP","hostname":"outlet.example"}]}}
---
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"HTTPRoute","metadata":{"name":"outlet","namespace":"shop"},"spec":{"parentRefs":[{"kind":"ListenerSet","name":"outlet"}],"rules":[{"backendRefs":[{"name":"storefront","port":80}]}]}}
# step: guide ingress 1
{"apiVersion":"networking.k8s.io/v1","kind":"Ingress","metadata":{"name":"outlet","namespace":"shop","annotations":{"nginx.ingress.kubernetes.io/app-root":"/offers"}},"spec":{"ingressClassName":"meshgate","rules":[{"host":"outlet.example","http":{"paths":[{"path":"/","pathType":"Prefix","backend":{"service":{"name":"storefront","port":{"number":80}}}}]}}]}}
# step: guide ingress 2
{"apiVersion":"networking.k8s.io/v1","kind":"Ingress","metadata":{"name":"outlet","namespace":"shop"},"spec":{"ingressClassName":"meshgate","tls":[{"hosts":["outlet.example"],"secretName":"outlet-tls"}],"rules":[{"host":"outlet.example","http":{"paths":[{"path":"/","pathType":"Prefix","backend":{"service":{"name":"storefront","port":{"number":80}}}}]}}]}}
---
{"apiVersion":"v1","kind":"Secret","metadata":{"name":"outlet-tls","namespace":"shop"},"data":{"tls.crt":"$(base64 -w0 tls.crt)","tls.key":"$(base64 -w0 tls.key)"}}
# step: guide internal-class 1
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"GatewayClass","metadata":{"name":"internal"},"spec":{"controllerName":"meshgate.dev/gateway-controller"}}
---
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"Gateway","metadata":{"name":"office","namespace":"shop"},"spec":{"gatewayClassName":"internal","listeners":[{"name":"http","port":8080,"protocol":"HTTP"}]}}
---
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"HTTPRoute","metadata":{"name":"office","namespace":"shop"},"spec":{"parentRefs":[{"name":"office"}],"rules":[{"backendRefs":[{"name":"checkout","port":80}]}]}}
---
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"Gateway","metadata":{"name":"shared","namespace":"edge"},"spec":{"gatewayClassName":"meshgate","listeners":[{"name":"shop","port":8080,"protocol":"HTTP","hostname":"*.shop.example","allowedRoutes":{"namespaces":{"from":"Selector","selector":{"matchLabels":{"kubernetes.io/metadata.name":"shop"}}}}}]}}
---
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"HTTPRoute","metadata":{"name":"shared-cart","namespace":"shop"},"spec":{"parentRefs":[{"name":"shared","namespace":"edge"}],"hostnames":["cart.shop.example"],"rules":[{"backendRefs":[{"name":"cart","port":80}]}]}}
# step: guide jwt 1
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"tokens","namespace":"shop"},"spec":{"targetRefs":[{"kind":"HTTPRoute","name":"cart"}],"jwt":{"providers":[{"issuer":"demo","audiences":["cart"],"jwks":{"inline":"{\"keys\":[{\"kty\":\"OKP\",\"crv\":\"Ed25519\",\"x\":\"kFUroje6iNoSMGrxKGBM4B-Whoy6Pfmvif_OODF-4ZM\"}]}"}}],"require":[{"claim":"groups","values":["customers","staff"]}],"claimsToHeaders":[{"claim":"sub","header":"X-User"}]}}}
# step: guide mesh 1
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"HTTPRoute","metadata":{"name":"checkout-mesh","namespace":"shop"},"spec":{"parentRefs":[{"group":"","kind":"Service","name":"checkout","port":80}],"rules":[{"backendRefs":[{"name":"checkout","port":80,"weight":90},{"name":"checkout-canary","port":80,"weight":10}]}]}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"checkout-callers","namespace":"shop"},"spec":{"targetRefs":[{"kind":"HTTPRoute","name":"checkout-mesh"}],"jwt":{"providers":[{"issuer":"https://login.example.com","audiences":["checkout"]}]}}}
# step: guide observability 1
{"apiVersion":"gateway.networking.x-k8s.io/v1alpha1","kind":"XTelemetryPolicy","metadata":{"name":"tracing","namespace":"edge"},"spec":{"targetRefs":[{"group":"gateway.networking.k8s.io","kind":"Gateway","name":"web"}],"tracing":{"mode":"Enabled","provider":{"backendRef":{"name":"collector","port":4317}},"samplingRate":{"numerator":5},"serviceName":"shop-gateway","attributes":[{"name":"tenant","sourceType":"Header","headerName":"X-Tenant"},{"name":"environment","sourceType":"Literal","literalValue":"production"},{"name":"client.address","sourceType":"Attribute","attributeKey":"client.address"}]}}}
# step: guide oidc-login 1
{"apiVersion":"v1","kind":"Secret","metadata":{"name":"cart-login","namespace":"shop"},"stringData":{"client-secret":"the-secret-from-the-provider"}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"login","namespace":"shop"},"spec":{"targetRefs":[{"kind":"HTTPRoute","name":"cart"}],"oidc":{"issuer":"https://login.example.com","clientID":"cart","clientSecretRef":{"name":"cart-login"},"require":[{"claim":"email_verified","values":["true"]}],"claimsToHeaders":[{"claim":"email","header":"X-Email"}]}}}
---
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"Gateway","metadata":{"name":"apps","namespace":"team-b"},"spec":{"gatewayClassName":"meshgate","listeners":[{"name":"http","port":8080,"protocol":"HTTP"}]}}
---
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"HTTPRoute","metadata":{"name":"apps","namespace":"team-b"},"spec":{"parentRefs":[{"name":"apps"}],"hostnames":["shop.example","*.shop.example"],"rules":[{"backendRefs":[{"name":"account","port":80}]}]}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"shared-login","namespace":"team-b"},"spec":{"targetRefs":[{"kind":"Gateway","name":"apps"}],"oidc":{"issuer":"http://127.1.0.20:9090","backendRef":{"name":"identity-provider","port":80},"clientID":"portal","cookieDomain":"shop.example","redirectURI":"http://shop.example:8080/oauth2/callback","claimsToHeaders":[{"claim":"email","header":"X-Email"}]}}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"staff-only","namespace":"shop"},"spec":{"targetRefs":[{"kind":"HTTPRoute","name":"cart"}],"require":[{"claim":"groups","values":["staff"]}]}}
# step: guide passwords-and-api-keys 1
{"apiVersion":"v1","kind":"Secret","metadata":{"name":"cart-users","namespace":"shop"},"stringData":{"auth":"ann:$2y$05$abcdefghijklmnopqrstuuOQiyCxlgf/oeuTqixKmWdcYUh4Hjl0a\n"}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"passwords","namespace":"shop"},"spec":{"targetRefs":[{"kind":"HTTPRoute","name":"cart"}],"basicAuth":{"secretRef":{"name":"cart-users"},"userHeader":"X-User"}}}
---
{"apiVersion":"v1","kind":"Secret","metadata":{"name":"cart-clients","namespace":"shop"},"stringData":{"partner":"replace-with-a-random-key"}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"api-keys","namespace":"shop"},"spec":{"targetRefs":[{"kind":"HTTPRoute","name":"cart"}],"apiKeys":{"secretRefs":[{"name":"cart-clients"}],"from":[{"header":"X-API-Key"},{"query":"api_key"}]}}}
# step: guide policies 1
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"cart-access","namespace":"shop"},"spec":{"targetRefs":[{"kind":"HTTPRoute","name":"cart"}],"addresses":{"allow":["127.0.0.0/8"],"deny":["127.0.0.9"]},"maxBodySize":10}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"web-defaults","namespace":"edge"},"spec":{"targetRefs":[{"kind":"Gateway","name":"web"}],"timeouts":{"request":"500ms"},"retry":{"attempts":2}}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"baseline","namespace":"edge"},"spec":{"addresses":{"allow":["10.0.0.0/8"]}}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"GatewayParameters","metadata":{"name":"private","namespace":"edge"},"spec":{"defaultPolicy":{"name":"baseline"}}}
---
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"GatewayClass","metadata":{"name":"private"},"spec":{"controllerName":"meshgate.dev/gateway-controller","parametersRef":{"group":"meshgate.dev","kind":"GatewayParameters","name":"private","namespace":"edge"}}}
---
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"Gateway","metadata":{"name":"tools","namespace":"shop"},"spec":{"gatewayClassName":"private","listeners":[{"name":"http","port":8080,"protocol":"HTTP"}]}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"internal","namespace":"shop"},"spec":{"addresses":{"allow":["10.1.0.0/16"]}}}
---
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"HTTPRoute","metadata":{"name":"cart-admin","namespace":"shop"},"spec":{"parentRefs":[{"name":"web","namespace":"edge"}],"hostnames":["shop.example"],"rules":[{"matches":[{"path":{"value":"/cart/admin"}}],"filters":[{"type":"ExtensionRef","extensionRef":{"group":"meshgate.dev","kind":"RoutePolicy","name":"internal"}}],"backendRefs":[{"name":"cart","port":80}]}]}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"office-only","namespace":"edge"},"spec":{"targetRefs":[{"kind":"Gateway","name":"web"}],"addresses":{"allow":["10.1.0.0/16"]},"exemptions":[{"hosts":["shop.example"],"paths":[{"type":"Exact","value":"/cart/health"},{"value":"/static"}]},{"methods":["OPTIONS"]}]}}
---
{"apiVersion":"v1","kind":"Secret","metadata":{"name":"partners","namespace":"shop"},"stringData":{"partner":"replace-with-a-random-key"}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"office-or-key","namespace":"shop"},"spec":{"targetRefs":[{"kind":"HTTPRoute","name":"cart"}],"anyOf":["addresses","apiKeys"],"addresses":{"allow":["127.0.0.9"]},"apiKeys":{"secretRefs":[{"name":"partners"}]}}}
# step: guide rate-limits 1
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"cart-rate","namespace":"shop"},"spec":{"targetRefs":[{"kind":"HTTPRoute","name":"cart"}],"rateLimits":[{"name":"client","requests":5,"per":"1h"},{"name":"total","requests":1000,"per":"1s","key":{"type":"Global"}}]}}
# step: guide responses 1
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"maintenance","namespace":"shop"},"spec":{"targetRefs":[{"kind":"HTTPRoute","name":"cart"}],"directResponse":{"status":503,"body":"Closed for maintenance.","headers":[{"name":"Retry-After","value":"600"}]}}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"error-pages","namespace":"edge"},"spec":{"targetRefs":[{"kind":"Gateway","name":"web"}],"addresses":{"allow":["10.0.0.0/8"]},"errorPages":[{"codes":[403,"500-599"],"bodies":[{"contentType":"text/html","body":"<h1>Sorry</h1>"},{"contentType":"application/json","body":"{\"error\":\"sorry\"}"}]}]}}
# step: guide rewrites 1
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"paths","namespace":"shop"},"spec":{"targetRefs":[{"kind":"HTTPRoute","name":"storefront"}],"rewrite":{"regex":"^/users/(\\d+)/(.*)","to":"/v2/$2?user=$1"},"redirect":{"regex":"^/docs/(.*)","to":"https://docs.example/$1","statusCode":301}}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"headers","namespace":"edge"},"spec":{"targetRefs":[{"kind":"Gateway","name":"web"}],"requestHeaders":{"set":[{"name":"X-Real-IP","template":"$remote_addr"}]},"responseHeaders":{"set":[{"name":"X-Content-Type-Options","value":"nosniff"}],"remove":["Server"]}}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"rename","namespace":"shop"},"spec":{"targetRefs":[{"kind":"HTTPRoute","name":"cart"}],"requestHeaders":{"remove":["Accept-Encoding"]},"responseBody":{"types":["application/json"],"replace":[{"text":"cart-b","with":"hidden"}]}}}
# step: guide strict-mode 1
{"apiVersion":"meshgate.dev/v1alpha1","kind":"AuthorizationPolicy","metadata":{"name":"allow-all","namespace":"shop"},"spec":{"targetRefs":[{"kind":"Pod","selector":{}}],"rules":[{}]}}
# step: guide tcp-and-udp 1
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"Gateway","metadata":{"name":"streams","namespace":"shop"},"spec":{"gatewayClassName":"meshgate","listeners":[{"name":"tcp","port":7000,"protocol":"TCP"}]}}
---
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"TCPRoute","metadata":{"name":"cart","namespace":"shop"},"spec":{"parentRefs":[{"name":"streams"}],"rules":[{"backendRefs":[{"name":"cart","port":80}]}]}}
# step: guide tcp-and-udp 2
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"Gateway","metadata":{"name":"streams","namespace":"shop"},"spec":{"gatewayClassName":"meshgate","listeners":[{"name":"udp","port":7000,"protocol":"UDP"}]}}
---
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"TCPRoute","metadata":{"name":"cart","namespace":"shop"},"spec":{"parentRefs":[{"name":"streams"}],"rules":[{"backendRefs":[{"name":"cart","port":80}]}]}}
---
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"UDPRoute","metadata":{"name":"logs","namespace":"shop"},"spec":{"parentRefs":[{"name":"streams"}],"rules":[{"backendRefs":[{"name":"logs","port":5140}]}]}}
---
{"apiVersion":"v1","kind":"Service","metadata":{"name":"logs","namespace":"shop"},"spec":{"ports":[{"port":5140,"protocol":"UDP"}]}}
---
{"apiVersion":"discovery.k8s.io/v1","kind":"EndpointSlice","metadata":{"name":"logs","namespace":"shop","labels":{"kubernetes.io/service-name":"logs"}},"addressType":"IPv4","ports":[{"port":5140,"protocol":"UDP"}],"endpoints":[{"addresses":["127.1.0.30"],"nodeName":"node-a"}]}
# step: guide timeouts-and-retries 1
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"HTTPRoute","metadata":{"name":"orders","namespace":"shop"},"spec":{"parentRefs":[{"name":"web","namespace":"edge"}],"hostnames":["shop.example"],"rules":[{"matches":[{"path":{"value":"/orders"}}],"timeouts":{"request":"500ms"},"backendRefs":[{"name":"checkout","port":80}]}]}}
---
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"HTTPRoute","metadata":{"name":"offers","namespace":"shop"},"spec":{"parentRefs":[{"name":"web","namespace":"edge"}],"hostnames":["shop.example"],"rules":[{"matches":[{"path":{"value":"/offers"}}],"timeouts":{"request":"10s","backendRequest":"300ms"},"retry":{"attempts":2,"codes":[503],"backoff":"50ms"},"backendRefs":[{"name":"storefront","port":80}]}]}}
---
{"apiVersion":"gateway.networking.x-k8s.io/v1alpha1","kind":"XBackendTrafficPolicy","metadata":{"name":"budget","namespace":"shop"},"spec":{"targetRefs":[{"group":"","kind":"Service","name":"storefront"}],"retryConstraint":{"budget":{"percent":10,"interval":"30s"},"minRetryRate":{"count":1,"interval":"1m"}}}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"retries","namespace":"shop"},"spec":{"targetRefs":[{"kind":"HTTPRoute","name":"storefront"}],"timeouts":{"backendRequest":"300ms"},"retry":{"attempts":3}}}
# step: guide tls 1
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"Gateway","metadata":{"name":"secure","namespace":"shop"},"spec":{"gatewayClassName":"meshgate","listeners":[{"name":"https","port":8443,"protocol":"HTTPS","hostname":"shop.example","tls":{"certificateRefs":[{"name":"shop-tls","namespace":"certs"}]}}]}}
---
{"apiVersion":"gateway.networking.k8s.io/v1beta1","kind":"ReferenceGrant","metadata":{"name":"shop-gateways","namespace":"certs"},"spec":{"from":[{"group":"gateway.networking.k8s.io","kind":"Gateway","namespace":"shop"}],"to":[{"group":"","kind":"Secret","name":"shop-tls"}]}}
---
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"HTTPRoute","metadata":{"name":"to-https","namespace":"shop"},"spec":{"parentRefs":[{"name":"web","namespace":"edge","sectionName":"http"}],"hostnames":["shop.example"],"rules":[{"matches":[{"path":{"value":"/orders"}}],"filters":[{"type":"RequestRedirect","requestRedirect":{"scheme":"https","statusCode":301}}]}]}}
---
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"Gateway","metadata":{"name":"vault","namespace":"shop"},"spec":{"gatewayClassName":"meshgate","listeners":[{"name":"tls","port":8443,"protocol":"TLS","tls":{"mode":"Passthrough"}}]}}
---
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"TLSRoute","metadata":{"name":"vault","namespace":"shop"},"spec":{"parentRefs":[{"name":"vault"}],"hostnames":["vault.example"],"rules":[{"backendRefs":[{"name":"vault","port":9443}]}]}}
# step: guide without-kubernetes 1
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"GatewayClass","metadata":{"name":"meshgate"},"spec":{"controllerName":"meshgate.dev/gateway-controller"}}
---
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"Gateway","metadata":{"name":"web"},"spec":{"gatewayClassName":"meshgate","listeners":[{"name":"http","port":80,"protocol":"HTTP"}]}}
---
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"HTTPRoute","metadata":{"name":"app"},"spec":{"parentRefs":[{"name":"web"}],"rules":[{"backendRefs":[{"name":"app","port":80}]}]}}
---
{"apiVersion":"v1","kind":"Service","metadata":{"name":"app"},"spec":{"ports":[{"name":"http","port":80}]}}
---
{"apiVersion":"discovery.k8s.io/v1","kind":"EndpointSlice","metadata":{"name":"app","labels":{"kubernetes.io/service-name":"app"}},"addressType":"IPv4","ports":[{"name":"http","port":9000}],"endpoints":[{"addresses":["127.0.0.1"]}]}
