// The grpc-go client of chaos/clients. driver.py describes its input and output.
//
// Usage: client CERTIFICATE HOST
package main

import (
	"context"
	"encoding/json"
	"io"
	"log"
	"os"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"meshgate.dev/chaos/clients/message"
)

type command struct {
	Do, Target, Transport, Shape, Plan    string
	Connection, Call, Keepalive, Deadline int
	Steps                                 []struct {
		Action string
		Amount int
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func emit(event map[string]any) {
	must(os.Stdout.Write(append(must(json.Marshal(event)), '\n')))
}

func connect(c command) *grpc.ClientConn {
	security := insecure.NewCredentials()
	if c.Transport == "h2" {
		security = must(credentials.NewClientTLSFromFile(os.Args[1], ""))
	}
	options := []grpc.DialOption{grpc.WithTransportCredentials(security), grpc.WithAuthority(os.Args[2])}
	if c.Keepalive > 0 {
		options = append(options, grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: time.Duration(c.Keepalive) * time.Millisecond}))
	}
	return must(grpc.NewClient(c.Target, options...))
}

// call is the receiving side of an RPC.
type call struct {
	stream      grpc.ClientStream
	manyReplies bool
	received    message.Digest
	// Why the call has ended; io.EOF after success.
	end error
}

func (c *call) read() {
	if c.end != nil {
		return
	}
	var next []byte
	if c.end = c.stream.RecvMsg(&next); c.end == nil {
		c.received.Add(next)
		if !c.manyReplies {
			c.end = io.EOF
		}
	}
}

func (c *call) result() map[string]any {
	outcome := status.Convert(c.end)
	if c.end == io.EOF {
		outcome = nil
	}
	var trailers metadata.MD
	if c.stream != nil {
		trailers = c.stream.Trailer()
	}
	return map[string]any{
		"status": outcome.Code(), "reason": outcome.Message(), "messages": c.received.Count, "digest": c.received.String(),
		"trailers": metadata.Join(trailers),
	}
}

func run(connection *grpc.ClientConn, c command, released <-chan struct{}) map[string]any {
	ctx, cancel := context.WithCancel(metadata.AppendToOutgoingContext(context.Background(), "test_plan-bin", c.Plan))
	defer cancel()
	if c.Deadline > 0 {
		ctx, cancel = context.WithTimeout(ctx, time.Duration(c.Deadline)*time.Millisecond)
		defer cancel()
	}
	shape := grpc.StreamDesc{ClientStreams: strings.HasPrefix(c.Shape, "stream"), ServerStreams: strings.HasSuffix(c.Shape, "stream")}
	stream, err := connection.NewStream(ctx, &shape, "/test.Pod/Call", grpc.ForceCodec(message.Codec{}))
	rpc := call{stream: stream, manyReplies: shape.ServerStreams, end: err}
	if err != nil {
		return rpc.result()
	}
	// RecvMsg reports the errors of these writes.
	writes := make(chan func(), len(c.Steps))
	defer close(writes)
	go func() {
		for write := range writes {
			write()
		}
	}()
	for index, step := range c.Steps {
		switch step.Action {
		case "send":
			writes <- func() { stream.SendMsg(message.New(index, step.Amount)) }
		case "close":
			writes <- func() { stream.CloseSend() }
		case "read":
			rpc.read()
		case "sleep":
			time.Sleep(time.Duration(step.Amount) * time.Millisecond)
		case "hold":
			emit(map[string]any{"call": c.Call})
			<-released
		case "cancel":
			cancel()
		}
	}
	for rpc.end == nil {
		rpc.read()
	}
	return rpc.result()
}

func main() {
	connections := map[int]*grpc.ClientConn{}
	releases := map[int]map[int]chan struct{}{}
	emit(map[string]any{"ready": true})
	for input := json.NewDecoder(os.Stdin); input.More(); {
		var c command
		if err := input.Decode(&c); err != nil {
			log.Fatal(err)
		}
		connection := connections[c.Connection]
		switch c.Do {
		case "connect":
			connections[c.Connection] = connect(c)
			releases[c.Connection] = map[int]chan struct{}{}
		case "start":
			released := make(chan struct{})
			releases[c.Connection][c.Call] = released
			go func() { emit(map[string]any{"call": c.Call, "result": run(connection, c, released)}) }()
		case "release":
			close(releases[c.Connection][c.Call])
		case "disconnect":
			go connection.Close()
			delete(connections, c.Connection)
			delete(releases, c.Connection)
		}
	}
}
