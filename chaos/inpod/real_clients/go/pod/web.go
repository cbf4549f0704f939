package main

import (
	"fmt"
	"io"
	"net/http"
	"sync"

	"github.com/gorilla/websocket"
	"meshgate.dev/chaos/clients/message"
)

// A graceful shutdown of an http.Server does not wait for its WebSockets.
var webSockets sync.WaitGroup

// webCall is a request with a plan.
type webCall struct {
	plan
	arrival  int
	request  *http.Request
	response http.ResponseWriter
}

func newWebServer() *http.Server {
	routes := http.NewServeMux()
	routes.HandleFunc("/{$}", func(response http.ResponseWriter, _ *http.Request) {
		io.WriteString(response, `<!doctype html><link rel="icon" href="data:,">`)
	})
	routes.Handle("/fetch", planned(webCall.serveFetch))
	routes.Handle("/events", planned(webCall.serveEvents))
	routes.Handle("/websocket", planned(webCall.serveWebSocket))
	var protocols http.Protocols
	protocols.SetHTTP1(true)
	protocols.SetHTTP2(true)
	protocols.SetUnencryptedHTTP2(true)
	return &http.Server{Handler: routes, Protocols: &protocols}
}

func planned(serve func(webCall)) http.HandlerFunc {
	return func(response http.ResponseWriter, request *http.Request) {
		p, arrival, err := begin(request.URL.Query().Get("plan"))
		if err != nil {
			http.Error(response, err.Error(), http.StatusBadRequest)
			return
		}
		defer p.end()
		serve(webCall{p, arrival, request, response})
	}
}

// summary stands in for trailers, which a browser does not show.
func (c webCall) summary(received message.Digest) string {
	return fmt.Sprintf("received %s, arrival %d", received, c.arrival)
}

// body is a stream that receives the request's body as one message, and sends each message in a format of package fmt.
func (c webCall) body(format string) stream {
	writeHead := sync.OnceFunc(func() { c.response.WriteHeader(c.Status) })
	return stream{
		context: c.request.Context(),
		receive: func() ([]byte, error) {
			all, err := io.ReadAll(c.request.Body)
			if err == nil && len(all) == 0 {
				err = io.EOF
			}
			return all, err
		},
		send: func(next []byte) error {
			writeHead()
			fmt.Fprintf(c.response, format, next)
			return http.NewResponseController(c.response).Flush()
		},
	}
}

func (c webCall) serveFetch() {
	c.response.Header().Set("Content-Type", "application/x-ndjson")
	received, err := c.follow(c.body("%s\n"))
	if err != nil {
		panic(http.ErrAbortHandler)
	}
	if c.Replies == 0 {
		c.response.WriteHeader(c.Status)
	}
	io.WriteString(c.response, c.summary(received))
}

func (c webCall) serveEvents() {
	c.response.Header().Set("Content-Type", "text/event-stream")
	if received, err := c.follow(c.body("data: %s\n\n")); err == nil {
		fmt.Fprintf(c.response, "event: end\ndata: %s\n\n", c.summary(received))
	}
}

// A WebSocket cannot be half closed, so the client's messages are binary and a text message ends them.
func (c webCall) serveWebSocket() {
	webSockets.Add(1)
	defer webSockets.Done()
	socket, err := new(websocket.Upgrader).Upgrade(c.response, c.request, nil)
	if err != nil {
		return
	}
	defer socket.Close()
	received, err := c.follow(stream{
		context: c.request.Context(),
		send:    func(next []byte) error { return socket.WriteMessage(websocket.TextMessage, next) },
		receive: func() ([]byte, error) {
			kind, next, err := socket.ReadMessage()
			if kind == websocket.TextMessage {
				err = io.EOF
			}
			return next, err
		},
	})
	if err == nil {
		err = socket.WriteMessage(websocket.CloseMessage, websocket.FormatCloseMessage(c.Status, c.summary(received)))
	}
	// Waits for the client's half of the closing handshake.
	for err == nil {
		_, _, err = socket.ReadMessage()
	}
}
