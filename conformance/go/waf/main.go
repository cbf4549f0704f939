// A web application firewall for conformance/waf and docs/guides/waf.md: Coraza with the Core Rule Set, as an ext_authz server.
// With -proxy it is a reverse proxy behind Coraza's own HTTP middleware instead, so that the two can be compared.
package main

import (
	"flag"
	"fmt"
	"log"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"

	coreruleset "github.com/corazawaf/coraza-coreruleset/v4"
	"github.com/corazawaf/coraza/v3"
	middleware "github.com/corazawaf/coraza/v3/http"
	"github.com/corazawaf/coraza/v3/types"
	auth "github.com/envoyproxy/go-control-plane/envoy/service/auth/v3"
	"google.golang.org/grpc"
)

const directives = `
Include @coraza.conf-recommended
Include @crs-setup.conf.example
Include @owasp_crs/*.conf
SecAuditEngine Off
SecRuleEngine %s
`

func main() {
	address := flag.String("listen", "127.0.0.1:9191", "the address and port to listen on")
	detectionOnly := flag.Bool("detection-only", false, "log the rules that match, and deny nothing")
	backend := flag.String("proxy", "", "serve HTTP instead of ext_authz, and forward admitted requests to this `URL`")
	flag.Parse()
	log.SetFlags(0)
	log.Fatal(serve(*address, *backend, *detectionOnly))
}

func serve(address, backend string, detectionOnly bool) error {
	engine := "On"
	if detectionOnly {
		engine = "DetectionOnly"
	}
	config := coraza.NewWAFConfig().WithRootFS(coreruleset.FS).WithErrorCallback(logMatch)
	waf, err := coraza.NewWAF(config.WithDirectives(fmt.Sprintf(directives, engine)))
	if err != nil {
		return err
	}
	listener, err := net.Listen("tcp", address)
	if err != nil {
		return err
	}
	if backend == "" {
		server := grpc.NewServer()
		auth.RegisterAuthorizationServer(server, inspector{waf})
		return server.Serve(listener)
	}
	target, err := url.Parse(backend)
	if err != nil {
		return err
	}
	return http.Serve(listener, middleware.WrapHandler(waf, httputil.NewSingleHostReverseProxy(target)))
}

func logMatch(match types.MatchedRule) {
	log.Printf("rule %d, client %s, %q: %q", match.Rule().ID(), match.ClientIPAddress(), match.URI(), match.Message())
}
