# Cases for `promtool test rules`. `.ci/monitoring` runs them, and checks that each alert has a case in which it fires and
# one in which it does not. Series have one sample a minute. Every case also lists all alerts that fired in its hour.
rule_files: [alerts.yaml]
evaluation_interval: 1m
tests:
- name: a dead node is one alert, also after the others have forgotten it
  interval: 1m
  input_series:
  - &a {series: 'meshgate_build_info{instance="a:15020",node="a"}', values: 1x60}
  - &b {series: 'meshgate_build_info{instance="b:15020",node="b"}', values: 1x60}
  - {series: 'meshgate_build_info{instance="c:15020",node="c"}', values: 1x4 stale}
  - {series: 'up{instance="c:15020"}', values: 1x4 0x55}
  - {series: 'meshgate_peer_up{instance="a:15020",peer="c"}', values: 1x4 0x14 stale}
  - {series: 'meshgate_peer_up{instance="b:15020",peer="c"}', values: 1x4 0x14 stale}
  - {series: 'meshgate_peer_up{instance="a:15020",peer="b"}', values: 1x60}
  - {series: 'meshgate_peer_up{instance="b:15020",peer="a"}', values: 1x60}
  - {series: 'meshgate_tunnel_peer_failures_total{instance="a:15020",peer="c",reason="unreachable"}', values: 0x4 10+10x55}
  - {series: 'meshgate_tunnel_peer_failures_total{instance="b:15020",peer="c",reason="unreachable"}', values: 0x4 10+10x55}
  - {series: 'meshgate_tunnel_fallback{instance="a:15020",peer="c"}', values: 0x4 1x55}
  alert_rule_test:
  - {alertname: MeshgatePeerDown, eval_time: 7m, exp_alerts: []}
  - alertname: MeshgatePeerDown
    eval_time: 8m
    exp_alerts:
    - exp_labels: {severity: critical, node: c}
      exp_annotations:
        summary: A meshgate peer is down
        description: No other peer can reach c. Run `meshctl peers`.
        runbook_url: docs/guides/troubleshooting.md#meshgatepeerdown
  - alertname: MeshgatePeerDown
    eval_time: 60m
    exp_alerts:
    - exp_labels: {severity: critical, node: c}
      exp_annotations:
        summary: A meshgate peer is down
        description: No other peer can reach c. Run `meshctl peers`.
        runbook_url: docs/guides/troubleshooting.md#meshgatepeerdown
  promql_expr_test:
  - expr: &fired 'group by (alertname) (count_over_time(ALERTS{alertstate="firing"}[1h]))'
    eval_time: 1h
    exp_samples:
    - {labels: '{alertname="MeshgatePeerDown"}', value: 1}

- name: an isolated node is one alert, although it sees all others dead and lags
  interval: 1m
  input_series:
  - *a
  - *b
  - &c {series: 'meshgate_build_info{instance="c:15020",node="c"}', values: 1x60}
  - {series: 'meshgate_peer_up{instance="a:15020",peer="c"}', values: 0x60}
  - {series: 'meshgate_peer_up{instance="b:15020",peer="c"}', values: 0x60}
  - {series: 'meshgate_peer_up{instance="c:15020",peer="a"}', values: 0x60}
  - {series: 'meshgate_peer_up{instance="c:15020",peer="b"}', values: 0x60}
  - {series: 'meshgate_peer_up{instance="a:15020",peer="b"}', values: 1x60}
  - {series: 'meshgate_peer_up{instance="b:15020",peer="a"}', values: 1x60}
  - {series: 'meshgate_tunnel_peer_failures_total{instance="c:15020",peer="a",reason="unreachable"}', values: 0+10x60}
  - {series: 'meshgate_tunnel_peer_failures_total{instance="c:15020",peer="b",reason="unreachable"}', values: 0+10x60}
  - {series: 'meshgate_leader_known{instance="a:15020",leader="a"}', values: 1x60}
  - {series: 'meshgate_leader_known{instance="c:15020",leader=""}', values: 0x60}
  - {series: 'meshgate_config_applied_epoch{instance="a:15020"}', values: 1x60}
  - {series: 'meshgate_config_applied_rev{instance="a:15020"}', values: 1+1x60}
  - {series: 'meshgate_config_applied_epoch{instance="c:15020"}', values: 1x60}
  - {series: 'meshgate_config_applied_rev{instance="c:15020"}', values: 1x60}
  alert_rule_test:
  - alertname: MeshgatePeerDown
    eval_time: 10m
    exp_alerts:
    - exp_labels: {severity: critical, node: c}
      exp_annotations:
        summary: A meshgate peer is down
        description: No other peer can reach c. Run `meshctl peers`.
        runbook_url: docs/guides/troubleshooting.md#meshgatepeerdown
  promql_expr_test:
  - expr: *fired
    eval_time: 1h
    exp_samples:
    - {labels: '{alertname="MeshgatePeerDown"}', value: 1}

- name: "a reconciler is named by its pod, even if the scrape configuration sets a label `node`"
  interval: 1m
  input_series:
  - *a
  - {series: 'meshgate_build_info{instance="r:15020",node="a",exported_node="reconciler-1"}', values: 1x4 stale}
  - {series: 'up{instance="r:15020",node="a"}', values: 1x4 0x55}
  - {series: 'meshgate_peer_up{instance="a:15020",peer="reconciler-1"}', values: 1x4 0 0 stale}
  alert_rule_test:
  - alertname: MeshgatePeerDown
    eval_time: 10m
    exp_alerts:
    - exp_labels: {severity: critical, node: reconciler-1}
      exp_annotations:
        summary: A meshgate peer is down
        description: No other peer can reach reconciler-1. Run `meshctl peers`.
        runbook_url: docs/guides/troubleshooting.md#meshgatepeerdown
  promql_expr_test:
  - expr: *fired
    eval_time: 1h
    exp_samples:
    - {labels: '{alertname="MeshgatePeerDown"}', value: 1}

- name: a node that dies and is deleted, and one that leaves on purpose, are silent
  interval: 1m
  input_series:
  - *a
  - {series: 'meshgate_build_info{instance="c:15020",node="c"}', values: 1x4 stale}
  - {series: 'up{instance="c:15020"}', values: 1x4 0 0 stale}
  - {series: 'meshgate_peer_up{instance="a:15020",peer="c"}', values: 1x4 0x14 stale}
  - {series: 'meshgate_tunnel_peer_failures_total{instance="a:15020",peer="c",reason="unreachable"}', values: 0x4 10+10x9 stale}
  - {series: 'meshgate_build_info{instance="d:15020",node="d"}', values: 1x4 stale}
  - {series: 'up{instance="d:15020"}', values: 1x4 0x55}
  - {series: 'meshgate_peer_up{instance="a:15020",peer="d"}', values: 1x4 stale}
  alert_rule_test:
  - {alertname: MeshgatePeerDown, eval_time: 10m, exp_alerts: []}
  promql_expr_test:
  - expr: *fired
    eval_time: 1h
    exp_samples: []

- name: a rollout is silent, with two pods of a node, a new leader, and brief failures of one tunnel after another
  interval: 1m
  input_series:
  - *a
  - *b
  - *c
  - {series: 'meshgate_build_info{instance="d:15020",node="d",pod="old",version="1"}', values: 1x9 stale}
  - {series: 'meshgate_build_info{instance="d:15020",node="d",pod="new",version="2"}', values: _x5 1x55}
  - {series: 'meshgate_peer_up{instance="a:15020",peer="d"}', values: 1x4 0 1x54}
  - {series: 'meshgate_leader_known{instance="a:15020",leader="a"}', values: 1x9 stale}
  - {series: 'meshgate_leader_known{instance="a:15020",leader=""}', values: _x10 0 stale}
  - {series: 'meshgate_leader_known{instance="a:15020",leader="b"}', values: _x11 1x49}
  - {series: 'meshgate_tunnel_peer_failures_total{instance="a:15020",peer="b",reason="broken"}', values: 0x4 9x55}
  - {series: 'meshgate_tunnel_peer_failures_total{instance="a:15020",peer="c",reason="broken"}', values: 0x6 9x53}
  - {series: 'meshgate_tunnel_peer_failures_total{instance="a:15020",peer="d",reason="broken"}', values: 0x8 9x51}
  - {series: 'meshgate_tunnel_peer_failures_total{instance="b:15020",peer="c",reason="broken"}', values: 0x10 9x49}
  - {series: 'meshgate_config_applied_epoch{instance="a:15020"}', values: 1x10 2x49}
  - {series: 'meshgate_config_applied_rev{instance="a:15020"}', values: 500x10 1x49}
  - {series: 'meshgate_config_applied_epoch{instance="d:15020",pod="old"}', values: 1x9 stale}
  - {series: 'meshgate_config_applied_rev{instance="d:15020",pod="old"}', values: 500x9 stale}
  - {series: 'meshgate_config_applied_epoch{instance="d:15020",pod="new"}', values: _x5 0 1x5 2x48}
  - {series: 'meshgate_config_applied_rev{instance="d:15020",pod="new"}', values: _x5 0 500x5 1x48}
  alert_rule_test:
  - {alertname: MeshgateNoLeader, eval_time: 10m, exp_alerts: []}
  - {alertname: MeshgateTunnelFailing, eval_time: 11m, exp_alerts: []}
  - {alertname: MeshgateConfigLagging, eval_time: 12m, exp_alerts: []}
  promql_expr_test:
  - expr: *fired
    eval_time: 1h
    exp_samples: []

- name: nothing is scraped
  interval: 1m
  input_series:
  - {series: 'meshgate_build_info{instance="a:15020",node="a"}', values: 1x4 stale}
  alert_rule_test:
  - {alertname: MeshgateMetricsAbsent, eval_time: 9m, exp_alerts: []}
  - alertname: MeshgateMetricsAbsent
    eval_time: 10m
    exp_alerts:
    - exp_labels: {severity: critical}
      exp_annotations:
        summary: Prometheus scrapes no meshgate peer
        description: Either all peers are down or scraping is not set up. No other meshgate alert can fire. Run `meshctl peers`.
        runbook_url: docs/guides/troubleshooting.md#meshgatemetricsabsent
  promql_expr_test:
  - expr: *fired
    eval_time: 1h
    exp_samples:
    - {labels: '{alertname="MeshgateMetricsAbsent"}', value: 1}

- name: no peer knows a leader
  interval: 1m
  input_series:
  - *a
  - *b
  - {series: 'meshgate_leader_known{instance="a:15020",leader=""}', values: 0x60}
  - {series: 'meshgate_leader_known{instance="b:15020",leader=""}', values: 0x60}
  alert_rule_test:
  - alertname: MeshgateNoLeader
    eval_time: 2m
    exp_alerts:
    - exp_labels: {severity: critical}
      exp_annotations:
        summary: meshgate has no leader
        description: Traffic flows, but changes to routes and endpoints are not applied. Run `meshctl leader`.
        runbook_url: docs/guides/troubleshooting.md#meshgatenoleader
  promql_expr_test:
  - expr: *fired
    eval_time: 1h
    exp_samples:
    - {labels: '{alertname="MeshgateNoLeader"}', value: 1}

- name: a peer stays in an old epoch, while another is only scraped a little earlier
  interval: 1m
  input_series:
  - *a
  - *b
  - *c
  - {series: 'meshgate_config_applied_epoch{instance="a:15020"}', values: 2x60}
  - {series: 'meshgate_config_applied_rev{instance="a:15020"}', values: 10+60x60}
  - {series: 'meshgate_config_applied_epoch{instance="b:15020"}', values: 2x60}
  - {series: 'meshgate_config_applied_rev{instance="b:15020"}', values: 1+60x60}
  - {series: 'meshgate_config_applied_epoch{instance="c:15020"}', values: 1x60}
  - {series: 'meshgate_config_applied_rev{instance="c:15020"}', values: 9000x60}
  alert_rule_test:
  - alertname: MeshgateConfigLagging
    eval_time: 5m
    exp_alerts:
    - exp_labels: {severity: warning, node: c}
      exp_annotations:
        summary: A meshgate peer serves an old configuration
        description: c is more than a minute behind the other peers. Run `meshctl verify`.
        runbook_url: docs/guides/troubleshooting.md#meshgateconfiglagging
  promql_expr_test:
  - expr: *fired
    eval_time: 1h
    exp_samples:
    - {labels: '{alertname="MeshgateConfigLagging"}', value: 1}

- name: edits keep taking seconds
  interval: 1m
  input_series:
  - *a
  - {series: 'meshgate_config_propagation_seconds_bucket{instance="a:15020",le="1"}', values: 0x60}
  - {series: 'meshgate_config_propagation_seconds_bucket{instance="a:15020",le="11"}', values: 0+1x60}
  - {series: 'meshgate_config_propagation_seconds_bucket{instance="a:15020",le="+Inf"}', values: 0+1x60}
  alert_rule_test:
  - alertname: MeshgatePropagationSlow
    eval_time: 20m
    exp_alerts:
    - exp_labels: {severity: warning}
      exp_annotations:
        summary: Edits reach meshgate's peers slowly
        description: One edit in ten takes 10s or more to go live on all peers. Run `meshctl peers`.
        runbook_url: docs/guides/troubleshooting.md#meshgatepropagationslow
  promql_expr_test:
  - expr: *fired
    eval_time: 1h
    exp_samples:
    - {labels: '{alertname="MeshgatePropagationSlow"}', value: 1}

- name: one slow edit is silent
  interval: 1m
  input_series:
  - *a
  - {series: 'meshgate_config_propagation_seconds_bucket{instance="a:15020",le="1"}', values: 0x60}
  - {series: 'meshgate_config_propagation_seconds_bucket{instance="a:15020",le="11"}', values: 0x4 1x55}
  - {series: 'meshgate_config_propagation_seconds_bucket{instance="a:15020",le="+Inf"}', values: 0x4 1x55}
  alert_rule_test:
  - {alertname: MeshgatePropagationSlow, eval_time: 14m, exp_alerts: []}
  promql_expr_test:
  - expr: *fired
    eval_time: 1h
    exp_samples: []

- name: two peers hold a resource back
  interval: 1m
  input_series:
  - *a
  - *b
  - *c
  - {series: 'meshgate_config_held_resources{instance="a:15020"}', values: 0x4 1x55}
  - {series: 'meshgate_config_held_resources{instance="b:15020"}', values: 0x60}
  - {series: 'meshgate_config_missing_keys{instance="b:15020"}', values: 0x4 1x55}
  - {series: 'meshgate_config_held_resources{instance="c:15020"}', values: 0x60}
  alert_rule_test:
  - {alertname: MeshgateResourcesHeld, eval_time: 14m, exp_alerts: []}
  - alertname: MeshgateResourcesHeld
    eval_time: 15m
    exp_alerts:
    - exp_labels: {severity: warning}
      exp_annotations:
        summary: meshgate peers are holding back resources
        description: 2 peer(s) cannot apply a resource or lack a private key, and serve the previous version if there is one. Run `meshctl verify`.
        runbook_url: docs/guides/troubleshooting.md#meshgateresourcesheld
  promql_expr_test:
  - expr: *fired
    eval_time: 1h
    exp_samples:
    - {labels: '{alertname="MeshgateResourcesHeld"}', value: 1}

- name: one disk stays full, and another recovers
  interval: 1m
  input_series:
  - *a
  - *b
  - {series: 'meshgate_config_persist_failed{instance="a:15020"}', values: 1x60}
  - {series: 'meshgate_config_persist_failed{instance="b:15020"}', values: 1x3 0x56}
  alert_rule_test:
  - {alertname: MeshgatePersistFailing, eval_time: 3m, exp_alerts: []}
  - alertname: MeshgatePersistFailing
    eval_time: 5m
    exp_alerts:
    - exp_labels: {severity: warning, node: a}
      exp_annotations:
        summary: A meshgate peer cannot store its configuration
        description: a cannot write to its state directory. Check the disk of that node.
        runbook_url: docs/guides/troubleshooting.md#meshgatepersistfailing
  promql_expr_test:
  - expr: *fired
    eval_time: 1h
    exp_samples:
    - {labels: '{alertname="MeshgatePersistFailing"}', value: 1}

- name: a node selector matches no node
  interval: 1m
  input_series:
  - *a
  - {series: 'meshgate_findings{instance="a:15020",code="MG0214",severity="error"}', values: 1x3 stale}
  alert_rule_test:
  - {alertname: MeshgateGatewayWithoutNodes, eval_time: 6m, exp_alerts: []}
  - alertname: MeshgateGatewayWithoutNodes
    eval_time: 2m
    exp_alerts:
    - exp_labels: {severity: critical}
      exp_annotations:
        summary: No node serves a Gateway
        description: No node matches the nodeSelector of 1 Gateway(s), or their parameters are missing. Run `meshctl analyze`.
        runbook_url: docs/guides/troubleshooting.md#meshgategatewaywithoutnodes
  promql_expr_test:
  - expr: *fired
    eval_time: 1h
    exp_samples:
    - {labels: '{alertname="MeshgateGatewayWithoutNodes"}', value: 1}

- name: an error stays, another is fixed quickly, and a warning is silent
  interval: 1m
  input_series:
  - *a
  - {series: 'meshgate_findings{instance="a:15020",code="MG0012",severity="error"}', values: 2x60}
  - {series: 'meshgate_findings{instance="a:15020",code="MG0011",severity="error"}', values: 1x2 stale}
  - {series: 'meshgate_findings{instance="a:15020",code="MG0007",severity="warning"}', values: 1x60}
  alert_rule_test:
  - {alertname: MeshgateConfigErrors, eval_time: 2m, exp_alerts: []}
  - alertname: MeshgateConfigErrors
    eval_time: 5m
    exp_alerts:
    - exp_labels: {severity: warning, code: MG0012}
      exp_annotations:
        summary: Objects are not served as written
        description: The configuration has 2 error(s) with the code MG0012. Run `meshctl analyze`.
        runbook_url: docs/guides/troubleshooting.md#meshgateconfigerrors
  promql_expr_test:
  - expr: *fired
    eval_time: 1h
    exp_samples:
    - {labels: '{alertname="MeshgateConfigErrors"}', value: 1}

- name: a tenth of the requests to one route fail
  interval: 1m
  input_series:
  - *a
  - {series: 'meshgate_http_errors_total{instance="a:15020",gateway="edge/web",route="shop/cart"}', values: 0+10x60}
  - {series: 'meshgate_http_responses_total{instance="a:15020",gateway="edge/web",route="shop/cart",code="200"}', values: 0+90x60}
  - {series: 'meshgate_http_responses_total{instance="a:15020",gateway="edge/web",route="shop/cart",code="503"}', values: 0+10x60}
  - {series: 'meshgate_http_errors_total{instance="a:15020",gateway="edge/web",route="shop/front"}', values: 0x60}
  - {series: 'meshgate_http_responses_total{instance="a:15020",gateway="edge/web",route="shop/front",code="200"}', values: 0+900x60}
  alert_rule_test:
  - alertname: MeshgateRouteErrors
    eval_time: 10m
    exp_alerts:
    - exp_labels: {severity: critical, gateway: edge/web, route: shop/cart}
      exp_annotations:
        summary: Requests to a route are failing
        description: 10% of the requests to shop/cart at edge/web fail. Run `meshctl tap --status 5xx --route shop/cart`.
        runbook_url: docs/guides/troubleshooting.md#meshgaterouteerrors
  promql_expr_test:
  - expr: *fired
    eval_time: 1h
    exp_samples:
    - {labels: '{alertname="MeshgateRouteErrors"}', value: 1}

- name: the first and only requests to a route fail between two scrapes
  interval: 1m
  input_series:
  - *a
  - {series: 'meshgate_http_errors_total{instance="a:15020",gateway="edge/web",route="shop/new"}', values: 0x9 5x50}
  - {series: 'meshgate_http_responses_total{instance="a:15020",gateway="edge/web",route="shop/new",code="503"}', values: _x10 5x50}
  alert_rule_test:
  - alertname: MeshgateRouteErrors
    eval_time: 12m
    exp_alerts:
    - exp_labels: {severity: critical, gateway: edge/web, route: shop/new}
      exp_annotations:
        summary: Requests to a route are failing
        description: 100% of the requests to shop/new at edge/web fail. Run `meshctl tap --status 5xx --route shop/new`.
        runbook_url: docs/guides/troubleshooting.md#meshgaterouteerrors
  - {alertname: MeshgateRouteErrors, eval_time: 20m, exp_alerts: []}
  promql_expr_test:
  - expr: *fired
    eval_time: 1h
    exp_samples:
    - {labels: '{alertname="MeshgateRouteErrors"}', value: 1}

- name: a low error ratio, and a single error on a quiet route, are silent
  interval: 1m
  input_series:
  - *a
  - {series: 'meshgate_http_errors_total{instance="a:15020",gateway="edge/web",route="shop/cart"}', values: 0+10x60}
  - {series: 'meshgate_http_responses_total{instance="a:15020",gateway="edge/web",route="shop/cart",code="200"}', values: 0+990x60}
  - {series: 'meshgate_http_responses_total{instance="a:15020",gateway="edge/web",route="shop/cart",code="503"}', values: 0+10x60}
  - {series: 'meshgate_http_errors_total{instance="a:15020",gateway="edge/web",route="shop/quiet"}', values: 0x9 1x50}
  - {series: 'meshgate_http_responses_total{instance="a:15020",gateway="edge/web",route="shop/quiet",code="503"}', values: _x10 1x50}
  alert_rule_test:
  - {alertname: MeshgateRouteErrors, eval_time: 12m, exp_alerts: []}
  promql_expr_test:
  - expr: *fired
    eval_time: 1h
    exp_samples: []

- name: in a large mesh, an isolated node is one alert, and series that appear with a fault raise theirs
  interval: 1m
  input_series:
  - *a
  - *b
  - *c
  - {series: 'meshgate_build_info{instance="d:15020",node="d"}', values: 1x60}
  # Each peer lists the next live one, and the dead ones. `c` is cut off after 5 minutes.
  - {series: 'meshgate_peer_up{instance="a:15020",peer="b"}', values: 1x60}
  - {series: 'meshgate_peer_up{instance="b:15020",peer="c"}', values: 1x4 0x55}
  - {series: 'meshgate_peer_up{instance="b:15020",peer="d"}', values: _x5 1x55}
  - {series: 'meshgate_peer_up{instance="c:15020",peer="d"}', values: 1x4 0x55}
  - {series: 'meshgate_peer_up{instance="c:15020",peer="a"}', values: _x5 0x55}
  - {series: 'meshgate_peer_up{instance="d:15020",peer="a"}', values: 1x60}
  - {series: 'meshgate_tunnel_peer_failures_total{instance="a:15020",peer="d",reason="dial"}', values: _x20 7+10x40}
  alert_rule_test:
  - alertname: MeshgatePeerDown
    eval_time: 10m
    exp_alerts:
    - exp_labels: {severity: critical, node: c}
      exp_annotations:
        summary: A meshgate peer is down
        description: No other peer can reach c. Run `meshctl peers`.
        runbook_url: docs/guides/troubleshooting.md#meshgatepeerdown
  - alertname: MeshgateTunnelFailing
    eval_time: 27m
    exp_alerts:
    - exp_labels: {severity: critical}
      exp_annotations:
        summary: Tunnels fail between meshgate peers that are up
        description: 'At least 1 tunnel(s) keep failing: a to d; run `meshctl doctor`.'
        runbook_url: docs/guides/troubleshooting.md#meshgatetunnelfailing

- name: a growing mesh is warned before it reaches a limit, and a short peak is not reported
  interval: 1m
  input_series:
  - *a
  - *b
  - {series: 'meshgate_capacity_limit{instance="a:15020",resource="members"}', values: 1000x60}
  - {series: 'meshgate_capacity_used{instance="a:15020",resource="members"}', values: 700x9 850x19 1000x30}
  - {series: 'meshgate_capacity_limit{instance="b:15020",resource="tunnel_connections"}', values: 1000x60}
  - {series: 'meshgate_capacity_used{instance="b:15020",resource="tunnel_connections"}', values: 10x14 900x7 10x37}
  alert_rule_test:
  - {alertname: MeshgateLimitNear, eval_time: 19m, exp_alerts: []}
  - alertname: MeshgateLimitNear
    eval_time: 21m
    exp_alerts:
    - exp_labels: {severity: warning, resource: members}
      exp_annotations:
        summary: meshgate is close to a limit
        description: 85% of the limit on members is in use. Run `meshctl doctor`.
        runbook_url: docs/guides/troubleshooting.md#meshgatelimitnear
  - {alertname: MeshgateLimitReached, eval_time: 29m, exp_alerts: []}
  - {alertname: MeshgateLimitNear, eval_time: 32m, exp_alerts: []}
  - alertname: MeshgateLimitReached
    eval_time: 32m
    exp_alerts:
    - exp_labels: {severity: critical, resource: members}
      exp_annotations:
        summary: meshgate has reached a limit
        description: 100% of the limit on members is in use. Run `meshctl doctor`.
        runbook_url: docs/guides/troubleshooting.md#meshgatelimitreached

- name: two tunnels keep failing, and a third fails now and then
  interval: 1m
  input_series:
  - *a
  - *b
  - *c
  - {series: 'meshgate_tunnel_peer_failures_total{instance="a:15020",peer="c",reason="unreachable"}', values: 0+10x60}
  - {series: 'meshgate_tunnel_peer_failures_total{instance="b:15020",peer="c",reason="dial"}', values: 0+10x60}
  - {series: 'meshgate_tunnel_peer_failures_total{instance="a:15020",peer="b",reason="broken"}', values: 0+1x60}
  - {series: 'meshgate_peer_up{instance="a:15020",peer="c"}', values: 0x60}
  - {series: 'meshgate_peer_up{instance="d:15020",peer="c"}', values: 1x60}
  alert_rule_test:
  - alertname: MeshgateTunnelFailing
    eval_time: 10m
    exp_alerts:
    - exp_labels: {severity: critical}
      exp_annotations:
        summary: Tunnels fail between meshgate peers that are up
        description: 'At least 2 tunnel(s) keep failing: a to c; b to c; run `meshctl doctor`.'
        runbook_url: docs/guides/troubleshooting.md#meshgatetunnelfailing
  promql_expr_test:
  - expr: *fired
    eval_time: 1h
    exp_samples:
    - {labels: '{alertname="MeshgateTunnelFailing"}', value: 1}

- name: UDP is blocked, which is not also reported as loss
  interval: 1m
  input_series:
  - *a
  - *b
  - *c
  - {series: 'meshgate_tunnel_fallback{instance="a:15020",peer="c"}', values: 1x60}
  - {series: 'meshgate_tunnel_fallback{instance="c:15020",peer="a"}', values: 1x60}
  - {series: 'meshgate_tunnel_fallback{instance="a:15020",peer="b"}', values: 1 1 0x58}
  - {series: 'meshgate_tunnel_sent_packets_total{instance="a:15020",peer="c"}', values: 0+6000x60}
  - {series: 'meshgate_tunnel_lost_packets_total{instance="a:15020",peer="c"}', values: 0+600x60}
  alert_rule_test:
  - {alertname: MeshgateTunnelOnTCP, eval_time: 4m, exp_alerts: []}
  - alertname: MeshgateTunnelOnTCP
    eval_time: 5m
    exp_alerts:
    - exp_labels: {severity: warning}
      exp_annotations:
        summary: UDP is blocked between meshgate peers
        description: 'At least 2 tunnel(s) use TCP: a to c; c to a; run `meshctl doctor`.'
        runbook_url: docs/guides/troubleshooting.md#meshgatetunnelontcp
  - {alertname: MeshgateTunnelLoss, eval_time: 10m, exp_alerts: []}
  promql_expr_test:
  - expr: *fired
    eval_time: 1h
    exp_samples:
    - {labels: '{alertname="MeshgateTunnelOnTCP"}', value: 1}

- name: a busy tunnel loses 10 %, another 1 %, and an idle one half of its few packets
  interval: 1m
  input_series:
  - *a
  - *b
  - *c
  - {series: 'meshgate_tunnel_sent_packets_total{instance="a:15020",peer="b"}', values: 0+6000x60}
  - {series: 'meshgate_tunnel_lost_packets_total{instance="a:15020",peer="b"}', values: 0+600x60}
  - {series: 'meshgate_tunnel_sent_packets_total{instance="a:15020",peer="c"}', values: 0+6000x60}
  - {series: 'meshgate_tunnel_lost_packets_total{instance="a:15020",peer="c"}', values: 0+60x60}
  - {series: 'meshgate_tunnel_sent_packets_total{instance="b:15020",peer="c"}', values: 0+60x60}
  - {series: 'meshgate_tunnel_lost_packets_total{instance="b:15020",peer="c"}', values: 0+30x60}
  alert_rule_test:
  - alertname: MeshgateTunnelLoss
    eval_time: 10m
    exp_alerts:
    - exp_labels: {severity: warning}
      exp_annotations:
        summary: Packets are lost between meshgate peers
        description: 'At least 1 tunnel(s) lose over 5% of their packets: a to b; run `meshctl doctor`.'
        runbook_url: docs/guides/troubleshooting.md#meshgatetunnelloss
  promql_expr_test:
  - expr: *fired
    eval_time: 1h
    exp_samples:
    - {labels: '{alertname="MeshgateTunnelLoss"}', value: 1}

- name: a certificate on two nodes expires after 30 minutes, and another after 30 days
  interval: 1m
  input_series:
  - *a
  - *b
  - {series: 'meshgate_certificate_expiry_timestamp_seconds{instance="a:15020",kind="listener",name="shop/tls"}', values: 1800x60}
  - {series: 'meshgate_certificate_expiry_timestamp_seconds{instance="b:15020",kind="listener",name="shop/tls"}', values: 1800x60}
  - {series: 'meshgate_certificate_expiry_timestamp_seconds{instance="a:15020",kind="listener",name="shop/other"}', values: 2592000x60}
  alert_rule_test:
  - {alertname: MeshgateCertificateExpired, eval_time: 10m, exp_alerts: []}
  - alertname: MeshgateCertificateExpiring
    eval_time: 10m
    exp_alerts:
    - exp_labels: {severity: warning, kind: listener, name: shop/tls}
      exp_annotations:
        summary: A certificate expires within 14 days
        description: The listener certificate shop/tls expires in 20m 0s. Run `meshctl certs`.
        runbook_url: docs/guides/troubleshooting.md#meshgatecertificateexpiring
  - {alertname: MeshgateCertificateExpiring, eval_time: 31m, exp_alerts: []}
  - alertname: MeshgateCertificateExpired
    eval_time: 31m
    exp_alerts:
    - exp_labels: {severity: critical, kind: listener, name: shop/tls}
      exp_annotations:
        summary: A certificate has expired
        description: The listener certificate shop/tls has expired. Run `meshctl certs`.
        runbook_url: docs/guides/troubleshooting.md#meshgatecertificateexpired
  promql_expr_test:
  - expr: *fired
    eval_time: 1h
    exp_samples:
    - {labels: '{alertname="MeshgateCertificateExpiring"}', value: 1}
    - {labels: '{alertname="MeshgateCertificateExpired"}', value: 1}

- name: the mesh's short-lived certificates, and one failed renewal, are silent
  interval: 1m
  input_series:
  - *a
  - {series: 'meshgate_certificate_expiry_timestamp_seconds{instance="a:15020",kind="node",name="a"}', values: 43200x30 88200x29}
  - {series: 'meshgate_certificate_expiry_timestamp_seconds{instance="a:15020",kind="workload",name="shop/cart"}', values: 43200x30 88200x29}
  - {series: 'meshgate_certificate_expiry_timestamp_seconds{instance="a:15020",kind="leader",name="a"}', values: 60x60}
  - {series: 'meshgate_certificate_renewal_failures_total{instance="a:15020"}', values: 0x29 1x30}
  - {series: 'meshgate_expired_certificates_accepted{instance="a:15020"}', values: 0x29 1x6 0x23}
  alert_rule_test:
  - {alertname: MeshgateCertificateExpiring, eval_time: 30m, exp_alerts: []}
  - {alertname: MeshgateRenewalFailing, eval_time: 35m, exp_alerts: []}
  promql_expr_test:
  - expr: *fired
    eval_time: 1h
    exp_samples: []

- name: a short-lived issuer is silent until its renewal is rejected and overdue
  interval: 1m
  input_series:
  - *a
  - {series: 'meshgate_certificate_expiry_timestamp_seconds{instance="a:15020",kind="mesh_ca",name="0a1b"}', values: 90000x60}
  - {series: 'meshgate_issuer_lifetime_left_ratio{instance="a:15020"}', values: 0.3x29 0.2x30}
  - {series: 'meshgate_issuer_invalid{instance="a:15020",reason="NotCA"}', values: _x20 1x40}
  alert_rule_test:
  - {alertname: MeshgateIssuerInvalid, eval_time: 22m, exp_alerts: []}
  - {alertname: MeshgateIssuerExpiring, eval_time: 29m, exp_alerts: []}
  - alertname: MeshgateIssuerInvalid
    eval_time: 40m
    exp_alerts:
    - exp_labels: {severity: warning, reason: NotCA}
      exp_annotations:
        summary: meshgate cannot use its issuer's Secret
        description: The Secret is rejected as NotCA. Run `meshctl doctor`.
        runbook_url: docs/guides/troubleshooting.md#meshgateissuerinvalid
  - alertname: MeshgateIssuerExpiring
    eval_time: 40m
    exp_alerts:
    - exp_labels: {severity: critical}
      exp_annotations:
        summary: The mesh's issuer has not been renewed
        description: The signing CA has 20% of its lifetime left. Run `meshctl doctor`.
        runbook_url: docs/guides/troubleshooting.md#meshgateissuerexpiring
  promql_expr_test:
  - expr: *fired
    eval_time: 1h
    exp_samples:
    - {labels: '{alertname="MeshgateIssuerInvalid"}', value: 1}
    - {labels: '{alertname="MeshgateIssuerExpiring"}', value: 1}

- name: renewal is unavailable on one node, refused on another, and overdue on a third
  interval: 1m
  input_series:
  - *a
  - *b
  - *c
  - {series: 'meshgate_expired_certificates_accepted{instance="a:15020"}', values: 1x60}
  - {series: 'meshgate_certificate_renewal_failures_total{instance="a:15020"}', values: 0+1x60}
  - {series: 'meshgate_certificate_renewal_failures_total{instance="b:15020"}', values: 0+1x60}
  - {series: 'meshgate_certificate_expiry_timestamp_seconds{instance="c:15020",kind="workload",name="shop/cart"}', values: 18000x60}
  alert_rule_test:
  - alertname: MeshgateRenewalFailing
    eval_time: 20m
    exp_alerts:
    - exp_labels: {severity: critical}
      exp_annotations:
        summary: meshgate cannot renew its own certificates
        description: 3 peer(s) cannot renew their node or workload certificates. Run `meshctl certs`.
        runbook_url: docs/guides/troubleshooting.md#meshgaterenewalfailing
  promql_expr_test:
  - expr: *fired
    eval_time: 1h
    exp_samples:
    - {labels: '{alertname="MeshgateRenewalFailing"}', value: 1}

- name: one gateway sheds on and off, and another only once
  interval: 1m
  input_series:
  - *a
  - *b
  - {series: 'meshgate_memory_shedding{instance="a:15020"}', values: 0 1 0 1 0 1 0 1 0x52}
  - {series: 'meshgate_memory_shedding{instance="b:15020"}', values: 0 0 0 1 0x56}
  alert_rule_test:
  - {alertname: MeshgateMemoryShedding, eval_time: 3m, exp_alerts: []}
  - alertname: MeshgateMemoryShedding
    eval_time: 5m
    exp_alerts:
    - exp_labels: {severity: critical, node: a}
      exp_annotations:
        summary: A meshgate gateway rejects requests for lack of memory
        description: a is near its memory limit, and responds to new requests with 503. Run `meshctl top`.
        runbook_url: docs/guides/troubleshooting.md#meshgatememoryshedding
  promql_expr_test:
  - expr: *fired
    eval_time: 1h
    exp_samples:
    - {labels: '{alertname="MeshgateMemoryShedding"}', value: 1}

- name: a gateway resets stalled connections once
  interval: 1m
  input_series:
  - *a
  - {series: 'meshgate_memory_stalled_connections_closed_total{instance="a:15020"}', values: 0x4 30x55}
  alert_rule_test:
  - {alertname: MeshgateStalledConnectionsReset, eval_time: 3m, exp_alerts: []}
  - alertname: MeshgateStalledConnectionsReset
    eval_time: 7m
    exp_alerts:
    - exp_labels: {severity: warning, node: a}
      exp_annotations:
        summary: A meshgate gateway resets stalled connections for lack of memory
        description: a is short of memory, and has reset connections whose reader had stalled. Raise its memory limit.
        runbook_url: docs/guides/troubleshooting.md#meshgatestalledconnectionsreset
  - {alertname: MeshgateStalledConnectionsReset, eval_time: 20m, exp_alerts: []}

- name: capture fails for a node, for enrolled pods, and briefly for a starting pod
  interval: 1m
  input_series:
  - *a
  - *b
  - *c
  - {series: 'meshgate_capture_broken{instance="a:15020"}', values: 1x60}
  - {series: 'meshgate_capture_broken{instance="b:15020"}', values: 0x60}
  - {series: 'meshgate_ambient_pods{instance="b:15020",mode="strict",capture="failed"}', values: 2x60}
  - {series: 'meshgate_ambient_pods{instance="c:15020",mode="strict",capture="failed"}', values: 1 1 0x58}
  - {series: 'meshgate_ambient_pods{instance="c:15020",mode="strict",capture="captured"}', values: 9x60}
  alert_rule_test:
  - {alertname: MeshgateCaptureBroken, eval_time: 1m, exp_alerts: []}
  - alertname: MeshgateCaptureBroken
    eval_time: 5m
    exp_alerts:
    - exp_labels: {severity: critical, node: a}
      exp_annotations:
        summary: meshgate cannot capture the traffic of pods
        description: Mesh routes, policies or encryption do not apply to some pods on a. Run `meshctl mesh`.
        runbook_url: docs/guides/troubleshooting.md#meshgatecapturebroken
    - exp_labels: {severity: critical, node: b}
      exp_annotations:
        summary: meshgate cannot capture the traffic of pods
        description: Mesh routes, policies or encryption do not apply to some pods on b. Run `meshctl mesh`.
        runbook_url: docs/guides/troubleshooting.md#meshgatecapturebroken
  promql_expr_test:
  - expr: *fired
    eval_time: 1h
    exp_samples:
    - {labels: '{alertname="MeshgateCaptureBroken"}', value: 1}

- name: two nodes lack the CNI plugin, and a third has the strict pods
  interval: 1m
  input_series:
  - *a
  - *b
  - *c
  - {series: 'meshgate_ambient_cni_plugin{instance="a:15020",state="missing"}', values: 1x60}
  - {series: 'meshgate_ambient_cni_plugin{instance="a:15020",state="disabled"}', values: 0x60}
  - {series: 'meshgate_ambient_cni_plugin{instance="b:15020",state="disabled"}', values: 1x60}
  - {series: 'meshgate_ambient_cni_plugin{instance="c:15020",state="missing"}', values: 0x60}
  - {series: 'meshgate_ambient_cni_plugin{instance="c:15020",state="durable"}', values: 1x60}
  - {series: 'meshgate_ambient_pods{instance="c:15020",mode="strict",capture="captured"}', values: 1x60}
  alert_rule_test:
  - {alertname: MeshgateNewPodsUnprotected, eval_time: 4m, exp_alerts: []}
  - alertname: MeshgateNewPodsUnprotected
    eval_time: 5m
    exp_alerts:
    - exp_labels: {severity: critical, node: a}
      exp_annotations:
        summary: New strict pods start without meshgate's protection
        description: The container runtime of a does not call meshgate's CNI plugin. Run `meshctl doctor`.
        runbook_url: docs/guides/troubleshooting.md#meshgatenewpodsunprotected
    - exp_labels: {severity: critical, node: b}
      exp_annotations:
        summary: New strict pods start without meshgate's protection
        description: The container runtime of b does not call meshgate's CNI plugin. Run `meshctl doctor`.
        runbook_url: docs/guides/troubleshooting.md#meshgatenewpodsunprotected
  promql_expr_test:
  - expr: *fired
    eval_time: 1h
    exp_samples:
    - {labels: '{alertname="MeshgateNewPodsUnprotected"}', value: 1}

- name: a node lacks the CNI plugin, but no pod is strict
  interval: 1m
  input_series:
  - *a
  - {series: 'meshgate_ambient_cni_plugin{instance="a:15020",state="missing"}', values: 1x60}
  - {series: 'meshgate_ambient_pods{instance="a:15020",mode="strict",capture="captured"}', values: 0x60}
  - {series: 'meshgate_ambient_pods{instance="a:15020",mode="permissive",capture="captured"}', values: 4x60}
  alert_rule_test:
  - {alertname: MeshgateNewPodsUnprotected, eval_time: 30m, exp_alerts: []}
  promql_expr_test:
  - {expr: *fired, eval_time: 1h, exp_samples: []}

- name: the CNI plugin is missing for three minutes and then chained, and the state of an older helper is unknown
  interval: 1m
  input_series:
  - *a
  - *b
  - {series: 'meshgate_ambient_cni_plugin{instance="a:15020",state="missing"}', values: 1x3 0x56}
  - {series: 'meshgate_ambient_cni_plugin{instance="a:15020",state="chained"}', values: 0x3 1x56}
  - {series: 'meshgate_ambient_cni_plugin{instance="b:15020",state="unknown"}', values: 1x60}
  - {series: 'meshgate_ambient_pods{instance="a:15020",mode="strict",capture="captured"}', values: 4x60}
  alert_rule_test:
  - {alertname: MeshgateNewPodsUnprotected, eval_time: 6m, exp_alerts: []}
  - {alertname: MeshgateUnprotectedAfterReboot, eval_time: 30m, exp_alerts: []}
  - alertname: MeshgateUnprotectedAfterReboot
    eval_time: 35m
    exp_alerts:
    - exp_labels: {severity: info}
      exp_annotations:
        summary: Strict pods can start without meshgate's protection after a reboot
        description: On some nodes, meshgate's CNI plugin is lost when the pod network rewrites its file. Run `meshctl doctor`.
        runbook_url: docs/guides/troubleshooting.md#meshgateunprotectedafterreboot
  promql_expr_test:
  - expr: *fired
    eval_time: 1h
    exp_samples:
    - {labels: '{alertname="MeshgateUnprotectedAfterReboot"}', value: 1}

- name: the route counters overflow for half an hour, and a histogram all the time
  interval: 1m
  input_series:
  - *a
  - {series: 'meshgate_series_overflow_total{instance="a:15020",metric="meshgate_http_responses_total"}', values: 0+5x29 150x30}
  - {series: 'meshgate_series_overflow_total{instance="a:15020",metric="meshgate_http_first_byte_seconds"}', values: 0+5x60}
  alert_rule_test:
  - {alertname: MeshgateSeriesOverflow, eval_time: 50m, exp_alerts: []}
  - alertname: MeshgateSeriesOverflow
    eval_time: 20m
    exp_alerts:
    - exp_labels: {severity: info}
      exp_annotations:
        summary: meshgate has more routes than its metrics can name
        description: Some routes are counted as `other`, so alerts cannot name them. Run `meshctl top`.
        runbook_url: docs/guides/troubleshooting.md#meshgateseriesoverflow
  promql_expr_test:
  - expr: *fired
    eval_time: 1h
    exp_samples:
    - {labels: '{alertname="MeshgateSeriesOverflow"}', value: 1}

- name: one route uses its standby for half an hour, and another for two minutes
  interval: 1m
  input_series:
  - *a
  - {series: 'meshgate_standby_requests_total{instance="a:15020",route="shop/cart",backend="shop/spare:80",cause="no_endpoints"}', values: 1+5x29 150x30}
  - {series: 'meshgate_standby_requests_total{instance="a:15020",route="shop/pay",backend="shop/spare:80",cause="unreachable"}', values: 0x7 50 100x51}
  alert_rule_test:
  - {alertname: MeshgateStandbyInUse, eval_time: 9m, exp_alerts: []}
  - {alertname: MeshgateStandbyInUse, eval_time: 40m, exp_alerts: []}
  - alertname: MeshgateStandbyInUse
    eval_time: 12m
    exp_alerts: &standby
    - exp_labels: {severity: warning, route: shop/cart, backend: 'shop/spare:80'}
      exp_annotations:
        summary: A route keeps using a standby backend
        description: Requests to shop/cart go to the standby shop/spare:80. Run `meshctl analyze`.
        runbook_url: docs/guides/failover.md#see-a-standby-in-use
  - {alertname: MeshgateStandbyInUse, eval_time: 19m, exp_alerts: *standby}
  promql_expr_test:
  - expr: *fired
    eval_time: 1h
    exp_samples:
    - {labels: '{alertname="MeshgateStandbyInUse"}', value: 1}

- name: one picker keeps failing, and another restarts
  interval: 1m
  input_series:
  - {series: 'meshgate_picker_failures_total{instance="a:15020",backend="ai/llm.inferencepool:8000",cause="unreachable"}', values: 0+5x30}
  - {series: 'meshgate_picker_failures_total{instance="a:15020",backend="ai/other.inferencepool:8000",cause="broken"}', values: 0x5 9x25}
  alert_rule_test:
  - {alertname: MeshgatePickerFailing, eval_time: 8m, exp_alerts: []}
  - alertname: MeshgatePickerFailing
    eval_time: 18m
    exp_alerts:
    - exp_labels: {severity: warning, backend: 'ai/llm.inferencepool:8000', cause: unreachable}
      exp_annotations:
        summary: An endpoint picker keeps failing
        description: The picker of ai/llm.inferencepool:8000 fails with the cause unreachable. The gateways' logs have the details.
        runbook_url: docs/guides/troubleshooting.md#meshgatepickerfailing

- name: single waits fail, of a request, a stream and a pod's connection; failures from before the first scrape do not count
  interval: 1m
  input_series:
  - *a
  - {series: 'meshgate_http_requests_total{instance="a:15020",backend="shop/old:80",reason="wait_expired"}', values: 7x60}
  - {series: 'meshgate_http_requests_total{instance="a:15020",backend="shop/cart:80",reason="wait_expired"}', values: _x10 1x39 2x10}
  - {series: 'meshgate_streams_total{instance="a:15020",backend="shop/db:5432",reason="wait_limit"}', values: _x20 1x40}
  - {series: 'meshgate_workload_connections_total{instance="a:15020",destination="shop/db",reason="wait_expired"}', values: _x30 1x30}
  alert_rule_test:
  - {alertname: MeshgateWaitFailing, eval_time: 2m, exp_alerts: []}
  - {alertname: MeshgateWaitFailing, eval_time: 18m, exp_alerts: []}
  - alertname: MeshgateWaitFailing
    eval_time: 11m
    exp_alerts:
    - exp_labels: {severity: warning, backend: 'shop/cart:80', reason: wait_expired}
      exp_annotations:
        summary: Traffic has waited in vain for an endpoint
        description: Traffic to shop/cart:80 has failed with wait_expired. Run `meshctl analyze`, and check that its pods start.
        runbook_url: docs/guides/troubleshooting.md#meshgatewaitfailing
  - alertname: MeshgateWaitFailing
    eval_time: 21m
    exp_alerts:
    - exp_labels: {severity: warning, backend: 'shop/db:5432', reason: wait_limit}
      exp_annotations:
        summary: Traffic has waited in vain for an endpoint
        description: Traffic to shop/db:5432 has failed with wait_limit. Run `meshctl analyze`, and check that its pods start.
        runbook_url: docs/guides/troubleshooting.md#meshgatewaitfailing
  - alertname: MeshgateWaitFailing
    eval_time: 31m
    exp_alerts:
    - exp_labels: {severity: warning, backend: 'shop/db', reason: wait_expired}
      exp_annotations:
        summary: Traffic has waited in vain for an endpoint
        description: Traffic to shop/db has failed with wait_expired. Run `meshctl analyze`, and check that its pods start.
        runbook_url: docs/guides/troubleshooting.md#meshgatewaitfailing
  - alertname: MeshgateWaitFailing
    eval_time: 51m
    exp_alerts:
    - exp_labels: {severity: warning, backend: 'shop/cart:80', reason: wait_expired}
      exp_annotations:
        summary: Traffic has waited in vain for an endpoint
        description: Traffic to shop/cart:80 has failed with wait_expired. Run `meshctl analyze`, and check that its pods start.
        runbook_url: docs/guides/troubleshooting.md#meshgatewaitfailing
  promql_expr_test:
  - expr: *fired
    eval_time: 1h
    exp_samples:
    - {labels: '{alertname="MeshgateWaitFailing"}', value: 1}

- name: a workload sleeps, and a request waits until it has woken
  interval: 1m
  input_series:
  - *a
  - {series: 'meshgate_sleep_state{instance="a:15020",workload="deployment/shop/cart",state="asleep"}', values: 1x39 stale}
  - {series: 'meshgate_endpoint_waiters{instance="a:15020",backend="shop/cart:80"}', values: _x40 1 0x19}
  - {series: 'meshgate_http_errors_total{instance="a:15020",gateway="edge/web",route="shop/cart"}', values: 0x60}
  - {series: 'meshgate_http_requests_total{instance="a:15020",backend="shop/cart:80",reason="ok"}', values: _x41 1x19}
  promql_expr_test:
  - {expr: *fired, eval_time: 1h, exp_samples: []}
