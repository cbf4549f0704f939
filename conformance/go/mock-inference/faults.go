package main

import (
	"io"
	"net"
	"net/http"

	extproc "github.com/envoyproxy/go-control-plane/envoy/service/ext_proc/v3"
	envoy "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
)

// A stage is the moment of a picker's fault.
type stage string

const (
	atRequestHeaders  stage = "request-headers"  // in place of the first reply
	inRequestBody     stage = "request-body"     // after the decision and a part of the body
	whilePodWorks     stage = "pod-works"        // once a pod has the whole request
	atResponseHeaders stage = "response-headers" // in place of the reply to them
	inResponseBody    stage = "response-body"    // once the client has the first token
)

type fault string

const (
	stall    fault = "stall"    // sends nothing more
	abort    fault = "abort"    // ends the stream with an error
	die      fault = "die"      // resets the connection, with all of its streams
	end      fault = "end"      // ends the stream with the status OK
	misorder fault = "misorder" // sends a reply that is not due
	respond  fault = "respond"  // sends an ImmediateResponse with 429
)

// fail carries out the script's fault, and returns the error that ends the stream.
func (e *exchange) fail() error {
	ctx := e.stream.Context()
	e.record.update(func() { e.record.pickerActed = true })
	switch e.script.Fault {
	case stall:
	case abort:
		return status.Error(codes.Internal, "the script says so")
	case die:
		caller, _ := peer.FromContext(ctx)
		if connection, ok := e.picker.connections.LoadAndDelete(caller.Addr.String()); ok {
			connection.(*net.TCPConn).SetLinger(0)
			connection.(*net.TCPConn).Close()
		}
	case end:
		return io.EOF
	case misorder:
		if e.script.Stage == atRequestHeaders {
			e.stream.Send(&extproc.ProcessingResponse{Response: &extproc.ProcessingResponse_ResponseHeaders{ResponseHeaders: &extproc.HeadersResponse{}}})
		} else {
			e.stream.Send(e.decision())
		}
	case respond:
		return e.respond(http.StatusTooManyRequests)
	default:
		return status.Errorf(codes.InvalidArgument, "there is no fault %q", e.script.Fault)
	}
	<-ctx.Done()
	return ctx.Err()
}

func (e *exchange) respond(code envoy.StatusCode) error {
	e.stream.Send(&extproc.ProcessingResponse{Response: &extproc.ProcessingResponse_ImmediateResponse{
		ImmediateResponse: &extproc.ImmediateResponse{
			Status:  &envoy.HttpStatus{Code: code},
			Headers: &extproc.HeaderMutation{SetHeaders: headerOptions(map[string]string{"Retry-After": "7"})},
			Body:    []byte("from the picker"),
		},
	}})
	return io.EOF
}
