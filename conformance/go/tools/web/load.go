package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

// How many requests may wait for an answer at once, for each URL.
const workers = 128

// One of so many requests has a connection of its own: both kept ones and new ones are tried.
const kept = 50

// patience is what a request gets; one that takes longer has failed.
const patience = 10 * time.Second

// target is a URL that is asked again and again.
type target struct {
	url    string
	client *http.Client
	grpc   bool

	lock     sync.Mutex
	answered map[string]int // by who answered
	took     []time.Duration
	failures []string
}

// load sends `rate` requests a second to each URL until `end` does. Those that begin with grpc:// get unary calls.
func load(rate string, urls []string, end io.Reader, out io.Writer) error {
	each, err := strconv.Atoi(rate)
	if err != nil || each <= 0 || len(urls) == 0 {
		return errors.New("usage: web load RATE URL...")
	}
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	var targets []*target
	var running sync.WaitGroup
	for _, url := range urls {
		t := newTarget(url)
		targets = append(targets, t)
		for worker := range workers {
			running.Go(func() { t.keepAsking(ctx, worker, time.Second*workers/time.Duration(each)) })
		}
	}
	for _, t := range targets {
		for !t.works() {
			time.Sleep(10 * time.Millisecond)
		}
	}
	fmt.Fprintln(out, "ready")
	io.Copy(io.Discard, end)
	stop()
	running.Wait()
	reports := map[string]any{}
	for _, t := range targets {
		reports[t.url] = t.report()
	}
	return json.NewEncoder(out).Encode(reports)
}

func newTarget(url string) *target {
	t := &target{url: url, answered: map[string]int{}}
	transport := &http.Transport{MaxIdleConnsPerHost: workers}
	if t.grpc = strings.HasPrefix(url, "grpc://"); t.grpc {
		transport.Protocols = new(http.Protocols)
		transport.Protocols.SetUnencryptedHTTP2(true)
	}
	t.client = &http.Client{Transport: transport, Timeout: patience}
	return t
}

func (t *target) works() bool {
	t.lock.Lock()
	defer t.lock.Unlock()
	return len(t.took) > 0
}

func (t *target) keepAsking(ctx context.Context, worker int, period time.Duration) {
	next := time.Now().Add(period * time.Duration(worker) / workers)
	for count := worker; ; count++ {
		select {
		case <-ctx.Done():
			return
		case <-time.After(time.Until(next)):
		}
		begun := time.Now()
		who, err := t.ask(count%kept == 0)
		t.lock.Lock()
		if err != nil {
			t.failures = append(t.failures, fmt.Sprintf("after %d ms: %v", time.Since(begun).Milliseconds(), err))
		} else {
			t.answered[who]++
			t.took = append(t.took, time.Since(begun))
		}
		t.lock.Unlock()
		next = next.Add(period)
		if late := time.Now(); next.Before(late) {
			next = late // what could not be asked in time is not asked later
		}
	}
}

// ask sends one request, on a connection of its own if so wanted, and says which pod answered.
func (t *target) ask(alone bool) (string, error) {
	method, url, body := "GET", t.url, []byte(nil)
	if t.grpc {
		method, url, body = "POST", "http"+strings.TrimPrefix(t.url, "grpc")+"/lab.Web/Get", message(nil)
	}
	request, err := http.NewRequest(method, url, bytes.NewReader(body))
	if err != nil {
		return "", err
	}
	if request.Close = alone; t.grpc {
		request.Header.Set("Content-Type", grpcType)
		request.Header.Set("TE", "trailers")
	}
	client := t.client
	if alone {
		// To close a shared connection of HTTP/2 makes Go's client put other requests off for seconds.
		client = &http.Client{Transport: client.Transport.(*http.Transport).Clone(), Timeout: patience}
	}
	response, err := client.Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	answer, err := io.ReadAll(response.Body)
	status := response.Trailer.Get(grpcStatus) + response.Header.Get(grpcStatus)
	switch {
	case err != nil:
		return "", err
	case response.StatusCode != http.StatusOK || t.grpc && status != "0":
		reason := response.Trailer.Get("Grpc-Message") + response.Header.Get("Grpc-Message")
		return "", fmt.Errorf("%s, gRPC status %q: %.200q", response.Status, status, reason+string(answer))
	}
	_, name, _ := bytes.Cut(answer, []byte("web on "))
	name, _, _ = bytes.Cut(name, []byte(":"))
	return string(name), nil
}

func (t *target) report() any {
	slices.Sort(t.took)
	at := func(share float64) float64 {
		return float64(t.took[int(share*float64(len(t.took)-1))].Microseconds()) / 1000
	}
	return map[string]any{
		"answered": len(t.took), "failed": len(t.failures), "failures": t.failures[:min(len(t.failures), 10)],
		"pods": t.answered, "p50_ms": at(0.5), "p99_ms": at(0.99), "slowest_ms": at(1),
	}
}

// What unary gRPC calls are over HTTP/2, as far as it is needed here.
const (
	grpcType   = "application/grpc"
	grpcStatus = "Grpc-Status"
)

// message is a message as gRPC frames it: not compressed, its length, its bytes.
func message(content []byte) []byte {
	size := len(content)
	return append([]byte{0, byte(size >> 24), byte(size >> 16), byte(size >> 8), byte(size)}, content...)
}

// answer writes what was asked for, to gRPC calls in one message.
func answer(w http.ResponseWriter, r *http.Request, text string) {
	if r.Header.Get("Content-Type") != grpcType {
		io.WriteString(w, text)
		return
	}
	io.Copy(io.Discard, r.Body)
	w.Header().Set("Content-Type", grpcType)
	w.Header().Set("Trailer", grpcStatus)
	w.Write(message([]byte(text)))
	w.Header().Set(grpcStatus, "0")
}

func loadUntilEOF(arguments []string) error {
	if len(arguments) < 1 {
		return load("", nil, nil, nil)
	}
	return load(arguments[0], arguments[1:], os.Stdin, os.Stdout)
}
