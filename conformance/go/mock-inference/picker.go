package main

import (
	"bytes"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"

	core "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	auth "github.com/envoyproxy/go-control-plane/envoy/service/auth/v3"
	extproc "github.com/envoyproxy/go-control-plane/envoy/service/ext_proc/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/protobuf/types/known/structpb"
)

const (
	destinationKey    = "x-gateway-destination-endpoint"
	metadataNamespace = "envoy.lb"
	maxChunk          = 60_000
)

// A pickerScript says what the picker does with one request.
type pickerScript struct {
	// Endpoints go into the metadata, in this order.
	Endpoints []string `json:"endpoints"`
	// ByPicker replaces Endpoints, by the picker's address. A picker with an empty list responds with 503.
	ByPicker map[string][]string `json:"by_picker"`
	// Set and Remove change the request's headers, and SetResponse those of the response.
	Set         map[string]string `json:"set"`
	Remove      []string          `json:"remove"`
	SetResponse map[string]string `json:"set_response"`
	// Echo sets every header to the value that it has, in both directions.
	Echo bool `json:"echo"`
	// Deferred sends no reply until the request's body has ended.
	Deferred bool `json:"deferred"`
	// Body replaces the request's body.
	Body *string `json:"body"`
	// Word replaces "token" in the response's chunks.
	Word  string `json:"word"`
	Fault fault  `json:"fault"`
	Stage stage  `json:"stage"`
}

// A pickerVisit is one stream that has reached a picker.
type pickerVisit struct {
	Address string `json:"address"`
	// Headers has only the values in raw_value.
	Headers map[string]string `json:"headers"`
	// Body is nil until all of it has arrived.
	Body            *digest           `json:"body"`
	ResponseHeaders map[string]string `json:"response_headers"`
	Served          string            `json:"served"`
	ResponseLength  int               `json:"response_length"`
	ResponseEnded   bool              `json:"response_ended"`
	SawTrailers     bool              `json:"saw_trailers"`
	// OwnSeconds is the time spent on messages, up to the reply to the response's first chunk.
	OwnSeconds float64 `json:"own_seconds"`
	EndedAt    float64 `json:"ended_at"`
}

// A picker is also its own listener, so that it can find a stream's connection and reset it.
type picker struct {
	net.Listener
	connections sync.Map // by remote address
}

func servePicker(listener net.Listener, certificate *tls.Certificate) error {
	var options []grpc.ServerOption
	if certificate != nil {
		options = append(options, grpc.Creds(credentials.NewServerTLSFromCert(certificate)))
	}
	server := grpc.NewServer(options...)
	picker := &picker{Listener: listener}
	extproc.RegisterExternalProcessorServer(server, picker)
	auth.RegisterAuthorizationServer(server, authorizer{})
	return server.Serve(picker)
}

func (p *picker) Accept() (net.Conn, error) {
	connection, err := p.Listener.Accept()
	if err == nil {
		p.connections.Store(connection.RemoteAddr().String(), connection)
	}
	return connection, err
}

// An exchange is the state of one stream.
type exchange struct {
	picker *picker
	stream extproc.ExternalProcessor_ProcessServer
	script pickerScript
	record *record
	visit  *pickerVisit
	body   []byte
}

func (p *picker) Process(stream extproc.ExternalProcessor_ProcessServer) error {
	message, err := stream.Recv()
	if err != nil {
		return err
	}
	began := now()
	headers := rawValues(message.GetRequestHeaders())
	e := exchange{picker: p, stream: stream, record: recordOf(headers[idHeader])}
	e.visit = &pickerVisit{Address: p.Addr().String(), Headers: headers}
	e.record.update(func() { e.record.Pickers = append(e.record.Pickers, e.visit) })
	defer e.record.update(func() { e.visit.EndedAt = now() })
	err = parseScript(headers[pickerHeader], &e.script)
	for err == nil {
		isBeforeToken := e.visit.ResponseLength == 0
		if err = e.handle(message); err != nil {
			break
		}
		if isBeforeToken {
			e.record.update(func() { e.visit.OwnSeconds += now() - began })
		}
		message, err = stream.Recv()
		began = now()
	}
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

// handle returns io.EOF to end the stream with the status OK.
func (e *exchange) handle(message *extproc.ProcessingRequest) error {
	switch part := message.Request.(type) {
	case *extproc.ProcessingRequest_RequestHeaders:
		return e.requestHeaders(part.RequestHeaders)
	case *extproc.ProcessingRequest_RequestBody:
		return e.requestBody(part.RequestBody)
	case *extproc.ProcessingRequest_ResponseHeaders:
		return e.responseHeaders(part.ResponseHeaders, message.MetadataContext)
	case *extproc.ProcessingRequest_ResponseBody:
		return e.responseBody(part.ResponseBody)
	default:
		e.record.update(func() { e.visit.SawTrailers = true })
		return nil
	}
}

func (e *exchange) requestHeaders(headers *extproc.HttpHeaders) error {
	if e.script.Stage == atRequestHeaders {
		return e.fail()
	}
	if e.script.ByPicker != nil {
		if e.script.Endpoints = e.script.ByPicker[e.visit.Address]; len(e.script.Endpoints) == 0 {
			return e.respond(http.StatusServiceUnavailable)
		}
	}
	if e.script.Deferred && !headers.EndOfStream {
		return nil
	}
	if err := e.stream.Send(e.decision()); err != nil || !headers.EndOfStream {
		return err
	}
	e.record.update(func() { e.visit.Body = digestOf(nil) })
	return e.requestEnded()
}

func (e *exchange) requestBody(chunk *extproc.HttpBody) error {
	if e.script.Stage == inRequestBody {
		e.stream.Send(requestChunk([]byte("the start of another body"), false))
		return e.fail()
	}
	e.body = append(e.body, chunk.Body...)
	isStreamed := !e.script.Deferred && e.script.Body == nil
	if !chunk.EndOfStream {
		if isStreamed {
			return e.stream.Send(requestChunk(chunk.Body, false))
		}
		return nil
	}
	e.record.update(func() { e.visit.Body = digestOf(e.body) })
	rest := e.body
	if isStreamed {
		rest = chunk.Body
	} else if e.script.Body != nil {
		rest = []byte(*e.script.Body)
	}
	var replies []*extproc.ProcessingResponse
	if e.script.Deferred {
		replies = append(replies, e.decision())
	}
	for ; len(rest) > maxChunk; rest = rest[maxChunk:] {
		replies = append(replies, requestChunk(rest[:maxChunk], false))
	}
	for _, reply := range append(replies, requestChunk(rest, true)) {
		if err := e.stream.Send(reply); err != nil {
			return err
		}
	}
	return e.requestEnded()
}

func (e *exchange) requestEnded() error {
	if e.script.Stage == whilePodWorks && e.record.await(e.stream.Context(), e.record.reachedPod) {
		return e.fail()
	}
	return nil
}

func (e *exchange) responseHeaders(headers *extproc.HttpHeaders, metadata *core.Metadata) error {
	e.record.update(func() {
		e.visit.ResponseHeaders = rawValues(headers)
		e.visit.ResponseEnded = headers.EndOfStream
		e.visit.Served = metadata.GetFilterMetadata()[metadataNamespace].GetFields()[destinationKey+"-served"].GetStringValue()
	})
	if e.script.Stage == atResponseHeaders {
		return e.fail()
	}
	reply := e.headerChanges(e.visit.ResponseHeaders, e.script.SetResponse, nil)
	return e.stream.Send(&extproc.ProcessingResponse{Response: &extproc.ProcessingResponse_ResponseHeaders{ResponseHeaders: reply}})
}

func (e *exchange) responseBody(chunk *extproc.HttpBody) error {
	isFirst := e.visit.ResponseLength == 0
	e.record.update(func() {
		e.visit.ResponseLength += len(chunk.Body)
		e.visit.ResponseEnded = chunk.EndOfStream
	})
	// The model server sends a second chunk only after the client has the first.
	if e.script.Stage == inResponseBody && !isFirst {
		return e.fail()
	}
	body := chunk.Body
	if e.script.Word != "" {
		body = bytes.ReplaceAll(body, []byte("token"), []byte(e.script.Word))
	}
	reply := streamed(body, chunk.EndOfStream)
	return e.stream.Send(&extproc.ProcessingResponse{Response: &extproc.ProcessingResponse_ResponseBody{ResponseBody: reply}})
}

func (e *exchange) decision() *extproc.ProcessingResponse {
	changes := e.headerChanges(e.visit.Headers, e.script.Set, e.script.Remove)
	reply := &extproc.ProcessingResponse{Response: &extproc.ProcessingResponse_RequestHeaders{RequestHeaders: changes}}
	if len(e.script.Endpoints) > 0 {
		destination := map[string]any{destinationKey: strings.Join(e.script.Endpoints, ",")}
		reply.DynamicMetadata, _ = structpb.NewStruct(map[string]any{metadataNamespace: destination})
	}
	return reply
}

func (e *exchange) headerChanges(present, set map[string]string, remove []string) *extproc.HeadersResponse {
	mutation := &extproc.HeaderMutation{SetHeaders: headerOptions(set), RemoveHeaders: remove}
	if e.script.Echo {
		mutation.SetHeaders = slices.Concat(headerOptions(present), mutation.SetHeaders)
	}
	return &extproc.HeadersResponse{Response: &extproc.CommonResponse{HeaderMutation: mutation, ClearRouteCache: true}}
}

func headerOptions(headers map[string]string) (options []*core.HeaderValueOption) {
	for name, value := range headers {
		options = append(options, &core.HeaderValueOption{Header: &core.HeaderValue{Key: name, RawValue: []byte(value)}})
	}
	return options
}

func rawValues(headers *extproc.HttpHeaders) map[string]string {
	values := http.Header{}
	for _, header := range headers.GetHeaders().GetHeaders() {
		values[header.Key] = append(values[header.Key], string(header.RawValue))
	}
	return flatten(values)
}

func requestChunk(body []byte, isLast bool) *extproc.ProcessingResponse {
	return &extproc.ProcessingResponse{Response: &extproc.ProcessingResponse_RequestBody{RequestBody: streamed(body, isLast)}}
}

func streamed(body []byte, isLast bool) *extproc.BodyResponse {
	chunk := &extproc.BodyMutation_StreamedResponse{StreamedResponse: &extproc.StreamedBodyResponse{Body: body, EndOfStream: isLast}}
	return &extproc.BodyResponse{Response: &extproc.CommonResponse{BodyMutation: &extproc.BodyMutation{Mutation: chunk}}}
}
