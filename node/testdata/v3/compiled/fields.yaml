# step: classes, routes and a pod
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
{"apiVersion":"v1","kind":"Secret","metadata":{"name":"tls","namespace":"shop"},"type":"kubernetes.io/tls","data":{"tls.crt":"LS0tLS1CRUdJTiBDRVJUSUZJQ0FURS0tLS0tCk1JSUJ0RENDQVZxZ0F3SUJBZ0lVWE9IejlvWk9oL1EydUVDUU5ISDJUaFlIblZnd0NnWUlLb1pJemowRUF3SXcKSXpFaE1COEdBMVVFQXd3WWMyaHZjQzVsZUdGdGNHeGxJQ2hrWlcxdklHOXViSGtwTUI0WERUSTJNVEV5TXpJdwpNakUxTVZvWERUTTJNVEV5TURJd01qRTFNVm93SXpFaE1COEdBMVVFQXd3WWMyaHZjQzVsZUdGdGNHeGxJQ2hrClpXMXZJRzl1YkhrcE1Ga3dFd1lIS29aSXpqMENBUVlJS29aSXpqMERBUWNEUWdBRTl4cjh4QzZEQ29yT2pFNGkKM1Y5ZG1VbFpWd3kwQmttN3VJVkVVOXArcUFORnVMSnBkLy90RDFBaGRKK2FYRjNDaE1yZWJoMm55ZHFIaU9SRgprdkdLMDZOc01Hb3dIUVlEVlIwT0JCWUVGTk5ZekM1V0NVZUdOc3R2ampHaE5panVaQml4TUI4R0ExVWRJd1FZCk1CYUFGTk5ZekM1V0NVZUdOc3R2ampHaE5panVaQml4TUE4R0ExVWRFd0VCL3dRRk1BTUJBZjh3RndZRFZSMFIKQkJBd0RvSU1jMmh2Y0M1bGVHRnRjR3hsTUFvR0NDcUdTTTQ5QkFNQ0EwZ0FNRVVDSUhzcTBtelNNc1BxNUFBUQpjTVROMFJRbzdSMTBIYVpxR2ltbCtPSnh3WXlNQWlFQWtVWlQza0d5OGVmMFJ1Rkc5UlpYL1lvT1o2QTBxVG1VCkdyRzBEaEN6czBNPQotLS0tLUVORCBDRVJUSUZJQ0FURS0tLS0tCg==","tls.key":"LS0tLS1CRUdJTiBQUklWQVRFIEtFWS0tLS0tCk1JR0hBZ0VBTUJNR0J5cUdTTTQ5QWdFR0NDcUdTTTQ5QXdFSEJHMHdhd0lCQVFRZzZzeGM3YjF2M2lyZHV0dncKbm41N3JEQk5Vd01GS2cyanVhZU1lVUZjS3hHaFJBTkNBQVQzR3Z6RUxvTUtpczZNVGlMZFgxMlpTVmxYRExRRwpTYnU0aFVSVDJuNm9BMFc0c21sMy8rMFBVQ0YwbjVwY1hjS0V5dDV1SGFmSjJvZUk1RVdTOFlyVAotLS0tLUVORCBQUklWQVRFIEtFWS0tLS0tCg=="}}
---
{"apiVersion":"v1","kind":"Namespace","metadata":{"name":"shop"}}
---
{"apiVersion":"v1","kind":"Pod","metadata":{"name":"cart","namespace":"shop","labels":{"app":"cart"}},"spec":{"nodeName":"a","serviceAccountName":"cart","containers":[{"name":"app","ports":[{"name":"web","containerPort":8080}]}]},"status":{"phase":"Running","podIP":"10.244.0.2"}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"AuthorizationPolicy","metadata":{"name":"plain","namespace":"shop"},"spec":{"targetRefs":[{"kind":"Pod","selector":{"matchLabels":{"app":"cart"}}}],"rules":[{"sources":[{"type":"ServiceAccount","serviceAccount":{"name":"web"}},{"type":"Gateway","gateway":{"name":"web"}}],"httpAttributes":{"methods":["GET"]}}]}}
---
{"apiVersion":"networking.k8s.io/v1","kind":"NetworkPolicy","metadata":{"name":"cart","namespace":"shop"},"spec":{"podSelector":{},"ingress":[{"from":[{"namespaceSelector":{"matchLabels":{"team":"edge"}}}]}]}}
# step: parameters of a GatewayClass
{"apiVersion":"meshgate.dev/v1alpha1","kind":"GatewayParameters","metadata":{"name":"shared","namespace":"shop"},"spec":{"trustedProxies":["10.0.0.0/8"],"trustedHops":2,"accessLogFields":["status","http_x_request_id"],"nodeSelector":{"matchLabels":{"edge":"true"},"matchExpressions":[{"key":"spot","operator":"DoesNotExist"}]},"networkPolicy":{"namespaceLabels":{"team":"edge"},"podLabels":{"app":"nginx"}}}}
# step: parameters of an IngressClass
{"apiVersion":"meshgate.dev/v1alpha1","kind":"GatewayParameters","metadata":{"name":"ingress","namespace":"shop"},"spec":{"trustedProxies":["10.0.0.0/8"],"trustedHops":2,"accessLogFields":["status","http_x_request_id"],"nodeSelector":{"matchLabels":{"edge":"true"},"matchExpressions":[{"key":"spot","operator":"DoesNotExist"}]},"networkPolicy":{"namespaceLabels":{"team":"edge"},"podLabels":{"app":"nginx"}}}}
# step: parameters of a Gateway and its class
{"apiVersion":"meshgate.dev/v1alpha1","kind":"GatewayParameters","metadata":{"name":"shared","namespace":"shop"},"spec":{"trustedProxies":["10.0.0.0/8"],"trustedHops":2,"accessLogFields":["status","http_x_request_id"],"nodeSelector":{"matchLabels":{"edge":"true"},"matchExpressions":[{"key":"spot","operator":"DoesNotExist"}]},"networkPolicy":{"namespaceLabels":{"team":"edge"},"podLabels":{"app":"nginx"}}}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"GatewayParameters","metadata":{"name":"own","namespace":"shop"},"spec":{"trustedProxies":["192.0.2.0/24"],"trustedHops":1,"accessLogFields":["host"],"nodeSelector":{"matchLabels":{"pool":"a"}},"networkPolicy":{"podLabels":{"app":"own"}}}}
---
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"Gateway","metadata":{"name":"web","namespace":"shop"},"spec":{"gatewayClassName":"meshgate","listeners":[{"name":"http","port":8080,"protocol":"HTTP"}],"infrastructure":{"parametersRef":{"group":"meshgate.dev","kind":"GatewayParameters","name":"own"}}}}
# step: missing parameters
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"GatewayClass","metadata":{"name":"meshgate"},"spec":{"controllerName":"meshgate.dev/gateway-controller","parametersRef":{"group":"meshgate.dev","kind":"GatewayParameters","name":"absent","namespace":"shop"}}}
---
{"apiVersion":"networking.k8s.io/v1","kind":"IngressClass","metadata":{"name":"meshgate"},"spec":{"controller":"meshgate.dev/ingress-controller","parameters":{"apiGroup":"meshgate.dev","kind":"GatewayParameters","name":"absent","namespace":"shop","scope":"Namespace"}}}
# step: parameters that were never valid
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"GatewayClass","metadata":{"name":"meshgate"},"spec":{"controllerName":"meshgate.dev/gateway-controller","parametersRef":{"group":"meshgate.dev","kind":"GatewayParameters","name":"new","namespace":"shop"}}}
---
{"apiVersion":"networking.k8s.io/v1","kind":"IngressClass","metadata":{"name":"meshgate"},"spec":{"controller":"meshgate.dev/ingress-controller","parameters":{"apiGroup":"meshgate.dev","kind":"GatewayParameters","name":"new","namespace":"shop","scope":"Namespace"}}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"GatewayParameters","metadata":{"name":"new","namespace":"shop"},"spec":{"trustedProxies":["10.0.0.0/8"],"trustedHops":2,"accessLogFields":["status","http_x_request_id"],"nodeSelector":{"matchLabels":{"edge":"true"},"matchExpressions":[{"key":"spot","operator":"DoesNotExist"}]},"networkPolicy":{"namespaceLabels":{"team":"edge"},"podLabels":{"app":"nginx"}},"http3":7}}
# step: invalid parameters
{"apiVersion":"meshgate.dev/v1alpha1","kind":"GatewayParameters","metadata":{"name":"p0","namespace":"shop"},"spec":{"trustedHops":2}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"GatewayParameters","metadata":{"name":"p1","namespace":"shop"},"spec":{"trustedHops":"two"}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"GatewayParameters","metadata":{"name":"p2","namespace":"shop"},"spec":{"trustedProxies":["10.0.0.0/8"],"trustedHops":99}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"GatewayParameters","metadata":{"name":"p3","namespace":"shop"},"spec":{"trustedHop":1}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"GatewayParameters","metadata":{"name":"p4","namespace":"shop"},"spec":{"accessLogFields":"status"}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"GatewayParameters","metadata":{"name":"p5","namespace":"shop"},"spec":{"accessLogFields":["http_cookie","status","status"]}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"GatewayParameters","metadata":{"name":"p6","namespace":"shop"},"spec":{"nodeSelector":{"edge":"a"}}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"GatewayParameters","metadata":{"name":"p7","namespace":"shop"},"spec":{"nodeSelector":"edge"}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"GatewayParameters","metadata":{"name":"p8","namespace":"shop"},"spec":{"nodeSelector":{}}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"GatewayParameters","metadata":{"name":"p9","namespace":"shop"},"spec":{"nodeSelector":{"matchExpressions":[{"key":"a","operator":"Near"}]}}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"GatewayParameters","metadata":{"name":"p10","namespace":"shop"},"spec":{"networkPolicy":{"labels":{}}}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"GatewayParameters","metadata":{"name":"p11","namespace":"shop"},"spec":{"networkPolicy":{"podLabels":{"a":1}}}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"GatewayParameters","metadata":{"name":"p12","namespace":"shop"},"spec":{"networkPolicy":{}}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"GatewayParameters","metadata":{"name":"p13","namespace":"shop"},"spec":{"ingress":{"tlsOffloaded":"maybe"}}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"GatewayParameters","metadata":{"name":"p14","namespace":"shop"},"spec":{"ingress":{"movedHosts":{"hosts":["a.example"]}}}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"GatewayParameters","metadata":{"name":"p15","namespace":"shop"},"spec":{"ingress":{"movedHosts":{"gateway":"web","hosts":["A_B"]}}}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"GatewayParameters","metadata":{"name":"p16","namespace":"shop"},"spec":{"ingress":{"movedHosts":{"gateway":"web","host":"a"}}}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"GatewayParameters","metadata":{"name":"p17","namespace":"shop"},"spec":{"trustedHops":null,"nodeSelector":null,"networkPolicy":null,"accessLogFields":null,"ingress":{"tlsOffloaded":null,"movedHosts":null}}}
# step: a class replaces ingress-nginx
{"apiVersion":"networking.k8s.io/v1","kind":"IngressClass","metadata":{"name":"meshgate","annotations":{"meshgate.dev/also-serves":"nginx"}},"spec":{"controller":"meshgate.dev/ingress-controller","parameters":{"apiGroup":"meshgate.dev","kind":"GatewayParameters","name":"ingress","namespace":"shop","scope":"Namespace"}}}
# step: TLS
{"apiVersion":"networking.k8s.io/v1","kind":"IngressClass","metadata":{"name":"meshgate","annotations":{"meshgate.dev/also-serves":"nginx"}},"spec":{"controller":"meshgate.dev/ingress-controller","parameters":{"apiGroup":"meshgate.dev","kind":"GatewayParameters","name":"ingress","namespace":"shop","scope":"Namespace"}}}
---
{"apiVersion":"networking.k8s.io/v1","kind":"Ingress","metadata":{"name":"blog","namespace":"shop","annotations":{}},"spec":{"ingressClassName":"meshgate","rules":[{"host":"blog.shop.example","http":{"paths":[{"path":"/blog/","pathType":"ImplementationSpecific","backend":{"service":{"name":"cart","port":{"number":80}}}}]}}],"tls":[{"hosts":["blog.shop.example"],"secretName":"tls"}]}}
# step: offloaded TLS
{"apiVersion":"networking.k8s.io/v1","kind":"IngressClass","metadata":{"name":"meshgate","annotations":{"meshgate.dev/also-serves":"nginx"}},"spec":{"controller":"meshgate.dev/ingress-controller","parameters":{"apiGroup":"meshgate.dev","kind":"GatewayParameters","name":"ingress","namespace":"shop","scope":"Namespace"}}}
---
{"apiVersion":"networking.k8s.io/v1","kind":"Ingress","metadata":{"name":"blog","namespace":"shop","annotations":{}},"spec":{"ingressClassName":"meshgate","rules":[{"host":"blog.shop.example","http":{"paths":[{"path":"/blog/","pathType":"ImplementationSpecific","backend":{"service":{"name":"cart","port":{"number":80}}}}]}}],"tls":[{"hosts":["blog.shop.example"],"secretName":"tls"}]}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"GatewayParameters","metadata":{"name":"ingress","namespace":"shop"},"spec":{"trustedProxies":["10.0.0.0/8"],"ingress":{"tlsOffloaded":true}}}
# step: moved hosts
{"apiVersion":"meshgate.dev/v1alpha1","kind":"GatewayParameters","metadata":{"name":"ingress","namespace":"shop"},"spec":{"ingress":{"movedHosts":{"gateway":"web","hosts":["cart.shop.example"]}}}}
# step: annotations
{"apiVersion":"networking.k8s.io/v1","kind":"Ingress","metadata":{"name":"blog","namespace":"shop","annotations":{"nginx.ingress.kubernetes.io/affinity":"cookie","nginx.ingress.kubernetes.io/session-cookie-expires":"60","nginx.ingress.kubernetes.io/proxy-request-buffering":"on"}},"spec":{"ingressClassName":"meshgate","rules":[{"host":"blog.shop.example","http":{"paths":[{"path":"/blog/","pathType":"ImplementationSpecific","backend":{"service":{"name":"cart","port":{"number":80}}}}]}}]}}
# step: annotations, as in ingress-nginx
{"apiVersion":"networking.k8s.io/v1","kind":"IngressClass","metadata":{"name":"meshgate","annotations":{"meshgate.dev/also-serves":"nginx"}},"spec":{"controller":"meshgate.dev/ingress-controller","parameters":{"apiGroup":"meshgate.dev","kind":"GatewayParameters","name":"ingress","namespace":"shop","scope":"Namespace"}}}
---
{"apiVersion":"networking.k8s.io/v1","kind":"Ingress","metadata":{"name":"blog","namespace":"shop","annotations":{"nginx.ingress.kubernetes.io/affinity":"cookie","nginx.ingress.kubernetes.io/session-cookie-expires":"60","nginx.ingress.kubernetes.io/proxy-request-buffering":"off"}},"spec":{"ingressClassName":"meshgate","rules":[{"host":"blog.shop.example","http":{"paths":[{"path":"/blog/","pathType":"ImplementationSpecific","backend":{"service":{"name":"cart","port":{"number":80}}}}]}}]}}
# step: ALLOW with every condition
{"apiVersion":"meshgate.dev/v1alpha1","kind":"AuthorizationPolicy","metadata":{"name":"full","namespace":"shop"},"spec":{"targetRefs":[{"kind":"Pod","selector":{"matchLabels":{"app":"cart"}}}],"rules":[{"sources":[{"type":"ServiceAccount","serviceAccount":{"allNamespaces":true,"name":"*"}},{"type":"IngressClass","ingressClass":{"name":"meshgate"}}],"notSources":[{"type":"Gateway","gateway":{"name":"web"}}],"networkAttributes":{"ports":[8080],"notPorts":[9090]},"httpAttributes":{"methods":["GET"],"notMethods":["PUT"],"paths":[{"value":"/a"}],"notPaths":[{"type":"Exact","value":"/a/b"}],"headers":[{"name":"X-A","value":"a"}],"notHeaders":[{"name":"X-B","present":true}]}}]}}
# step: DENY beside an ALLOW
{"apiVersion":"meshgate.dev/v1alpha1","kind":"AuthorizationPolicy","metadata":{"name":"full","namespace":"shop"},"spec":{"targetRefs":[{"kind":"Pod","selector":{"matchLabels":{"app":"cart"}}}],"action":"DENY","rules":[{"sources":[{"type":"ServiceAccount","serviceAccount":{"allNamespaces":true,"name":"*"}},{"type":"IngressClass","ingressClass":{"name":"meshgate"}}],"notSources":[{"type":"Gateway","gateway":{"name":"web"}}],"networkAttributes":{"ports":[8080],"notPorts":[9090]},"httpAttributes":{"methods":["GET"],"notMethods":["PUT"],"paths":[{"value":"/a"}],"notPaths":[{"type":"Exact","value":"/a/b"}],"headers":[{"name":"X-A","value":"a"}],"notHeaders":[{"name":"X-B","present":true}]}}]}}
# step: DENY for a Gateway
{"apiVersion":"meshgate.dev/v1alpha1","kind":"AuthorizationPolicy","metadata":{"name":"deny","namespace":"shop"},"spec":{"targetRefs":[{"kind":"Gateway","name":"web"}],"action":"DENY","rules":[{}]}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"AuthorizationPolicy","metadata":{"name":"allow","namespace":"shop"},"spec":{"targetRefs":[{"kind":"Gateway","name":"web"}],"rules":[{}]}}
# step: an audited DENY
{"apiVersion":"meshgate.dev/v1alpha1","kind":"AuthorizationPolicy","metadata":{"name":"audit","namespace":"shop","annotations":{"meshgate.dev/audit":"true"}},"spec":{"targetRefs":[{"kind":"Pod","selector":{"matchLabels":{"app":"cart"}}}],"action":"DENY","rules":[{}]}}
# step: an IngressClass as the only source
{"apiVersion":"meshgate.dev/v1alpha1","kind":"AuthorizationPolicy","metadata":{"name":"class","namespace":"shop"},"spec":{"targetRefs":[{"kind":"Pod","selector":{"matchLabels":{"app":"cart"}}}],"rules":[{"sources":[{"type":"IngressClass","ingressClass":{"name":"meshgate"}}]}]}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"AuthorizationPolicy","metadata":{"name":"empty-namespace","namespace":"shop"},"spec":{"targetRefs":[{"kind":"Pod","selector":{"matchLabels":{"app":"cart"}}}],"rules":[{"sources":[{"type":"Gateway","gateway":{"namespace":"","name":"meshgate"}}]}]}}
# step: invalid AuthorizationPolicies
{"apiVersion":"meshgate.dev/v1alpha1","kind":"AuthorizationPolicy","metadata":{"name":"mixed","namespace":"shop"},"spec":{"targetRefs":[{"kind":"Gateway","name":"web"},{"kind":"Pod","selector":{}}],"action":"DENY","rules":[{}]}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"AuthorizationPolicy","metadata":{"name":"p0","namespace":"shop"},"spec":{"targetRefs":[{"kind":"Pod","selector":{"matchLabels":{"app":"cart"}}}],"action":"DENY","rules":[{"httpAttributes":{"methods":["GET"]}}]}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"AuthorizationPolicy","metadata":{"name":"p1","namespace":"shop"},"spec":{"targetRefs":[{"kind":"Pod","selector":{"matchLabels":{"app":"cart"}}}],"action":"deny","rules":[]}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"AuthorizationPolicy","metadata":{"name":"p2","namespace":"shop"},"spec":{"targetRefs":[{"kind":"Pod","selector":{"matchLabels":{"app":"cart"}}}],"rules":[{"notSource":[]}]}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"AuthorizationPolicy","metadata":{"name":"p3","namespace":"shop"},"spec":{"targetRefs":[{"kind":"Pod","selector":{"matchLabels":{"app":"cart"}}}],"rules":[{"notSources":[]}]}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"AuthorizationPolicy","metadata":{"name":"p4","namespace":"shop"},"spec":{"targetRefs":[{"kind":"Pod","selector":{"matchLabels":{"app":"cart"}}}],"rules":[{"notSources":"a"}]}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"AuthorizationPolicy","metadata":{"name":"p5","namespace":"shop"},"spec":{"targetRefs":[{"kind":"Pod","selector":{"matchLabels":{"app":"cart"}}}],"rules":[{"networkAttributes":{"notPorts":[0]}}]}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"AuthorizationPolicy","metadata":{"name":"p6","namespace":"shop"},"spec":{"targetRefs":[{"kind":"Pod","selector":{"matchLabels":{"app":"cart"}}}],"rules":[{"httpAttributes":{"headers":[{"name":"a"}]}}]}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"AuthorizationPolicy","metadata":{"name":"p7","namespace":"shop"},"spec":{"targetRefs":[{"kind":"Pod","selector":{"matchLabels":{"app":"cart"}}}],"rules":[{"httpAttributes":{"notHeaders":[{"name":"a","regex":"b"}]}}]}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"AuthorizationPolicy","metadata":{"name":"p8","namespace":"shop"},"spec":{"targetRefs":[{"kind":"Pod","selector":{"matchLabels":{"app":"cart"}}}],"rules":[{"sources":[{"type":"IngressClass"}]}]}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"AuthorizationPolicy","metadata":{"name":"p9","namespace":"shop"},"spec":{"targetRefs":[{"kind":"Pod","selector":{"matchLabels":{"app":"cart"}}}],"rules":[{"sources":[{"type":"User"}]}]}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"AuthorizationPolicy","metadata":{"name":"p10","namespace":"shop"},"spec":{"targetRefs":[{"kind":"Pod","selector":{"matchLabels":{"app":"cart"}}}],"rules":[{"sources":[{"type":"ServiceAccount","serviceAccount":{"namespace":"a","allNamespaces":true,"name":"b"}}]}]}}
# step: a namespace joins the mesh
{"apiVersion":"v1","kind":"Namespace","metadata":{"name":"shop","labels":{"meshgate.dev/mesh":"strict","meshgate.dev/http":"enabled"}}}
# step: addresses of Services
{"apiVersion":"v1","kind":"Namespace","metadata":{"name":"shop","labels":{"meshgate.dev/mesh":"strict","meshgate.dev/http":"enabled"}}}
---
{"apiVersion":"v1","kind":"Service","metadata":{"name":"public","namespace":"shop","creationTimestamp":"2024-01-02T03:04:05Z"},"spec":{"type":"LoadBalancer","clusterIP":"10.96.0.20","externalIPs":["203.0.113.20"],"loadBalancerSourceRanges":["10.0.0.0/8"],"selector":{"app":"cart"},"ports":[{"name":"http","port":80,"targetPort":8080,"nodePort":30020},{"name":"dns","port":53,"protocol":"UDP","nodePort":30120}]},"status":{"loadBalancer":{"ingress":[{"ip":"192.0.2.20"}]}}}
---
{"apiVersion":"v1","kind":"Service","metadata":{"name":"of-gateway","namespace":"shop","creationTimestamp":"2024-01-02T03:04:05Z"},"spec":{"type":"LoadBalancer","clusterIP":"10.96.0.21","externalIPs":["203.0.113.21"],"loadBalancerSourceRanges":["10.0.0.0/8"],"selector":{"app":"cart"},"ports":[{"name":"http","port":80,"targetPort":8080,"nodePort":30021},{"name":"dns","port":53,"protocol":"UDP","nodePort":30121}]},"status":{"loadBalancer":{"ingress":[{"ip":"192.0.2.21"}]}}}
# step: pods
{"apiVersion":"v1","kind":"Namespace","metadata":{"name":"shop","labels":{"meshgate.dev/mesh":"strict","meshgate.dev/http":"enabled"}}}
---
{"apiVersion":"v1","kind":"Pod","metadata":{"name":"excluding","namespace":"shop","labels":{"app":"cart"},"annotations":{"meshgate.dev/exclude-outbound":"10.20.0.0/16,8000-8100/udp"}},"spec":{"nodeName":"a","serviceAccountName":"cart","containers":[{"name":"app","ports":[{"name":"web","containerPort":8080}]}]},"status":{"phase":"Running","podIP":"10.244.0.3"}}
---
{"apiVersion":"v1","kind":"Pod","metadata":{"name":"starting","namespace":"shop","labels":{"app":"cart"},"uid":"1f0c"},"spec":{"nodeName":"a","serviceAccountName":"cart","containers":[{"name":"app","ports":[{"name":"web","containerPort":8080}]}]},"status":{"phase":"Pending"}}
---
{"apiVersion":"v1","kind":"Pod","metadata":{"name":"leaving","namespace":"shop","labels":{"app":"cart"},"deletionTimestamp":"2024-01-02T03:04:05Z"},"spec":{"nodeName":"a","serviceAccountName":"cart","containers":[{"name":"app","ports":[{"name":"web","containerPort":8080}]}]},"status":{"phase":"Running","podIP":"10.244.0.4"}}
---
{"apiVersion":"v1","kind":"Pod","metadata":{"name":"agent","namespace":"shop","labels":{"app":"cart"}},"spec":{"nodeName":"a","serviceAccountName":"cart","containers":[{"name":"app","ports":[{"name":"web","containerPort":8080}]}],"hostNetwork":true},"status":{"phase":"Running","podIP":"192.0.2.10"}}
# step: a restricted mesh route
{"apiVersion":"v1","kind":"Namespace","metadata":{"name":"shop","labels":{"meshgate.dev/mesh":"strict","meshgate.dev/http":"enabled"}}}
---
{"apiVersion":"gateway.networking.k8s.io/v1","kind":"HTTPRoute","metadata":{"name":"mesh","namespace":"shop"},"spec":{"parentRefs":[{"group":"","kind":"Service","name":"cart"}],"rules":[{"backendRefs":[{"name":"cart","port":80}]}]}}
---
{"apiVersion":"meshgate.dev/v1alpha1","kind":"RoutePolicy","metadata":{"name":"policy","namespace":"shop","generation":3},"spec":{"targetRefs":[{"kind":"HTTPRoute","name":"mesh"}],"addresses":{"allow":["10.0.0.0/8"]},"exemptions":[{"methods":["GET"]}]}}
