package main

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"time"

	"github.com/gorilla/websocket"
	"github.com/quic-go/quic-go/http3"
)

const (
	host = "ai.example"
	// How much of a response's body a record keeps.
	keptBytes = 1024
)

// A call is one request for the client to send.
type call struct {
	ID string `json:"id"`
	// Protocol is "1.0", "1.1", "2", "3" or "websocket".
	Protocol string            `json:"protocol"`
	URL      string            `json:"url"`
	Method   string            `json:"method"`
	Headers  map[string]string `json:"headers"`
	// Size is the length of the body, which has random bytes.
	Size int `json:"size"`
	// Chunked declares no length, and adds a trailer.
	Chunked bool `json:"chunked"`
	// Leave cancels the call: "picker" or "pod" once that has the request, or "token" after the first one.
	Leave string `json:"leave"`
	// Pause stops reading after the first token, until the call is resumed.
	Pause   bool    `json:"pause"`
	Seconds float64 `json:"seconds"`
}

// An outcome is what the client has seen.
type outcome struct {
	Sent     *digest           `json:"sent"`
	Status   int               `json:"status"`
	Headers  map[string]string `json:"headers"`
	Trailers map[string]string `json:"trailers"`
	Text     string            `json:"text"`
	Length   int               `json:"length"`
	Lines    int               `json:"lines"`
	// Error is empty if the response looked complete.
	Error        string  `json:"error"`
	TimedOut     bool    `json:"timed_out"`
	BeganAt      float64 `json:"began_at"`
	FirstTokenAt float64 `json:"first_token_at"`
	LeftAt       float64 `json:"left_at"`
	EndedAt      float64 `json:"ended_at"`
	Done         bool    `json:"done"`
}

// Calls share their connections, so a client of HTTP/2 or HTTP/3 that leaves resets only its stream.
var transports = map[string]http.RoundTripper{
	"1.0": http10{},
	"1.1": &http.Transport{DisableCompression: true, ExpectContinueTimeout: time.Hour},
	"2":   &http.Transport{DisableCompression: true, ExpectContinueTimeout: time.Hour, TLSClientConfig: unverified(), ForceAttemptHTTP2: true, MaxConnsPerHost: 8},
	"3":   &http3.Transport{DisableCompression: true, TLSClientConfig: unverified()},
}

func unverified() *tls.Config { return &tls.Config{ServerName: host, InsecureSkipVerify: true} }

func (c call) run(record *record) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Duration(c.Seconds*float64(time.Second)))
	defer cancel()
	if moment, ok := map[string]func() bool{
		"picker": func() bool { return record.pickerActed },
		"pod":    record.reachedPod,
		"token":  func() bool { return record.Client.Lines > 0 },
	}[c.Leave]; ok {
		go func() {
			if record.await(ctx, moment) {
				record.update(func() { record.Client.LeftAt = now() })
				cancel()
			}
		}()
	}
	send := c.request
	if c.Protocol == "websocket" {
		send = c.converse
	}
	err := send(ctx, record)
	record.update(func() {
		if err != nil {
			record.Client.Error = err.Error()
		}
		record.Client.TimedOut = errors.Is(ctx.Err(), context.DeadlineExceeded)
		record.Client.EndedAt = now()
		record.Client.Done = true
	})
}

func (c call) headers() http.Header {
	headers := http.Header{}
	headers.Set(idHeader, c.ID)
	for name, value := range c.Headers {
		headers.Set(name, value)
	}
	return headers
}

func (c call) request(ctx context.Context, record *record) error {
	body := make([]byte, c.Size)
	rand.NewChaCha8([32]byte{}).Read(body)
	request, err := http.NewRequestWithContext(ctx, c.Method, c.URL, bytes.NewReader(body))
	if err != nil {
		return err
	}
	request.Host = host
	request.Header = c.headers()
	// The transport must not send a request again, or a second arrival would not be the gateway's fault.
	request.GetBody = nil
	if c.Chunked {
		request.Body = io.NopCloser(bytes.NewReader(body))
		request.ContentLength = -1
		request.Trailer = http.Header{"X-Checksum": {"1"}}
	}
	record.update(func() { record.Client.Sent, record.Client.BeganAt = digestOf(body), now() })
	response, err := transports[c.Protocol].RoundTrip(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	record.update(func() { record.Client.Status, record.Client.Headers = response.StatusCode, flatten(response.Header) })
	buffer := make([]byte, 16<<10)
	for {
		count, err := response.Body.Read(buffer)
		record.update(func() { record.Client.received(buffer[:count]) })
		if err == io.EOF {
			record.update(func() { record.Client.Trailers = flatten(response.Trailer) })
			return nil
		} else if err != nil {
			return err
		}
		if c.Pause {
			record.await(ctx, func() bool { return record.resumed || record.Client.Lines == 0 })
		}
	}
}

func (o *outcome) received(data []byte) {
	if o.Length == 0 {
		o.FirstTokenAt = now()
	}
	o.Text += string(data[:min(len(data), keptBytes-len(o.Text))])
	o.Length += len(data)
	o.Lines += bytes.Count(data, []byte{'\n'})
}

// converse sends three tokens over a WebSocket, each after the echo of the one before.
func (c call) converse(ctx context.Context, record *record) error {
	headers := c.headers()
	headers.Set("Host", host)
	socket, response, err := new(websocket.Dialer).DialContext(ctx, c.URL, headers)
	if response != nil {
		record.update(func() { record.Client.Status, record.Client.Sent = response.StatusCode, digestOf(nil) })
	}
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, func() { socket.Close() })
	for index := range 3 {
		if err := socket.WriteMessage(websocket.TextMessage, token(index)); err != nil {
			return err
		}
		_, message, err := socket.ReadMessage()
		if err != nil {
			return err
		}
		record.update(func() { record.Client.received(message) })
	}
	return nil
}

// http10 sends HTTP/1.0. A response without a length ends with its connection, so only a reset shows that it is broken.
type http10 struct{}

func (http10) RoundTrip(request *http.Request) (*http.Response, error) {
	connection, err := new(net.Dialer).DialContext(request.Context(), "tcp", request.URL.Host)
	if err != nil {
		return nil, err
	}
	context.AfterFunc(request.Context(), func() { connection.Close() })
	var message bytes.Buffer
	fmt.Fprintf(&message, "%s %s HTTP/1.0\r\nHost: %s\r\nContent-Length: %d\r\n", request.Method, request.URL.RequestURI(), host, request.ContentLength)
	request.Header.Write(&message)
	message.WriteString("\r\n")
	message.ReadFrom(request.Body)
	if _, err := message.WriteTo(connection); err != nil {
		return nil, err
	}
	return http.ReadResponse(bufio.NewReader(connection), request)
}
