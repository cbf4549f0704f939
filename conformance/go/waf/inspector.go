package main

import (
	"cmp"
	"context"
	"net/http"
	"strings"

	"github.com/corazawaf/coraza/v3"
	"github.com/corazawaf/coraza/v3/types"
	auth "github.com/envoyproxy/go-control-plane/envoy/service/auth/v3"
	envoy "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// inspector serves Envoy's ext_authz protocol, and lets Coraza decide.
type inspector struct {
	waf coraza.WAF
}

// Check admits or denies one request. If it returns an error, the gateway responds with 500.
func (i inspector) Check(_ context.Context, request *auth.CheckRequest) (*auth.CheckResponse, error) {
	transaction := i.waf.NewTransaction()
	defer transaction.Close()
	defer transaction.ProcessLogging()
	interruption, err := inspect(transaction, request.GetAttributes())
	if err != nil {
		return nil, err
	}
	if interruption == nil {
		return &auth.CheckResponse{Status: status.New(codes.OK, "").Proto()}, nil
	}
	code := envoy.StatusCode(cmp.Or(interruption.Status, http.StatusForbidden))
	denial := &auth.DeniedHttpResponse{Status: &envoy.HttpStatus{Code: code}}
	return &auth.CheckResponse{
		Status:       status.New(codes.PermissionDenied, "").Proto(),
		HttpResponse: &auth.CheckResponse_DeniedResponse{DeniedResponse: denial},
	}, nil
}

// inspect runs the rules for a request's headers and body. The interruption is nil if they admit the request.
func inspect(transaction types.Transaction, attributes *auth.AttributeContext) (*types.Interruption, error) {
	client := attributes.GetSource().GetAddress().GetSocketAddress()
	server := attributes.GetDestination().GetAddress().GetSocketAddress()
	request := attributes.GetRequest().GetHttp()
	transaction.ProcessConnection(client.GetAddress(), int(client.GetPortValue()), server.GetAddress(), int(server.GetPortValue()))
	transaction.ProcessURI(request.GetPath(), request.GetMethod(), request.GetProtocol())
	transaction.SetServerName(request.GetHost())
	// HTTP/2 and HTTP/3 have no Host header, but the rules require one.
	transaction.AddRequestHeader("host", request.GetHost())
	for name, value := range request.GetHeaders() {
		if name != "host" && !strings.HasPrefix(name, ":") {
			transaction.AddRequestHeader(name, value)
		}
	}
	if interruption := transaction.ProcessRequestHeaders(); interruption != nil {
		return interruption, nil
	}
	// A body that is not UTF-8 comes in raw_body. A server that reads only one of the fields leaves some bodies uninspected.
	body := request.GetRawBody()
	if len(body) == 0 {
		body = []byte(request.GetBody())
	}
	if interruption, _, err := transaction.WriteRequestBody(body); interruption != nil || err != nil {
		return interruption, err
	}
	return transaction.ProcessRequestBody()
}
