// The server of chaos/clients. Each call carries a plan, which says how to respond. SIGTERM starts a graceful shutdown.
//
// Usage: pod CERTIFICATE KEY
//
// For chaos/failover, it listens only on $POD_IP, and appends the number of each call to the file $ARRIVALS.
package main

import (
	"context"
	"fmt"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/keepalive"
)

// lab.py has these ports too.
const (
	grpcPort        = 7100
	limitedGRPCPort = 7101
	httpPort        = 7102
	h2cPort         = 7103
	httpsPort       = 7104
	controlPort     = 7105
	pingedGRPCPort  = 7106
)

func listen(port int) net.Listener {
	listener, err := net.Listen("tcp", fmt.Sprintf("%s:%d", os.Getenv("POD_IP"), port))
	if err != nil {
		log.Fatal(err)
	}
	return listener
}

func main() {
	terminated, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	if path := os.Getenv("ARRIVALS"); path != "" {
		file, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o644)
		if err != nil {
			log.Fatal(err)
		}
		arrivalLog = file
	}
	unlimited := newGRPCServer()
	limited := newGRPCServer(grpc.MaxConcurrentStreams(100))
	pinged := newGRPCServer(grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: time.Nanosecond}))
	plain := newWebServer()
	secure := newWebServer()
	go unlimited.Serve(listen(grpcPort))
	go limited.Serve(listen(limitedGRPCPort))
	go pinged.Serve(listen(pingedGRPCPort))
	go plain.Serve(listen(httpPort))
	go plain.Serve(listen(h2cPort))
	go secure.ServeTLS(listen(httpsPort), os.Args[1], os.Args[2])
	go http.Serve(listen(controlPort), http.HandlerFunc(reportOpenCalls))

	<-terminated.Done()
	var servers sync.WaitGroup
	servers.Go(unlimited.GracefulStop)
	servers.Go(limited.GracefulStop)
	servers.Go(pinged.GracefulStop)
	servers.Go(func() { plain.Shutdown(context.Background()) })
	servers.Go(func() { secure.Shutdown(context.Background()) })
	servers.Wait()
	webSockets.Wait()
}
