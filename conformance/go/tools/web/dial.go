package main

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"math/rand/v2"
	"net"
	"net/netip"
	"net/url"
	"os"
	"strings"
	"sync"
	"syscall"
	"time"
)

const (
	dialWorkers    = 32
	lookupTimeout  = 20 * time.Second
	resendInterval = time.Second
)

// dialResult is what became of one attempt.
type dialResult struct {
	Attempt string `json:"attempt"`
	// One of connected, refused, timeout, unresolved and failed.
	Outcome        string  `json:"outcome"`
	Address        string  `json:"address"`
	Error          string  `json:"error"`
	LookupSeconds  float64 `json:"lookup_seconds"`
	ConnectSeconds float64 `json:"connect_seconds"`
}

// dial makes the attempts in order or, if there are none, several at once from the lines of its input. It prints one
// line of JSON for each. An attempt is tcp4://HOST:PORT, or the same with tcp6, udp4 or udp6, and has these parameters:
//
//	timeout=DURATION   for the connection and its response (default 2s)
//	lookup=tcp         look the host up over TCP
//	resolver=ADDRESS   ask this name server instead of the pod's
func dial(attempts []string) error {
	var printing sync.Mutex
	output := json.NewEncoder(os.Stdout)
	run := func(attempt string) {
		result := dialOnce(attempt)
		printing.Lock()
		defer printing.Unlock()
		_ = output.Encode(result) // the reader counts the results
	}
	if len(attempts) > 0 {
		for _, attempt := range attempts {
			run(attempt)
		}
		return nil
	}
	queue := make(chan string)
	var workers sync.WaitGroup
	for range dialWorkers {
		workers.Go(func() {
			for attempt := range queue {
				run(attempt)
			}
		})
	}
	lines := bufio.NewScanner(os.Stdin)
	for lines.Scan() {
		queue <- lines.Text()
	}
	close(queue)
	workers.Wait()
	return lines.Err()
}

func dialOnce(attempt string) dialResult {
	result := dialResult{Attempt: attempt}
	fail := func(outcome string, err error) dialResult {
		result.Outcome = outcome
		result.Error = err.Error()
		return result
	}
	target, err := url.Parse(attempt)
	if err != nil {
		return fail("failed", err)
	}
	timeout, err := time.ParseDuration(cmp.Or(target.Query().Get("timeout"), "2s"))
	if err != nil {
		return fail("failed", err)
	}
	begun := time.Now()
	address, err := lookUp(target)
	result.LookupSeconds = time.Since(begun).Seconds()
	if err != nil {
		return fail("unresolved", err)
	}
	result.Address = address.String()
	begun = time.Now()
	err = exchange(target.Scheme, net.JoinHostPort(result.Address, target.Port()), begun.Add(timeout))
	result.ConnectSeconds = time.Since(begun).Seconds()
	switch {
	case err == nil:
		result.Outcome = "connected"
		return result
	case errors.Is(err, syscall.ECONNREFUSED):
		return fail("refused", err)
	case os.IsTimeout(err):
		return fail("timeout", err)
	default:
		return fail("failed", err)
	}
}

// lookUp returns a random one of the host's addresses in the scheme's family.
func lookUp(target *url.URL) (netip.Addr, error) {
	options := target.Query()
	resolver := net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, server string) (net.Conn, error) {
		if other := options.Get("resolver"); other != "" {
			server = net.JoinHostPort(other, "53")
		}
		return new(net.Dialer).DialContext(ctx, cmp.Or(options.Get("lookup"), network), server)
	}}
	family := "ip4"
	if strings.HasSuffix(target.Scheme, "6") {
		family = "ip6"
	}
	ctx, cancel := context.WithTimeout(context.Background(), lookupTimeout)
	defer cancel()
	addresses, err := resolver.LookupNetIP(ctx, family, target.Hostname())
	if err != nil {
		return netip.Addr{}, err
	}
	return addresses[rand.N(len(addresses))].Unmap(), nil
}

// exchange connects once, and waits for the response of `web serve`. Only a datagram is sent again.
func exchange(network, address string, deadline time.Time) error {
	connection, err := (&net.Dialer{Deadline: deadline}).Dial(network, address)
	if err != nil {
		return err
	}
	defer connection.Close()
	for {
		limit := deadline
		resends := strings.HasPrefix(network, "udp") && time.Until(deadline) > resendInterval
		if resends {
			limit = time.Now().Add(resendInterval)
		}
		if err := connection.SetDeadline(limit); err != nil {
			return err
		}
		if _, err := connection.Write([]byte("GET /ready HTTP/1.0\r\n\r\n")); err != nil {
			return err
		}
		if _, err := connection.Read(make([]byte, 1500)); !resends || !os.IsTimeout(err) {
			return err
		}
	}
}
