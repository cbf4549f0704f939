package main

import (
	"net/netip"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/klog/v2"
)

// pools are the addresses to give away, at most one range of each IP family.
type pools []netip.Prefix

func parsePools(list string) (pools, error) {
	var all pools
	for text := range strings.SplitSeq(list, ",") {
		pool, err := netip.ParsePrefix(text)
		if err != nil {
			return nil, err
		}
		all = append(all, pool.Masked())
	}
	return all, nil
}

// of returns the range that a Service's family takes its addresses from.
func (p pools) of(family v1.IPFamily) (netip.Prefix, bool) {
	for _, pool := range p {
		if pool.Addr().Is4() == (family == v1.IPv4Protocol) {
			return pool, true
		}
	}
	return netip.Prefix{}, false
}

// claim is one address that a Service has or waits for.
type claim struct {
	service *v1.Service
	pool    netip.Prefix
	asked   netip.Addr // spec.loadBalancerIP, where it is of this family
	got     netip.Addr
}

// assign returns the statuses to write. A Service keeps the address it has unless
// spec.loadBalancerIP now asks for another one. One that asks for an address outside
// the pool or of another Service waits, as does one with a loadBalancerClass for
// whoever implements that class.
func assign(all pools, services []v1.Service, mode mode, eligible func(*v1.Service) bool) map[*v1.Service][]v1.LoadBalancerIngress {
	owned := map[netip.Addr]bool{}
	writes := map[*v1.Service][]v1.LoadBalancerIngress{}
	var claims []*claim
	for i := range services {
		s := &services[i]
		switch {
		case s.Spec.LoadBalancerClass != nil:
		case s.Spec.Type == v1.ServiceTypeLoadBalancer && eligible(s):
			claims = append(claims, claimsOf(all, s, owned)...)
		case len(s.Status.LoadBalancer.Ingress) > 0:
			writes[s] = nil // the API server leaves the status alone
		}
	}
	free := func(c *claim, ip netip.Addr) bool { return c.pool.Contains(ip) && !owned[ip] }
	give := func(c *claim, ip netip.Addr) { c.got, owned[ip] = ip, true }
	for _, c := range claims { // first those that leave no choice
		if !c.got.IsValid() && c.asked.IsValid() && free(c, c.asked) {
			give(c, c.asked)
		}
	}
	for _, c := range claims {
		if c.got.IsValid() {
			continue
		}
		if c.asked.IsValid() {
			klog.InfoS("Address taken or outside the pool", "service", klog.KObj(c.service), "address", c.asked)
			continue
		}
		ip := c.pool.Addr().Next()
		for c.pool.Contains(ip.Next()) && !free(c, ip) {
			ip = ip.Next()
		}
		if !c.pool.Contains(ip.Next()) {
			klog.InfoS("No free address", "service", klog.KObj(c.service))
			continue
		}
		give(c, ip)
	}
	should := map[*v1.Service][]v1.LoadBalancerIngress{}
	for _, c := range claims {
		should[c.service] = slices.Clip(should[c.service]) // also for those that get nothing
		if c.got.IsValid() {
			should[c.service] = append(should[c.service], mode.ingress(c.got))
		}
	}
	for s, ingress := range should {
		if !equality.Semantic.DeepEqual(ingress, s.Status.LoadBalancer.Ingress) {
			writes[s] = ingress
		}
	}
	return writes
}

// claimsOf returns a Service's claims, one a family, with what it may keep.
func claimsOf(all pools, s *v1.Service, owned map[netip.Addr]bool) []*claim {
	var claims []*claim
	asked, _ := netip.ParseAddr(s.Spec.LoadBalancerIP)
	for _, family := range s.Spec.IPFamilies {
		pool, ok := all.of(family)
		if !ok {
			continue
		}
		c := &claim{service: s, pool: pool}
		if asked.IsValid() && asked.Is4() == pool.Addr().Is4() {
			c.asked = asked
		}
		for _, has := range s.Status.LoadBalancer.Ingress {
			ip := addressOf(has)
			if pool.Contains(ip) && !owned[ip] && (!c.asked.IsValid() || c.asked == ip) {
				c.got, owned[ip] = ip, true
				break
			}
		}
		claims = append(claims, c)
	}
	return claims
}
