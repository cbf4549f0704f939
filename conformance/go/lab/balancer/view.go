package main

import (
	"net/netip"
	"slices"

	v1 "k8s.io/api/core/v1"
	discovery "k8s.io/api/discovery/v1"
)

// view is the state of the cluster during one pass.
type view struct {
	mode     mode
	services []v1.Service
	nodes    []*v1.Node
	slices   []*discovery.EndpointSlice
	pods     []*v1.Pod // only in modeTargetRef
}

// balanced returns the Services of type LoadBalancer.
func (v *view) balanced() []*v1.Service {
	var found []*v1.Service
	for i := range v.services {
		if v.services[i].Spec.Type == v1.ServiceTypeLoadBalancer {
			found = append(found, &v.services[i])
		}
	}
	return found
}

// eligible reports whether a Service may have an address. As on k3s, in modeTargetRef it needs a usable node first.
func (v *view) eligible(service *v1.Service) bool {
	if v.mode == modeTargetRef {
		return slices.ContainsFunc(v.nodes, func(node *v1.Node) bool { return v.usable(service, node) })
	}
	return v.mode != modeNone
}

// usable reports whether the API server's objects allow a node to receive a Service's traffic.
func (v *view) usable(service *v1.Service, node *v1.Node) bool {
	ready := slices.ContainsFunc(node.Status.Conditions, func(c v1.NodeCondition) bool {
		return c.Type == v1.NodeReady && c.Status == v1.ConditionTrue
	})
	local := service.Spec.ExternalTrafficPolicy == v1.ServiceExternalTrafficPolicyLocal
	return ready && (!local || v.hasReadyEndpoint(service, node.Name))
}

func (v *view) hasReadyEndpoint(service *v1.Service, node string) bool {
	for _, slice := range v.slices {
		if slice.Namespace != service.Namespace || slice.Labels[discovery.LabelServiceName] != service.Name {
			continue
		}
		for _, e := range slice.Endpoints {
			ready := e.NodeName != nil && *e.NodeName == node && (e.Conditions.Ready == nil || *e.Conditions.Ready)
			if ready && (v.mode != modeTargetRef || v.isPodOn(e.TargetRef, node)) {
				return true
			}
		}
	}
	return false
}

// isPodOn reports whether a reference names an existing pod of the node.
func (v *view) isPodOn(ref *v1.ObjectReference, node string) bool {
	return ref != nil && ref.Kind == "Pod" && slices.ContainsFunc(v.pods, func(pod *v1.Pod) bool {
		return pod.Namespace == ref.Namespace && pod.Name == ref.Name && pod.Spec.NodeName == node
	})
}

// nodeAddress returns the node's internal address in the IP family of another address.
func nodeAddress(node *v1.Node, like netip.Addr) (netip.Addr, bool) {
	for _, a := range node.Status.Addresses {
		address, err := netip.ParseAddr(a.Address)
		if err == nil && like.IsValid() && a.Type == v1.NodeInternalIP && address.Is4() == like.Is4() {
			return address, true
		}
	}
	return netip.Addr{}, false
}
