# Copied from manifests/monitoring/alerts.yaml by `.ci/chart --update`. Do not edit.
groups:
- name: meshgate
  rules:
  # The node name of each scrape target. A target that stops responding keeps its name until it is removed. During a
  # rollout, both pods of a node have the same `instance`.
  - record: meshgate:target:info
    expr: |
      topk by (instance) (1,
        group by (instance, node) (label_replace(meshgate_build_info, "node", "$1", "exported_node", "(.+)"))
        or on (instance) (meshgate:target:info and on (instance) up == 0)
      )

  # 0 if no other peer sees the node alive. Peers forget a dead node after some minutes, so the 0 is kept for as long as
  # the node is a scrape target. In a large mesh, only a few peers have a series about a node, which is enough for this.
  - record: meshgate:peer:up
    expr: |
      max by (node) (label_replace(meshgate_peer_up, "node", "$1", "peer", "(.+)"))
      or (meshgate:peer:up == 0 and on (node) meshgate:target:info)

  # Nodes that are down have their own alert. Joining with this leaves them out of the others.
  - record: meshgate:live_target:info
    expr: meshgate:target:info unless on (node) meshgate:peer:up == 0

  - alert: MeshgateMetricsAbsent
    expr: absent(meshgate_build_info)
    for: 5m
    labels: {severity: critical}
    annotations:
      summary: Prometheus scrapes no meshgate peer
      description: Either all peers are down or scraping is not set up. No other meshgate alert can fire. Run `meshctl peers`.
      runbook_url: docs/guides/troubleshooting.md#meshgatemetricsabsent

  - alert: MeshgatePeerDown
    expr: meshgate:peer:up == 0 and on (node) meshgate:target:info
    for: 3m
    labels: {severity: critical}
    annotations:
      summary: A meshgate peer is down
      description: No other peer can reach {{ $labels.node }}. Run `meshctl peers`.
      runbook_url: docs/guides/troubleshooting.md#meshgatepeerdown

  - alert: MeshgateNoLeader
    expr: max(meshgate_leader_known) == 0
    for: 2m
    labels: {severity: critical}
    annotations:
      summary: meshgate has no leader
      description: Traffic flows, but changes to routes and endpoints are not applied. Run `meshctl leader`.
      runbook_url: docs/guides/troubleshooting.md#meshgatenoleader

  # The epoch and the revision as one number that only grows.
  - record: meshgate:config:position
    expr: |
      max by (node) (
        (meshgate_config_applied_epoch * 2 ^ 32 + meshgate_config_applied_rev)
        * on (instance) group_left (node) meshgate:live_target:info
      )

  # The comparison is with the past, because peers are scraped at different moments while edits go on.
  - alert: MeshgateConfigLagging
    expr: meshgate:config:position < scalar(max(meshgate:config:position offset 1m))
    for: 3m
    labels: {severity: warning}
    annotations:
      summary: A meshgate peer serves an old configuration
      description: '{{ $labels.node }} is more than a minute behind the other peers. Run `meshctl verify`.'
      runbook_url: docs/guides/troubleshooting.md#meshgateconfiglagging

  # `for` is longer than the window, so one slow edit does not fire it.
  - alert: MeshgatePropagationSlow
    expr: histogram_quantile(0.9, sum by (le) (rate(meshgate_config_propagation_seconds_bucket[10m]))) > 2
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: Edits reach meshgate's peers slowly
      description: One edit in ten takes {{ $value | humanizeDuration }} or more to go live on all peers. Run `meshctl peers`.
      runbook_url: docs/guides/troubleshooting.md#meshgatepropagationslow

  - alert: MeshgateResourcesHeld
    expr: count(max by (instance) (meshgate_config_held_resources > 0 or meshgate_config_missing_keys > 0))
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: meshgate peers are holding back resources
      description: '{{ $value }} peer(s) cannot apply a resource or lack a private key, and serve the previous version if there is one. Run `meshctl verify`.'
      runbook_url: docs/guides/troubleshooting.md#meshgateresourcesheld

  - alert: MeshgatePersistFailing
    expr: max by (node) (meshgate_config_persist_failed * on (instance) group_left (node) meshgate:live_target:info) == 1
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: A meshgate peer cannot store its configuration
      description: '{{ $labels.node }} cannot write to its state directory. Check the disk of that node.'
      runbook_url: docs/guides/troubleshooting.md#meshgatepersistfailing

  - alert: MeshgateGatewayWithoutNodes
    expr: max(meshgate_findings{code="MG0214"}) > 0
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: No node serves a Gateway
      description: No node matches the nodeSelector of {{ $value }} Gateway(s), or their parameters are missing. Run `meshctl analyze`.
      runbook_url: docs/guides/troubleshooting.md#meshgategatewaywithoutnodes

  - alert: MeshgateConfigErrors
    expr: max by (code) (meshgate_findings{severity="error"}) > 0
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: Objects are not served as written
      description: The configuration has {{ $value }} error(s) with the code {{ $labels.code }}. Run `meshctl analyze`.
      runbook_url: docs/guides/troubleshooting.md#meshgateconfigerrors

  - record: meshgate:capacity_used:ratio
    expr: max by (resource) (meshgate_capacity_used / meshgate_capacity_limit)

  # The findings MG0513 and MG0514 have the same thresholds.
  - alert: MeshgateLimitNear
    expr: meshgate:capacity_used:ratio >= 0.8 < 0.98
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: meshgate is close to a limit
      description: '{{ $value | humanizePercentage }} of the limit on {{ $labels.resource }} is in use. Run `meshctl doctor`.'
      runbook_url: docs/guides/troubleshooting.md#meshgatelimitnear

  - alert: MeshgateLimitReached
    expr: meshgate:capacity_used:ratio >= 0.98
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: meshgate has reached a limit
      description: '{{ $value | humanizePercentage }} of the limit on {{ $labels.resource }} is in use. Run `meshctl doctor`.'
      runbook_url: docs/guides/troubleshooting.md#meshgatelimitreached

  - record: meshgate:route_errors:increase5m
    expr: sum by (gateway, route) (increase(meshgate_http_errors_total{route!=""}[5m])) > 0

  # The error counter starts at 0, but a series of responses may first appear with a count, which increase() misses. So
  # the divisor is at least the number of errors.
  - alert: MeshgateRouteErrors
    expr: |
      (meshgate:route_errors:increase5m >= 3)
      / (
        sum by (gateway, route) (increase(meshgate_http_responses_total[5m])) > meshgate:route_errors:increase5m
        or meshgate:route_errors:increase5m
      ) > 0.05
    for: 2m
    labels: {severity: critical}
    annotations:
      summary: Requests to a route are failing
      description: >-
        {{ $value | humanizePercentage }} of the requests to {{ $labels.route }} at {{ $labels.gateway }} fail.
        Run `meshctl tap --status 5xx --route {{ $labels.route }}`.
      runbook_url: docs/guides/troubleshooting.md#meshgaterouteerrors

  # `for` is longer than the window, so a short failover does not fire it.
  - alert: MeshgateStandbyInUse
    expr: sum by (route, backend) (increase(meshgate_standby_requests_total[5m])) > 0
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: A route keeps using a standby backend
      description: Requests to {{ $labels.route }} go to the standby {{ $labels.backend }}. Run `meshctl analyze`.
      runbook_url: docs/guides/failover.md#see-a-standby-in-use

  # With FailOpen, clients see no error. `for` is longer than the window, so the restart of a picker does not fire it.
  - alert: MeshgatePickerFailing
    expr: sum by (backend, cause) (increase(meshgate_picker_failures_total[5m])) > 0
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: An endpoint picker keeps failing
      description: The picker of {{ $labels.backend }} fails with the cause {{ $labels.cause }}. The gateways' logs have the details.
      runbook_url: docs/guides/troubleshooting.md#meshgatepickerfailing

  # Requests at Gateways, streams, and the connections of enrolled pods, whose destination takes the place of a backend.
  - record: meshgate:failed_waits:total
    expr: |
      sum by (instance, backend, reason) (max without (pod, container) (label_replace(
        {__name__=~"meshgate_(http_requests|streams|workload_connections)_total", reason=~"wait_expired|wait_limit"},
        "backend", "$1", "destination", "(.+)"
      )))

  # A workload that sleeps has little traffic, so one failure counts. A series first appears with that failure, which
  # increase() misses. It is new only if its peer was scraped before.
  - alert: MeshgateWaitFailing
    expr: |
      group by (backend, reason) (
        increase(meshgate:failed_waits:total[5m]) > 0
        or (meshgate:failed_waits:total unless meshgate:failed_waits:total offset 5m) and on (instance) meshgate_build_info offset 5m
      )
    labels: {severity: warning}
    annotations:
      summary: Traffic has waited in vain for an endpoint
      description: Traffic to {{ $labels.backend }} has failed with {{ $labels.reason }}. Run `meshctl analyze`, and check that its pods start.
      runbook_url: docs/guides/troubleshooting.md#meshgatewaitfailing

  # A fault of one node affects its tunnels to all others. So each tunnel alert is one alert for the whole mesh, and
  # names some of the tunnels. `offset` requires the same tunnel to stay affected, which a rollout does not cause.
  # In a large mesh, a peer has series for only some of its affected tunnels, so the counts are lower bounds.
  - record: meshgate:tunnel_failures:increase2m
    expr: |
      max by (node, peer) (
        (sum without (reason) (increase(meshgate_tunnel_peer_failures_total[2m])) >= 3)
        * on (instance) group_left (node) meshgate:live_target:info
      )
      unless on (peer) label_replace(meshgate:peer:up == 0, "peer", "$1", "node", "(.+)")

  - alert: MeshgateTunnelFailing
    expr: count(meshgate:tunnel_failures:increase2m and meshgate:tunnel_failures:increase2m offset 4m)
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: Tunnels fail between meshgate peers that are up
      description: >-
        At least {{ $value }} tunnel(s) keep failing:
        {{ range query "topk(5, meshgate:tunnel_failures:increase2m)" | sortByLabel "node" }}{{ .Labels.node }} to {{ .Labels.peer }}; {{ end }}run `meshctl doctor`.
      runbook_url: docs/guides/troubleshooting.md#meshgatetunnelfailing

  - record: meshgate:tunnel_fallback:info
    expr: |
      max by (node, peer) ((meshgate_tunnel_fallback == 1) * on (instance) group_left (node) meshgate:live_target:info)
      unless on (peer) label_replace(meshgate:peer:up == 0, "peer", "$1", "node", "(.+)")

  - alert: MeshgateTunnelOnTCP
    expr: count(meshgate:tunnel_fallback:info and meshgate:tunnel_fallback:info offset 4m)
    for: 1m
    labels: {severity: warning}
    annotations:
      summary: UDP is blocked between meshgate peers
      description: >-
        At least {{ $value }} tunnel(s) use TCP:
        {{ range query "topk(5, meshgate:tunnel_fallback:info)" | sortByLabel "node" }}{{ .Labels.node }} to {{ .Labels.peer }}; {{ end }}run `meshctl doctor`.
      runbook_url: docs/guides/troubleshooting.md#meshgatetunnelontcp

  # Only tunnels that lose over 5 %. A nearly idle tunnel has too few packets for a meaningful ratio.
  - record: meshgate:tunnel_loss:ratio2m
    expr: |
      max by (node, peer) (
        (rate(meshgate_tunnel_lost_packets_total[2m]) / (rate(meshgate_tunnel_sent_packets_total[2m]) > 10) > 0.05)
        * on (instance) group_left (node) meshgate:live_target:info
      )
      unless on (peer) label_replace(meshgate:peer:up == 0, "peer", "$1", "node", "(.+)")
      unless meshgate:tunnel_fallback:info

  - alert: MeshgateTunnelLoss
    expr: count(meshgate:tunnel_loss:ratio2m and meshgate:tunnel_loss:ratio2m offset 4m)
    for: 1m
    labels: {severity: warning}
    annotations:
      summary: Packets are lost between meshgate peers
      description: >-
        At least {{ $value }} tunnel(s) lose over 5% of their packets:
        {{ range query "topk(5, meshgate:tunnel_loss:ratio2m)" | sortByLabel "node" }}{{ .Labels.node }} to {{ .Labels.peer }}; {{ end }}run `meshctl doctor`.
      runbook_url: docs/guides/troubleshooting.md#meshgatetunnelloss

  # Node and workload certificates last a day, and MeshgateRenewalFailing covers them. Peers ignore the expiry of the
  # leader's. An outside issuer may be short-lived, and has its own alert.
  - record: meshgate:certificate_remaining:seconds
    expr: min by (kind, name) (meshgate_certificate_expiry_timestamp_seconds{kind!~"node|workload|leader"}) - time()

  - alert: MeshgateCertificateExpiring
    expr: |
      meshgate:certificate_remaining:seconds > 0 < 14 * 86400
      unless (meshgate:certificate_remaining:seconds{kind="mesh_ca"} and on () meshgate_issuer_lifetime_left_ratio)
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: A certificate expires within 14 days
      description: The {{ $labels.kind }} certificate {{ $labels.name }} expires in {{ $value | humanizeDuration }}. Run `meshctl certs`.
      runbook_url: docs/guides/troubleshooting.md#meshgatecertificateexpiring

  - alert: MeshgateCertificateExpired
    expr: meshgate:certificate_remaining:seconds <= 0
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: A certificate has expired
      description: The {{ $labels.kind }} certificate {{ $labels.name }} has expired. Run `meshctl certs`.
      runbook_url: docs/guides/troubleshooting.md#meshgatecertificateexpired

  - alert: MeshgateIssuerInvalid
    expr: max by (reason) (meshgate_issuer_invalid) == 1
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: meshgate cannot use its issuer's Secret
      description: The Secret is rejected as {{ $labels.reason }}. Run `meshctl doctor`.
      runbook_url: docs/guides/troubleshooting.md#meshgateissuerinvalid

  # By default, cert-manager renews when a third is left.
  - alert: MeshgateIssuerExpiring
    expr: min(meshgate_issuer_lifetime_left_ratio) < 0.25
    for: 5m
    labels: {severity: critical}
    annotations:
      summary: The mesh's issuer has not been renewed
      description: The signing CA has {{ $value | humanizePercentage }} of its lifetime left. Run `meshctl doctor`.
      runbook_url: docs/guides/troubleshooting.md#meshgateissuerexpiring

  # Peers renew with at least 12 hours left, and retry every minute.
  - alert: MeshgateRenewalFailing
    expr: |
      count(group by (instance) (
        meshgate_expired_certificates_accepted == 1
        or increase(meshgate_certificate_renewal_failures_total[5m]) > 0
        or meshgate_certificate_expiry_timestamp_seconds{kind=~"node|workload"} - time() < 6 * 3600
      ))
    for: 15m
    labels: {severity: critical}
    annotations:
      summary: meshgate cannot renew its own certificates
      description: '{{ $value }} peer(s) cannot renew their node or workload certificates. Run `meshctl certs`.'
      runbook_url: docs/guides/troubleshooting.md#meshgaterenewalfailing

  # Shedding switches on and off while an overload lasts.
  - alert: MeshgateMemoryShedding
    expr: max by (node) (max_over_time(meshgate_memory_shedding[2m]) * on (instance) group_left (node) meshgate:live_target:info) == 1
    for: 3m
    labels: {severity: critical}
    annotations:
      summary: A meshgate gateway rejects requests for lack of memory
      description: '{{ $labels.node }} is near its memory limit, and responds to new requests with 503. Run `meshctl top`.'
      runbook_url: docs/guides/troubleshooting.md#meshgatememoryshedding

  - alert: MeshgateStalledConnectionsReset
    expr: |
      max by (node) (
        increase(meshgate_memory_stalled_connections_closed_total[10m])
        * on (instance) group_left (node) meshgate:live_target:info
      ) > 0
    labels: {severity: warning}
    annotations:
      summary: A meshgate gateway resets stalled connections for lack of memory
      description: '{{ $labels.node }} is short of memory, and has reset connections whose reader had stalled. Raise its memory limit.'
      runbook_url: docs/guides/troubleshooting.md#meshgatestalledconnectionsreset

  - alert: MeshgateCaptureBroken
    expr: |
      max by (node) (
        (meshgate_capture_broken or meshgate_ambient_pods{capture="failed"})
        * on (instance) group_left (node) meshgate:live_target:info
      ) > 0
    for: 5m
    labels: {severity: critical}
    annotations:
      summary: meshgate cannot capture the traffic of pods
      description: Mesh routes, policies or encryption do not apply to some pods on {{ $labels.node }}. Run `meshctl mesh`.
      runbook_url: docs/guides/troubleshooting.md#meshgatecapturebroken

  # A strict pod on any node counts, because the next one may start on this node.
  - alert: MeshgateNewPodsUnprotected
    expr: |
      max by (node) (
        meshgate_ambient_cni_plugin{state=~"missing|disabled"}
        * on (instance) group_left (node) meshgate:live_target:info
      ) == 1
      and on () sum(meshgate_ambient_pods{mode="strict"}) > 0
    for: 5m
    labels: {severity: critical}
    annotations:
      summary: New strict pods start without meshgate's protection
      description: The container runtime of {{ $labels.node }} does not call meshgate's CNI plugin. Run `meshctl doctor`.
      runbook_url: docs/guides/troubleshooting.md#meshgatenewpodsunprotected

  - alert: MeshgateUnprotectedAfterReboot
    expr: |
      max(meshgate_ambient_cni_plugin{state="chained"}) == 1
      and on () sum(meshgate_ambient_pods{mode="strict"}) > 0
    for: 30m
    labels: {severity: info}
    annotations:
      summary: Strict pods can start without meshgate's protection after a reboot
      description: On some nodes, meshgate's CNI plugin is lost when the pod network rewrites its file. Run `meshctl doctor`.
      runbook_url: docs/guides/troubleshooting.md#meshgateunprotectedafterreboot

  # Only the counters that MeshgateRouteErrors needs. Histograms and detailed counters overflow in any large cluster.
  - alert: MeshgateSeriesOverflow
    expr: sum(increase(meshgate_series_overflow_total{metric="meshgate_http_responses_total"}[10m])) > 0
    for: 15m
    labels: {severity: info}
    annotations:
      summary: meshgate has more routes than its metrics can name
      description: Some routes are counted as `other`, so alerts cannot name them. Run `meshctl top`.
      runbook_url: docs/guides/troubleshooting.md#meshgateseriesoverflow
