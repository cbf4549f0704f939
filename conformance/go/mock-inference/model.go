package main

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"time"

	"github.com/gorilla/websocket"
)

// Lets a gateway notice the picker's fault before the response comes. The result must be the same if it does not.
const afterFault = 20 * time.Millisecond

// A modelScript says how the model server responds. Each token is a line, and is sent once the client has the one before.
type modelScript struct {
	Tokens int `json:"tokens"`
	Status int `json:"status"`
	// Hold delays the response's head: "forever", or "fault" until the picker's fault.
	Hold string `json:"hold"`
	// Sized declares a Content-Length.
	Sized    bool `json:"sized"`
	Trailers bool `json:"trailers"`
	// Abort breaks the response after the tokens.
	Abort bool `json:"abort"`
	// Endless keeps the response open after the tokens.
	Endless bool `json:"endless"`
	// Flood sends data without waiting for the client, until the call is resumed.
	Flood bool `json:"flood"`
}

// A podVisit is one request that has reached a model server.
type podVisit struct {
	Address  string            `json:"address"`
	Protocol string            `json:"protocol"`
	Method   string            `json:"method"`
	Host     string            `json:"host"`
	Path     string            `json:"path"`
	Headers  map[string]string `json:"headers"`
	Trailers map[string]string `json:"trailers"`
	// Body is nil until all of it has arrived.
	Body        *digest `json:"body"`
	Flooded     int     `json:"flooded"`
	CancelledAt float64 `json:"cancelled_at"`
}

func serveModel(listener net.Listener) error {
	server := http.Server{Handler: http.HandlerFunc(complete), Protocols: new(http.Protocols)}
	server.Protocols.SetHTTP1(true)
	server.Protocols.SetUnencryptedHTTP2(true)
	return server.Serve(listener)
}

func complete(writer http.ResponseWriter, request *http.Request) {
	ctx := request.Context()
	record := recordOf(request.Header.Get(idHeader))
	visit := &podVisit{
		Address: ctx.Value(http.LocalAddrContextKey).(net.Addr).String(), Protocol: request.Proto,
		Method: request.Method, Host: request.Host, Path: request.RequestURI, Headers: flatten(request.Header),
	}
	record.update(func() { record.Pods = append(record.Pods, visit) })
	var script modelScript
	if err := parseScript(request.Header.Get(modelHeader), &script); err != nil {
		http.Error(writer, err.Error(), http.StatusBadRequest)
		return
	}
	body, err := io.ReadAll(request.Body)
	if err == nil {
		record.update(func() { visit.Body, visit.Trailers = digestOf(body), flatten(request.Trailer) })
	}
	if websocket.IsWebSocketUpgrade(request) {
		echoMessages(writer, request)
	} else if err != nil || !script.hold(ctx, record) || !script.respond(ctx, writer, record, visit) {
		record.update(func() { visit.CancelledAt = now() })
		panic(http.ErrAbortHandler)
	}
}

// hold returns false if the request is cancelled meanwhile.
func (script modelScript) hold(ctx context.Context, record *record) bool {
	switch script.Hold {
	case "forever":
		<-ctx.Done()
	case "fault":
		record.await(ctx, func() bool { return record.pickerActed })
		time.Sleep(afterFault)
	}
	return ctx.Err() == nil
}

// respond returns false if the request is cancelled meanwhile.
func (script modelScript) respond(ctx context.Context, writer http.ResponseWriter, record *record, visit *podVisit) bool {
	writer.Header().Set("Content-Type", "text/event-stream")
	writer.Header().Set("X-Model", "mock")
	if script.Sized {
		length := 0
		for index := range script.Tokens {
			length += len(token(index))
		}
		writer.Header().Set("Content-Length", strconv.Itoa(length))
	}
	if script.Trailers {
		writer.Header().Set("Trailer", "X-Usage")
	}
	writer.WriteHeader(cmp.Or(script.Status, http.StatusOK))
	if visit.Method == http.MethodHead {
		return true
	}
	for index := range script.Tokens {
		writer.Write(token(index))
		writer.(http.Flusher).Flush()
		// With a declared length, the last token ends the response, and a gateway may close the connection.
		isOver := script.Sized && index == script.Tokens-1
		if !isOver && !record.await(ctx, func() bool { return record.Client.Lines > index }) {
			return false
		}
	}
	switch {
	case script.Abort:
		panic(http.ErrAbortHandler)
	case script.Endless:
		<-ctx.Done()
		return false
	case script.Flood:
		block := bytes.Repeat([]byte{'x'}, 32<<10)
		for !record.holds(func() bool { return record.resumed }) {
			if _, err := writer.Write(block); err != nil {
				return false
			}
			record.update(func() { visit.Flooded += len(block) })
		}
	case script.Trailers:
		writer.Header().Set("X-Usage", strconv.Itoa(script.Tokens))
	}
	return true
}

func token(index int) []byte { return fmt.Appendf(nil, "token %d\n", index) }

func echoMessages(writer http.ResponseWriter, request *http.Request) {
	socket, err := new(websocket.Upgrader).Upgrade(writer, request, nil)
	if err != nil {
		return
	}
	defer socket.Close()
	for {
		kind, message, err := socket.ReadMessage()
		if err != nil || socket.WriteMessage(kind, message) != nil {
			return
		}
	}
}
