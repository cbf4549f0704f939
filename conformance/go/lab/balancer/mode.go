package main

import (
	"encoding/hex"
	"net/netip"
	"strings"

	v1 "k8s.io/api/core/v1"
)

// mode selects the kind of real load balancer to imitate.
type mode string

const (
	// modeL2 routes each address to one node and watches EndpointSlices, as MetalLB does.
	modeL2 mode = "l2"
	// modeTargetRef is modeL2, but counts only endpoints that name a pod, as k3s, AWS and GKE do.
	modeTargetRef mode = "target-ref"
	// modePolling spreads connections over the nodes that pass its health checks, as a cloud does.
	modePolling mode = "polling"
	// modeHostname is modePolling, but publishes a hostname, as AWS does.
	modeHostname mode = "hostname"
	// modeNone assigns nothing, like a cluster without a load balancer.
	modeNone mode = "none"
)

var modes = []mode{modeL2, modeTargetRef, modePolling, modeHostname, modeNone}

// A hostname is its address in hexadecimal, followed by this suffix. No DNS server knows it.
const hostnameSuffix = ".lb.test"

func (m mode) polls() bool { return m == modePolling || m == modeHostname }

// ingress returns the status entry that publishes an address.
func (m mode) ingress(address netip.Addr) v1.LoadBalancerIngress {
	if m == modeHostname {
		return v1.LoadBalancerIngress{Hostname: hex.EncodeToString(address.AsSlice()) + hostnameSuffix}
	}
	ipMode := v1.LoadBalancerIPModeVIP
	if m.polls() {
		ipMode = v1.LoadBalancerIPModeProxy // so that kube-proxy leaves the address alone
	}
	return v1.LoadBalancerIngress{IP: address.String(), IPMode: &ipMode}
}

// addressOf returns the address that a status entry of any mode stands for, or the zero address.
func addressOf(ingress v1.LoadBalancerIngress) netip.Addr {
	if address, err := netip.ParseAddr(ingress.IP); err == nil {
		return address
	}
	raw, _ := hex.DecodeString(strings.TrimSuffix(ingress.Hostname, hostnameSuffix))
	address, _ := netip.AddrFromSlice(raw)
	return address
}
