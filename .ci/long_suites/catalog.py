"""Every long suite, by group, in the order in which they run."""

from long_suites.suite import Cluster, Suite


def cluster(nodes: int = 3, install: str | None = None) -> Cluster:
    """`install` has the options of conformance/install."""
    up = f"conformance/cluster up --nodes {nodes}"
    return Cluster((up, f"conformance/install {install}") if install else (up,))


OWN_CLUSTER = Cluster()
EMPTY = cluster()
GATEWAYS = cluster(install="--bin {bin}")
MESH = cluster(install="--bin {bin} --mesh")
AMBIENT = cluster(2, "--bin {bin} --ambient")
SCALING = cluster(2, "--bin {bin} --ambient --scale-to-zero")

NAMESPACES = ("root", "ip", "nft")
API_SERVER = ("root", "go", "ip", "openssl")
WORKLOADS = ("tcpdump", "pg_ctlcluster", "redis-server", "dnsmasq", "dig", "iperf3", "socat")
CILIUM = (*WORKLOADS, "ipset", "clang-19", "helm")
PROXIES = ("root", "nginx", "haproxy", "h2load", "wrk", "openssl")

CHAOS = "chaos/run --bin {bin}/meshgate --slack {slack}"
CHAOS_AMBIENT = "chaos/ambient --bin {bin}/meshgate --slack {slack}"
# The checks of chaos/ambient that need an earlier release. The group compatibility runs them, and chaos-ambient skips them.
BESIDE_0_3_0 = ("shared-restrictions", "new-conditions", "implicit-old-receiver", "implicit-old-continue", "old-receiver-trailers",
                "egress-old-peer", "routed-old-peer")
BESIDE_0_2_0 = ("new-restrictions",)
UPGRADES = ("helpers-first", "peers-first")
OFFICIAL = "conformance/run --release {release} --all-profiles --report {out} --save"

COMPATIBILITY = [
    Suite("released-tests", "0.3.0's integration tests, against today's libraries", 30, [".ci/released-tests"], ("cargo",)),
    Suite("mixed-0.3.0", "Peers beside 0.3.0 under load and restrictions, with either as the leader", 3,
          [CHAOS_AMBIENT + " --old-bin {0.3.0}/meshgate " + " ".join(BESIDE_0_3_0)], (*NAMESPACES, "dnsmasq")),
    Suite("churn-0.3.0", "Peers beside 0.3.0 under churn, with relays, failovers, an upgrade and a rollback", 2,
          [CHAOS + " --old-bin {0.3.0}/meshgate mixed-versions"], NAMESPACES),
    Suite("streams-0.3.0", "Pods' open connections through an upgrade from 0.3.0, and back", 5,
          [CHAOS_AMBIENT + " --old-bin {0.3.0}/meshgate " + " ".join(UPGRADES)], NAMESPACES),
    Suite("mixed-0.2.0", "Peers beside 0.2.0, which must close routes whose restrictions it lacks", 5,
          [CHAOS_AMBIENT + " --old-bin {0.2.0}/meshgate " + " ".join(BESIDE_0_2_0 + UPGRADES)], NAMESPACES),
    Suite("upgrade-0.3.0", "An upgrade from 0.3.0 under load, and back", 10,
          ["conformance/upgrade --release {release} --released {0.3.0} --released-version 0.3.0 released"], cluster=EMPTY),
    Suite("rollback-0.3.0", "Helm rollbacks to 0.3.0 with a newer restriction, a standby and a sleeping workload", 15,
          ["conformance/rollback-sleep --bin {bin} --released {0.3.0}"], ("helm", "jq"), cluster(2)),
    Suite("upgrade-0.2.0", "Helm upgrades from 0.2.0, and rollbacks that must open no route", 45,
          ["conformance/rollback --release {release} --released {0.2.0}"], ("helm",), EMPTY),
    Suite("upgrade-0.1.0", "An upgrade from 0.1.0 under load, and back", 15,
          ["conformance/upgrade --release {release} --released {0.1.0} released"], cluster=EMPTY),
]

OFFICIAL_SUITES = [
    Suite("official-v1.6.3", "The Gateway API suite v1.6.3; renews its report", 10, [OFFICIAL + " --suite v1.6.3"], cluster=EMPTY),
    Suite("official-v1.7.0", "The Gateway API suite v1.7.0; renews its report", 10, [OFFICIAL + " --suite v1.7.0"], cluster=EMPTY),
    Suite("official-ambient", "The Gateway API suite v1.7.0 with strict pods; renews its report", 10,
          [OFFICIAL + " --suite v1.7.0 --ambient"], cluster=EMPTY),
]

KUBERNETES = [
    Suite("lab-programs", "The test cluster's tools and backends", 10, ["conformance/go/check v1.6.3 v1.7.0"], ("go",)),
    Suite("lab", "The test cluster itself, also under faults", 8, ["conformance/verify --faults"],
          cluster=Cluster(("conformance/cluster up --proxy-mode iptables",))),
    Suite("ci-cluster", "The tests that need an API server, and a short form of this group", 45, ["bash .ci/run cluster"], ("cargo",), OWN_CLUSTER),
    Suite("tutorial", "Both tutorials, from the release folder", 10, ["conformance/getting-started --release {release}"], ("helm", "jq"), EMPTY),
    Suite("guides", "The guides, on the sample application", 15, ["conformance/guides --bin {bin}"], ("curl", "jq", "openssl"), SCALING),
    Suite("helm-values", "Helm 3 and 4 apply every change of values", 8,
          ["conformance/cluster build", "conformance/helm-values --bin {bin}"], API_SERVER),
    Suite("namespaces", "Reconcilers that are limited to a list of namespaces", 5,
          ["conformance/cluster build", "conformance/namespaces --bin {bin}"], (*API_SERVER, "helm")),
    Suite("rollouts", "Restarts, broken versions and stalls of gateways under load", 20, ["conformance/upgrade --release {release}"], cluster=EMPTY),
    Suite("faults", "Failures of the leader, the API server and etcd", 12, ["conformance/faults --slack {slack}"], cluster=GATEWAYS),
    Suite("lifecycle", "Backend rollouts, certificate renewal, a new CA and a new installation", 20,
          ["conformance/lifecycle --bin {bin} --slack {slack}"], cluster=MESH),
    Suite("addresses", "Each way in which Gateways get addresses", 10, ["conformance/addresses --bin {bin}"], cluster=EMPTY),
    Suite("balancers", "The chart behind each kind of load balancer", 15, ["conformance/balancers --bin {bin}"], ("helm",), EMPTY),
    Suite("edge-nodes", "Only selected nodes serve a Gateway and have its keys", 6, ["conformance/edge-nodes"], cluster=cluster(2, "--bin {bin}")),
    Suite("gateway-api-move", "The guide from Ingress to the Gateway API, under load", 5, ["conformance/gateway-api-move --bin {bin}"], cluster=GATEWAYS),
    Suite("ambient", "The ambient mesh with real programs", 25, ["conformance/ambient"], WORKLOADS, AMBIENT),
    Suite("continuity", "Connections between strict pods through rollouts and crashes", 15, ["conformance/continuity"], WORKLOADS, AMBIENT),
    Suite("sleep", "Traffic that waits, and workloads that sleep and wake", 15, ["conformance/sleep --bin {bin}"], ("curl", *WORKLOADS), SCALING),
    Suite("nodes", "Nodes that change, leave and return", 15, ["conformance/nodes --bin {bin}"], cluster=AMBIENT),
    Suite("strict-mode", "The guide to default deny, under load", 8, ["conformance/strict-mode --bin {bin}"], cluster=AMBIENT),
    Suite("network-policies", "Kubernetes' NetworkPolicy tests", 40, ["conformance/network-policies"], cluster=AMBIENT, measured=True),
    Suite("cluster-policies", "The Network Policy API's ClusterNetworkPolicy tests", 11, ["conformance/network-policies --cluster-wide"], cluster=AMBIENT),
    Suite("egress-dual-stack", "EgressPolicy on IPv4 and IPv6, through a rollout and crashes", 6, ["conformance/ambient egress"], WORKLOADS,
          Cluster(("conformance/cluster up --nodes 2 --dual-stack", "conformance/install --bin {bin} --ambient"))),
]

NEIGHBOURS = [
    Suite("protocols", "h2spec and gRPC interop", 3, ["conformance/protocols --bin {bin}"], ("go", "openssl")),
    Suite("logins", "Logins with Dex and oauth2-proxy, on routes and Ingresses", 3,
          ["conformance/policies --bin {bin} dex oauth2-proxy", "conformance/login --bin {bin}"], ("root", "go", "cc", "npm", "openssl", "oauth2-proxy")),
    Suite("inference", "The guide to InferencePools, with the reference picker and llama.cpp", 15, ["conformance/inference --bin {bin}"],
          ("micromamba", "tcpdump", "curl", "jq", "openssl"), OWN_CLUSTER),
    Suite("waf", "Coraza and the Core Rule Set, through externalAuth", 3, ["conformance/waf --bin {bin}"], ("root", "go", "curl", "jq", "PyYAML")),
    Suite("acme", "Certificates from cert-manager, by HTTP-01", 5, ["conformance/acme"], ("pebble",), GATEWAYS),
    Suite("issuer", "The mesh's CA from cert-manager", 30, ["conformance/issuer --bin {bin}", "conformance/issuer --bin {bin} --existing"], cluster=EMPTY),
    Suite("external-dns", "Records by external-dns", 15, ["conformance/external-dns --bin {bin}"], ("helm", "dig"), OWN_CLUSTER),
    Suite("keda", "KEDA scales a workload whose traffic waits", 15, ["conformance/keda --bin {bin}"], ("prometheus", "openssl"), OWN_CLUSTER),
    Suite("metallb", "Behind MetalLB", 15, ["conformance/metallb --bin {bin}"], cluster=OWN_CLUSTER),
    Suite("flannel", "On Flannel with kube-router", 30, ["conformance/pod-networks flannel --bin {bin}"], (*WORKLOADS, "ipset"), OWN_CLUSTER),
    Suite("cilium", "On Cilium beside kube-proxy", 55, ["conformance/pod-networks cilium --bin {bin}"], CILIUM, OWN_CLUSTER),
    Suite("cilium-kpr", "On Cilium with its kube-proxy replacement", 65, ["conformance/pod-networks cilium-kpr --bin {bin}"], CILIUM, OWN_CLUSTER),
]

# stall-runtime and deadly-route need a debug build, with which .ci/run runs them. stock-kernel reports both as skipped.
FAULTS = [
    Suite("chaos-gateways", "The faults of gateways", 15,
          [CHAOS + " --all --skip soak --skip mixed-versions --skip stall-runtime --skip deadly-route"], (*NAMESPACES, "openssl")),
    Suite("chaos-ambient", "The checks of the ambient mesh", 51,
          [CHAOS_AMBIENT + "".join(f" --skip {name}" for name in ("soak", *BESIDE_0_3_0, *BESIDE_0_2_0, *UPGRADES))],
          (*NAMESPACES, "node", "dnsmasq")),
    Suite("differential", "The mesh against the plain network, through every outage", 10,
          ["chaos/differential --bin {bin}/meshgate --outages --timeout 60"], NAMESPACES),
    Suite("pickers", "InferencePools, with pickers that fail at every stage", 5, ["chaos/inference --bin {bin}/meshgate"], (*NAMESPACES, "go", "openssl")),
    Suite("failover", "Standbys between two meshes, and against nginx's backup servers", 8, ["chaos/failover --bin {bin}/meshgate"],
          (*NAMESPACES, "go", "nginx", "openssl", "curl", "PyYAML")),
    Suite("real-clients", "2,000 scripts of gRPC clients and Chromium, against direct calls", 75,
          ["chaos/clients --bin {bin}/meshgate --scripts 2000 --jobs 2"],
          (*NAMESPACES, "openssl", "go", "javac", "mvn", "npm", "chromium-headless-shell")),
    Suite("soak-gateways", "Leaks in gateways", 32, [CHAOS + " --soak 30m"], (*NAMESPACES, "curl", "openssl")),
    Suite("soak-ambient", "Leaks in the ambient mesh", 35, [CHAOS_AMBIENT + " --soak 30m"], NAMESPACES),
    Suite("stock-kernel", "The short fault tests on Debian's kernel", 60, ["chaos/vm --bin {bin}"], (*NAMESPACES, "qemu-system-x86_64", "dnsmasq"), expected_skips=2),
    Suite("simulation", "The replication simulation, with as many seeds as fit", 10,
          ["env MESHGATE_SIM_SEEDS=100000 MESHGATE_SIM_SECONDS=600 cargo test --workspace --locked --test simulation"], ("cargo",)),
    Suite("diff-mutations", "meshctl diff against live peers, on every mutant", 15, [".ci/live-diff {bin} --all"], (*NAMESPACES, "openssl")),
    Suite("fuzz", "Each fuzz target for ten minutes", 100, ["node/fuzz/run --seconds 600"], ("cargo", "c++")),
]

BENCHMARKS = [
    Suite("bench-requests", "The cost of a request, against nginx and HAProxy", 45,
          ["bench/run --bin {bin} --row all", "bench/run --bin {bin}"], (*PROXIES, "rustc")),
    Suite("bench-instructions", "The instructions of a request, against their budgets", 5,
          ["bench/run --bin {bin} --count --row local-128,local-web,local-ingress,local-ingress-h2,local-filters,local-h2,cross-128"], (*PROXIES, "valgrind")),
    Suite("bench-ambient", "Throughput, new connections and pauses in the ambient mesh", 20,
          [f"bench/{script} --bin {{bin}}/meshgate" for script in ("ambient", "ambient-connect", "ambient-pause")],
          (*NAMESPACES, "nginx", "haproxy", "wrk", "openssl", "dnsmasq")),
    Suite("bench-far-pod", "A far pod's change on a gateway, with 1,000 and 30,000 pods", 2, ["bench/far-pod --bin {bin}/meshgate"], NAMESPACES),
    Suite("bench-edits", "The CPU time of each kind of edit", 24, ["bench/edits"], ("cargo",)),
    Suite("bench-propagation", "The time until three peers serve an edit", 3,
          ["cargo build --profile dist --locked -p meshgate-bench -p meshgate-node", "{target}/dist/propagation --routes 10,5000 --edits 200"], ("cargo",)),
    Suite("bench-listener-sets", "2,500 ListenerSets and 40,000 routes", 2, ["bench/listener-sets --bin {bin}"], ("openssl",)),
    Suite("bench-diff", "meshctl diff with 5,000 routes", 1, ["bench/diff --bin {bin}"]),
    Suite("bench-peers", "Meshes of 10 to 60 peers", 10, ["bench/peers --bin {bin} --peers 10,30,60"], ("root", "ip")),
    Suite("bench-gossip", "Simulated gossip among 400 members", 3, ["cargo run --release --locked -p meshgate-replica --example gossip -- 400"], ("cargo",)),
    Suite("bench-kubernetes", "Propagation, failover and memory with 6,000 routes", 15, ["bench/kubernetes --slack {slack}"], cluster=GATEWAYS),
    Suite("bench-large-cluster", "The leader with 1,000 nodes and 30,000 pods", 8,
          ["conformance/cluster build", "cargo build --release --locked -p meshgate-bench --bin followers",
           "bench/large-cluster --bin {bin} --followers {target}/release/followers"], (*API_SERVER, "nft", "helm", "cargo")),
    Suite("pgo", "The two builds of profile-guided optimization; needs rustup's llvm-tools", 60, ["bench/pgo --capture-training {out}/programs"],
          (*NAMESPACES, "cargo", "nginx", "h2load", "wrk", "openssl")),
]

GROUPS = {
    "compatibility": COMPATIBILITY,
    "official": OFFICIAL_SUITES,
    "kubernetes": KUBERNETES,
    "neighbours": NEIGHBOURS,
    "chaos": FAULTS,
    "bench": BENCHMARKS,
}
SUITES = [suite for group in GROUPS.values() for suite in group]
