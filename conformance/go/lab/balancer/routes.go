package main

import (
	"context"
	"net/netip"
	"os/exec"
	"slices"

	"k8s.io/klog/v2"
)

// routes forwards like an L2 load balancer. It maps each Service address to the one node that it is routed to, and
// keeps that node for as long as it is usable. kube-proxy does the rest.
type routes map[netip.Addr]netip.Addr

func (r routes) update(ctx context.Context, cluster *view) {
	wanted := r.wanted(cluster)
	for address, node := range wanted {
		if r[address] != node {
			ipRoute(ctx, "replace", address.String(), "via", node.String(), "proto", "static")
			r[address] = node
		}
	}
	for address := range r {
		if !wanted[address].IsValid() {
			ipRoute(ctx, "del", address.String())
			delete(r, address)
		}
	}
}

func (r routes) wanted(cluster *view) routes {
	wanted := routes{}
	for _, service := range cluster.balanced() {
		for _, ingress := range service.Status.LoadBalancer.Ingress {
			address := addressOf(ingress)
			var usable []netip.Addr
			for _, node := range cluster.nodes {
				if via, ok := nodeAddress(node, address); ok && cluster.usable(service, node) {
					usable = append(usable, via)
				}
			}
			if slices.Contains(usable, r[address]) {
				wanted[address] = r[address]
			} else if len(usable) > 0 {
				wanted[address] = slices.MinFunc(usable, netip.Addr.Compare)
			}
		}
	}
	return wanted
}

func ipRoute(ctx context.Context, args ...string) {
	out, err := exec.CommandContext(ctx, "ip", append([]string{"route"}, args...)...).CombinedOutput()
	klog.InfoS("Route", "args", args, "err", err, "output", string(out))
}
