package main

import (
	"context"
	"fmt"
	"net/netip"
	"os/exec"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	"k8s.io/klog/v2"
)

// kube-proxy's own health port, which clouds poll for Services with externalTrafficPolicy Cluster.
const kubeProxyHealthPort = 10256

// One transaction replaces the rules. The chains stay, so that no packet passes while they are hooked anew.
// Replies must come back through this machine, so clients' addresses
// are hidden, as behind any load balancer with ipMode Proxy.
const rulesTemplate = `table inet balancer
flush table inet balancer
table inet balancer {
chain prerouting {
type nat hook prerouting priority dstnat - 10
%s
}
chain postrouting {
type nat hook postrouting priority srcnat - 10
ct mark 1 masquerade
}
}
`

// nat forwards like a cloud's load balancer. It spreads new connections over the node ports of the healthy nodes, and
// ignores EndpointSlices. Established connections stay with their node, because conntrack remembers them.
type nat struct {
	namespace string // file of the network namespace that the Service addresses are routed to
	pools     pools
	changed   func()
	checks    map[netip.AddrPort]*healthCheck
	applied   string
}

func (n *nat) update(ctx context.Context, cluster *view) {
	previous := n.checks
	n.checks = map[netip.AddrPort]*healthCheck{}
	var rules []string
	for _, service := range cluster.balanced() {
		healthPort := uint16(service.Spec.HealthCheckNodePort)
		if healthPort == 0 {
			healthPort = kubeProxyHealthPort
		}
		for _, ingress := range service.Status.LoadBalancer.Ingress {
			address := addressOf(ingress)
			var healthy []netip.Addr
			for _, node := range cluster.nodes {
				via, ok := nodeAddress(node, address)
				if ok && n.check(ctx, netip.AddrPortFrom(via, healthPort), previous).healthy.Load() {
					healthy = append(healthy, via)
				}
			}
			rules = append(rules, spread(address, service.Spec.Ports, healthy)...)
		}
	}
	for target, check := range previous {
		if n.checks[target] == nil {
			check.stop()
		}
	}
	// Drop what no rule forwards. Otherwise conntrack remembers the attempt as untranslated for two minutes, and a later
	// connection from the same source port fails too.
	for _, pool := range n.pools {
		rules = append(rules, fmt.Sprintf("%s daddr %s drop", familyOf(pool.Addr()), pool))
	}
	n.apply(ctx, fmt.Sprintf(rulesTemplate, strings.Join(rules, "\n")))
}

// check returns the target's health check, and starts one if there is none.
func (n *nat) check(ctx context.Context, target netip.AddrPort, previous map[netip.AddrPort]*healthCheck) *healthCheck {
	if n.checks[target] == nil {
		n.checks[target] = previous[target]
	}
	if n.checks[target] == nil {
		n.checks[target] = startHealthCheck(ctx, target, n.changed)
	}
	return n.checks[target]
}

// spread returns one round-robin rule for each port. Without a healthy node there is no rule, and connections fail.
func spread(address netip.Addr, ports []v1.ServicePort, nodes []netip.Addr) []string {
	if len(nodes) == 0 {
		return nil
	}
	family := familyOf(address)
	slices.SortFunc(nodes, netip.Addr.Compare)
	var entries, rules []string
	for i, node := range nodes {
		entries = append(entries, fmt.Sprintf("%d : %s", i, node))
	}
	for _, port := range ports {
		if port.NodePort != 0 {
			rules = append(rules, fmt.Sprintf("%[1]s daddr %s %s dport %d ct mark set 1 dnat %[1]s to numgen inc mod %[5]d map { %s } : %d",
				family, address, strings.ToLower(string(port.Protocol)), port.Port, len(nodes), strings.Join(entries, ", "), port.NodePort))
		}
	}
	return rules
}

// familyOf returns the nftables keyword of an address's family.
func familyOf(address netip.Addr) string {
	if address.Is6() {
		return "ip6"
	}
	return "ip"
}

func (n *nat) apply(ctx context.Context, rules string) {
	if rules == n.applied {
		return
	}
	command := exec.CommandContext(ctx, "nsenter", "--net="+n.namespace, "nft", "-f", "-")
	command.Stdin = strings.NewReader(rules)
	if out, err := command.CombinedOutput(); err != nil {
		klog.ErrorS(err, "Cannot write the rules", "output", string(out))
		return
	}
	n.applied = rules
}
