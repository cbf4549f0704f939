package main

import (
	"context"
	"net/http"
	"net/netip"
	"sync/atomic"
	"time"

	"k8s.io/klog/v2"
)

// The defaults of the AWS load balancer controller for externalTrafficPolicy Local. They are slower than Azure's and
// Google's: a node that stops accepting still receives connections for up to 20 s.
const (
	checkInterval  = 10 * time.Second
	checkTimeout   = 6 * time.Second
	checkThreshold = 2 // consecutive results that change a node's health, in either direction
)

// healthCheck polls one port of one node. The node starts as unhealthy.
type healthCheck struct {
	healthy atomic.Bool
	stop    context.CancelFunc
}

func startHealthCheck(ctx context.Context, target netip.AddrPort, changed func()) *healthCheck {
	ctx, stop := context.WithCancel(ctx)
	check := &healthCheck{stop: stop}
	go check.poll(ctx, target, changed)
	return check
}

func (h *healthCheck) poll(ctx context.Context, target netip.AddrPort, changed func()) {
	client := &http.Client{Timeout: checkTimeout, Transport: &http.Transport{DisableKeepAlives: true}}
	ticker := time.NewTicker(checkInterval)
	defer ticker.Stop()
	for contrary := 0; ctx.Err() == nil; {
		response, err := client.Get("http://" + target.String() + "/healthz")
		passed := err == nil && response.StatusCode == http.StatusOK
		if err == nil {
			response.Body.Close()
		}
		if passed == h.healthy.Load() {
			contrary = 0
		} else if contrary++; contrary == checkThreshold {
			contrary = 0
			h.healthy.Store(passed)
			klog.InfoS("Health", "target", target, "healthy", passed)
			changed()
		}
		select {
		case <-ctx.Done():
		case <-ticker.C:
		}
	}
}
