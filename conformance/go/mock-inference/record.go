package main

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"net/http"
	"strings"
	"sync"
	"time"
)

// The request headers that name a call, and hold the scripts of its picker and model server as JSON.
const (
	idHeader     = "x-test-id"
	pickerHeader = "x-test-picker"
	modelHeader  = "x-test-model"
)

// A record is what the client, the pickers and the pods have seen of one call.
type record struct {
	Client  outcome        `json:"client"`
	Pickers []*pickerVisit `json:"pickers"`
	Pods    []*podVisit    `json:"pods"`

	resumed     bool // by the control API
	pickerActed bool // the picker has reached the stage of its fault
	mutex       sync.Mutex
	changed     chan struct{}
}

var (
	records sync.Map
	started = time.Now()
)

// now returns the seconds since the program has started.
func now() float64 { return time.Since(started).Seconds() }

func recordOf(id string) *record {
	found, _ := records.LoadOrStore(id, &record{Pickers: []*pickerVisit{}, Pods: []*podVisit{}, changed: make(chan struct{})})
	return found.(*record)
}

func (r *record) update(change func()) {
	r.mutex.Lock()
	defer r.mutex.Unlock()
	change()
	close(r.changed)
	r.changed = make(chan struct{})
}

func (r *record) holds(condition func() bool) bool {
	r.mutex.Lock()
	defer r.mutex.Unlock()
	return condition()
}

// await returns true once the condition holds, or false if the context ends first.
func (r *record) await(ctx context.Context, condition func() bool) bool {
	for {
		var changed chan struct{}
		if r.holds(func() bool { changed = r.changed; return condition() }) {
			return true
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return false
		}
	}
}

func (r *record) reachedPod() bool { return len(r.Pods) > 0 && r.Pods[0].Body != nil }

func snapshots(ids []string) []json.RawMessage {
	found := make([]json.RawMessage, len(ids))
	for index, id := range ids {
		record := recordOf(id)
		record.mutex.Lock()
		found[index], _ = json.Marshal(record)
		record.mutex.Unlock()
	}
	return found
}

// A digest stands for a request body.
type digest struct {
	Length int    `json:"length"`
	SHA256 string `json:"sha256"`
}

func digestOf(body []byte) *digest {
	sum := sha256.Sum256(body)
	return &digest{len(body), hex.EncodeToString(sum[:])}
}

// flatten gives each header a lowercase name and one value.
func flatten(headers http.Header) map[string]string {
	flat := map[string]string{}
	for name, values := range headers {
		flat[strings.ToLower(name)] = strings.Join(values, ",")
	}
	return flat
}

func parseScript(text string, script any) error {
	if text == "" {
		return nil
	}
	decoder := json.NewDecoder(strings.NewReader(text))
	decoder.DisallowUnknownFields()
	return decoder.Decode(script)
}
