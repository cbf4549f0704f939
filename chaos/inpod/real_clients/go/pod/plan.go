package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"sync"
	"time"

	"meshgate.dev/chaos/clients/message"
)

// plan is the class Plan of script.py, with the number of its call.
type plan struct {
	Call                                  int
	Replies, Size, Pause, Status, Padding int
	Collect                               bool
	Then, Reason                          string
}

// stream is a call of any protocol.
type stream struct {
	context context.Context
	receive func() ([]byte, error)
	send    func([]byte) error
}

var (
	countsLock    sync.Mutex
	openByCall    = map[int]int{}
	arrivalByCall = map[int]int{}
	arrivalLog    = io.Discard
)

// begin counts a call as open until its end. The arrival is above 1 if something has repeated the call.
func begin(encoded string) (p plan, arrival int, err error) {
	if err := json.Unmarshal([]byte(encoded), &p); err != nil {
		return p, 0, err
	}
	countsLock.Lock()
	defer countsLock.Unlock()
	openByCall[p.Call]++
	arrivalByCall[p.Call]++
	fmt.Fprintln(arrivalLog, p.Call)
	return p, arrivalByCall[p.Call], nil
}

func (p plan) end() {
	countsLock.Lock()
	defer countsLock.Unlock()
	if openByCall[p.Call]--; openByCall[p.Call] == 0 {
		delete(openByCall, p.Call)
	}
}

func reportOpenCalls(response http.ResponseWriter, _ *http.Request) {
	countsLock.Lock()
	defer countsLock.Unlock()
	json.NewEncoder(response).Encode(openByCall)
}

// follow exchanges the messages of a call, and returns the digest of the received ones.
func (p plan) follow(s stream) (received message.Digest, err error) {
	if p.Collect {
		if err := s.readAll(&received, func([]byte) error { return nil }); err != nil {
			return received, err
		}
	}
	// A fixed schedule keeps the rate on a busy machine, where each sleep ends late.
	due := time.Now()
	for index := range p.Replies {
		due = due.Add(time.Duration(p.Pause) * time.Millisecond)
		time.Sleep(time.Until(due))
		if err := s.send(message.New(index, p.Size)); err != nil {
			return received, err
		}
	}
	switch p.Then {
	case "end":
	case "echo":
		err = s.readAll(&received, s.send)
	case "hang":
		<-s.context.Done()
		err = s.context.Err()
	default:
		err = fmt.Errorf("a plan cannot end with %q", p.Then)
	}
	return received, err
}

func (s stream) readAll(digest *message.Digest, handle func([]byte) error) error {
	for {
		next, err := s.receive()
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return err
		}
		digest.Add(next)
		if err := handle(next); err != nil {
			return err
		}
	}
}
