// mock-inference plays everything around a gateway that serves an InferencePool: endpoint pickers, model servers and
// clients. They share one process, so that a model server can wait for its client, and all times come from one clock.
// chaos/inference drives it by posting JSON to the control address.
package main

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"flag"
	"log"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
)

func main() {
	control := flag.String("control", "127.0.0.1:7000", "the address of the control API")
	certificate := flag.String("certificate", "", "the pickers' certificate and key, in one PEM file")
	pickers := flag.String("pickers", "", "the addresses of pickers with TLS, separated by commas")
	plainPickers := flag.String("plain-pickers", "", "the addresses of pickers without TLS")
	models := flag.String("models", "", "the addresses of model servers")
	traps := flag.String("traps", "", "addresses that only count their connections")
	flag.Parse()

	pair, err := tls.LoadX509KeyPair(*certificate, *certificate)
	if err != nil {
		log.Fatal(err)
	}
	var trapped atomic.Int64
	serveEach(*pickers, func(listener net.Listener) error { return servePicker(listener, &pair) })
	serveEach(*plainPickers, func(listener net.Listener) error { return servePicker(listener, nil) })
	serveEach(*models, serveModel)
	serveEach(*traps, func(listener net.Listener) error {
		for {
			connection, err := listener.Accept()
			if err != nil {
				return err
			}
			trapped.Add(1)
			connection.Close()
		}
	})

	handle("/start", func(_ context.Context, calls []call) any {
		for _, call := range calls {
			go call.run(recordOf(call.ID))
		}
		return nil
	})
	handle("/resume", func(_ context.Context, ids []string) any {
		for _, id := range ids {
			record := recordOf(id)
			record.update(func() { record.resumed = true })
		}
		return nil
	})
	handle("/records", func(_ context.Context, ids []string) any { return snapshots(ids) })
	handle("/wait", func(ctx context.Context, ids []string) any {
		for _, id := range ids {
			record := recordOf(id)
			record.await(ctx, func() bool { return record.Client.Done })
		}
		return snapshots(ids)
	})
	handle("/trapped", func(context.Context, any) any { return trapped.Load() })
	log.Fatal(http.ListenAndServe(*control, nil))
}

func serveEach(addresses string, serve func(net.Listener) error) {
	for _, address := range strings.Fields(strings.ReplaceAll(addresses, ",", " ")) {
		listener, err := net.Listen("tcp", address)
		if err != nil {
			log.Fatal(err)
		}
		go func() { log.Fatal(serve(listener)) }()
	}
}

func handle[Input any](path string, action func(context.Context, Input) any) {
	http.HandleFunc("POST "+path, func(writer http.ResponseWriter, request *http.Request) {
		var input Input
		decoder := json.NewDecoder(request.Body)
		decoder.DisallowUnknownFields()
		if err := decoder.Decode(&input); err != nil {
			http.Error(writer, err.Error(), http.StatusBadRequest)
			return
		}
		json.NewEncoder(writer).Encode(action(request.Context(), input))
	})
}
