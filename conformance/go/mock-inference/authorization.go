package main

import (
	"context"

	core "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	auth "github.com/envoyproxy/go-control-plane/envoy/service/auth/v3"
	"google.golang.org/genproto/googleapis/rpc/status"
)

// authorizer admits every request as that of the user ann, who is in no team. It shares the pickers' ports.
type authorizer struct{}

func (authorizer) Check(context.Context, *auth.CheckRequest) (*auth.CheckResponse, error) {
	changes := &auth.OkHttpResponse{
		Headers:         []*core.HeaderValueOption{{Header: &core.HeaderValue{Key: "x-user", Value: "ann"}}},
		HeadersToRemove: []string{"x-team"},
	}
	return &auth.CheckResponse{Status: &status.Status{}, HttpResponse: &auth.CheckResponse_OkResponse{OkResponse: changes}}, nil
}
