// Command cert-manager runs cert-manager's own ACME controllers and its HTTP-01 solver.
//
//	cert-manager controller SOLVER_IMAGE
//	cert-manager acmesolver --listen-port=N --domain=NAME --token=TOKEN --key=KEY
//
// cert-manager's main packages are in modules that the Go module proxy does not serve, so this file takes their
// place. It has no webhook, leader election or configuration.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"time"

	"github.com/cert-manager/cert-manager/pkg/controller"
	_ "github.com/cert-manager/cert-manager/pkg/controller/acmechallenges"
	_ "github.com/cert-manager/cert-manager/pkg/controller/acmeorders"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificate-shim/gateways"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificate-shim/ingresses"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificaterequests/acme"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificaterequests/approver"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificates/issuing"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificates/keymanager"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificates/readiness"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificates/requestmanager"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificates/trigger"
	_ "github.com/cert-manager/cert-manager/pkg/controller/issuers"
	_ "github.com/cert-manager/cert-manager/pkg/issuer/acme"
	"github.com/cert-manager/cert-manager/pkg/issuer/acme/http/solver"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/klog/v2"
)

func main() {
	err := errors.New("usage: cert-manager controller SOLVER_IMAGE | acmesolver FLAG...")
	switch {
	case len(os.Args) == 3 && os.Args[1] == "controller":
		err = runControllers(context.Background(), os.Args[2])
	case len(os.Args) > 1 && os.Args[1] == "acmesolver":
		err = runSolver(os.Args[2:])
	}
	fmt.Fprintln(os.Stderr, err)
	os.Exit(1)
}

func runSolver(arguments []string) error {
	var server solver.HTTP01Solver
	flags := flag.NewFlagSet("acmesolver", flag.ContinueOnError)
	flags.IntVar(&server.ListenPort, "listen-port", 8089, "port to listen on")
	flags.StringVar(&server.Domain, "domain", "", "name that is being validated")
	flags.StringVar(&server.Token, "token", "", "token of the challenge")
	flags.StringVar(&server.Key, "key", "", "response to the challenge")
	if err := flags.Parse(arguments); err != nil {
		return err
	}
	return server.Listen(klog.Background())
}

func options(solverImage string) controller.ContextOptions {
	var all controller.ContextOptions
	all.KubernetesAPIQPS, all.KubernetesAPIBurst = 20, 50
	all.EnableGatewayAPI = true
	all.MaxConcurrentChallenges = 10
	all.DefaultIssuerKind, all.DefaultIssuerGroup = "Issuer", "cert-manager.io"
	all.ClusterResourceNamespace = "kube-system"
	all.DNS01CheckRetryPeriod = 2 * time.Second // also the pause between HTTP-01 self-checks
	all.HTTP01SolverImage = solverImage
	all.ACMEHTTP01SolverRunAsNonRoot = true
	all.HTTP01SolverResourceRequestCPU = resource.MustParse("10m")
	all.HTTP01SolverResourceLimitsCPU = resource.MustParse("1")
	all.HTTP01SolverResourceRequestMemory = resource.MustParse("64Mi")
	all.HTTP01SolverResourceLimitsMemory = resource.MustParse("256Mi")
	return all
}

// runControllers runs every controller that the imports have registered, until one of them stops.
func runControllers(ctx context.Context, solverImage string) error {
	factory, err := controller.NewContextFactory(ctx, options(solverImage))
	if err != nil {
		return err
	}
	shared, err := factory.Build()
	if err != nil {
		return err
	}
	stopped := make(chan error, len(controller.Known()))
	for name, construct := range controller.Known() {
		instance, err := construct(factory)
		if err != nil {
			return fmt.Errorf("controller %s: %w", name, err)
		}
		go func() { stopped <- fmt.Errorf("controller %s stopped: %v", name, instance.Run(2, ctx)) }()
	}
	shared.KubeSharedInformerFactory.Start(ctx.Done())
	shared.SharedInformerFactory.Start(ctx.Done())
	shared.HTTP01ResourceMetadataInformersFactory.Start(ctx.Done())
	shared.GWShared.Start(ctx.Done())
	return <-stopped
}
