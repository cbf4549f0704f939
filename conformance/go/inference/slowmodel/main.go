// Command slowmodel stands in for a model server whose generations last until the test ends them. It ignores its arguments.
//
//	GET  /health     responds with 200
//	POST /v1/stream  sends a numbered event five times a second, and [DONE] at the end
//	POST /v1/whole   sends nothing, not even a head, until the end
//	POST /finish     ends all present and later generations
package main

import (
	"fmt"
	"io"
	"log"
	"net/http"
	"sync"
	"time"
)

const tokenInterval = 200 * time.Millisecond

var finished = make(chan struct{})

func stream(w http.ResponseWriter, r *http.Request) {
	io.Copy(io.Discard, r.Body)
	w.Header().Set("Content-Type", "text/event-stream")
	for number := 0; ; number++ {
		fmt.Fprintf(w, "data: %d\n\n", number)
		w.(http.Flusher).Flush()
		select {
		case <-time.After(tokenInterval):
		case <-finished:
			fmt.Fprint(w, "data: [DONE]\n\n")
			return
		case <-r.Context().Done():
			return
		}
	}
}

func whole(w http.ResponseWriter, r *http.Request) {
	io.Copy(io.Discard, r.Body)
	select {
	case <-finished:
		fmt.Fprint(w, "done")
	case <-r.Context().Done():
	}
}

func main() {
	finish := sync.OnceFunc(func() { close(finished) })
	http.HandleFunc("GET /health", func(http.ResponseWriter, *http.Request) {})
	http.HandleFunc("POST /v1/stream", stream)
	http.HandleFunc("POST /v1/whole", whole)
	http.HandleFunc("POST /finish", func(http.ResponseWriter, *http.Request) { finish() })
	log.Fatal(http.ListenAndServe(":8080", nil))
}
