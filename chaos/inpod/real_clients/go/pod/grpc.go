package main

import (
	"fmt"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"meshgate.dev/chaos/clients/message"
)

func newGRPCServer(options ...grpc.ServerOption) *grpc.Server {
	return grpc.NewServer(append(options, grpc.ForceServerCodec(message.Codec{}), grpc.UnknownServiceHandler(serveGRPC))...)
}

func serveGRPC(_ any, call grpc.ServerStream) error {
	p, arrival, err := begin(strings.Join(metadata.ValueFromIncomingContext(call.Context(), "test_plan-bin"), ""))
	if err != nil {
		return err
	}
	defer p.end()
	received, err := p.follow(stream{
		context: call.Context(),
		send:    func(next []byte) error { return call.SendMsg(next) },
		receive: func() (next []byte, err error) {
			err = call.RecvMsg(&next)
			return next, err
		},
	})
	if err != nil {
		return err
	}
	_, hasDeadline := call.Context().Deadline()
	call.SetTrailer(metadata.Pairs(
		"received", received.String(),
		"arrival", fmt.Sprint(arrival),
		"has_deadline", fmt.Sprint(hasDeadline),
		"repeated", "first",
		"repeated", "second",
		"padding-bin", "\x00\n"+string(message.New(0, p.Padding)),
	))
	return status.Error(codes.Code(p.Status), p.Reason)
}
