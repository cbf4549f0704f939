// Command agnhost stands in for Kubernetes' test image of that name, as far as the tests of network policies use it:
//
//	agnhost serve-hostname --tcp|--udp --http=false --port PORT
//	agnhost connect HOST:PORT --timeout=DURATION --protocol=tcp|udp
//	agnhost pause|porter|netexec
//
// As in the original, a TCP probe only connects, and a UDP probe waits for a response. The pods of the
// ClusterNetworkPolicy tests start porter and netexec, but only tests that send SCTP call them, so both just pause.
package main

import (
	"errors"
	"flag"
	"log"
	"net"
	"os"
	"os/signal"
	"slices"
	"syscall"
	"time"
)

func main() {
	log.SetFlags(0)
	switch {
	case len(os.Args) > 1 && os.Args[1] == "serve-hostname":
		log.Fatal(serve(os.Args[2:]))
	case len(os.Args) > 2 && os.Args[1] == "connect":
		if err := connect(os.Args[2:]); err != nil {
			log.Fatalf("%s: %v", kind(err), err)
		}
	case len(os.Args) > 1 && slices.Contains([]string{"pause", "porter", "netexec"}, os.Args[1]):
		stop := make(chan os.Signal, 1)
		signal.Notify(stop, syscall.SIGINT, syscall.SIGTERM)
		<-stop
	default:
		log.Fatal("usage: agnhost serve-hostname FLAG... | connect HOST:PORT FLAG... | pause")
	}
}

// serve responds to every connection or datagram with the host's name. It returns only an error.
func serve(arguments []string) error {
	flags := flag.NewFlagSet("serve-hostname", flag.ExitOnError)
	tcp := flags.Bool("tcp", false, "serve TCP")
	udp := flags.Bool("udp", false, "serve UDP")
	http := flags.Bool("http", false, "must be false")
	port := flags.Int("port", 0, "the port to listen on")
	_ = flags.Parse(arguments) // exits on an error
	if *http || *tcp == *udp {
		return errors.New("serve-hostname needs either --tcp or --udp, and serves no HTTP")
	}
	name, err := os.Hostname()
	if err != nil {
		return err
	}
	if *tcp {
		return serveTCP(*port, []byte(name))
	}
	return serveUDP(*port, []byte(name))
}

func serveTCP(port int, response []byte) error {
	listener, err := net.ListenTCP("tcp", &net.TCPAddr{Port: port})
	if err != nil {
		return err
	}
	for {
		connection, err := listener.Accept()
		if err != nil {
			return err
		}
		_, _ = connection.Write(response) // the probe does not read it
		connection.Close()
	}
}

func serveUDP(port int, response []byte) error {
	socket, err := net.ListenUDP("udp", &net.UDPAddr{Port: port})
	if err != nil {
		return err
	}
	for {
		_, client, err := socket.ReadFrom(make([]byte, 64))
		if err != nil {
			return err
		}
		_, _ = socket.WriteTo(response, client) // a loss shows in the probe
	}
}

// connect succeeds if a TCP connection opens in time, or a UDP server responds. Flags may precede or follow the address.
func connect(arguments []string) error {
	flags := flag.NewFlagSet("connect", flag.ExitOnError)
	timeout := flags.Duration("timeout", time.Second, "for the connection and the response together")
	protocol := flags.String("protocol", "tcp", "tcp or udp")
	_ = flags.Parse(arguments) // exits on an error
	if flags.NArg() == 0 {
		return errors.New("connect needs an address")
	}
	address := flags.Arg(0)
	_ = flags.Parse(flags.Args()[1:])
	dialer := net.Dialer{Deadline: time.Now().Add(*timeout)}
	connection, err := dialer.Dial(*protocol, address)
	// The handshake has completed. The specs repeat a probe until it fails, so one early reset would pass for a denial.
	if errors.Is(err, syscall.ECONNRESET) {
		return nil
	}
	if err != nil {
		return err
	}
	defer connection.Close()
	if *protocol == "tcp" {
		return nil
	}
	if err := connection.SetDeadline(dialer.Deadline); err != nil {
		return err
	}
	if _, err := connection.Write([]byte("hostname\n")); err != nil {
		return err
	}
	_, err = connection.Read(make([]byte, 64))
	return err
}

// kind is the original's word for a failure. The ClusterNetworkPolicy tests accept only TIMEOUT as a denial.
func kind(err error) string {
	switch {
	case os.IsTimeout(err):
		return "TIMEOUT"
	case errors.Is(err, syscall.ECONNREFUSED):
		return "REFUSED"
	default:
		return "OTHER"
	}
}
