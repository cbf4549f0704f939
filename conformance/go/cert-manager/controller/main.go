// Command controller runs the controllers of cert-manager that ACME, CA and self-signed Issuers need, in a pod and for one namespace.
//
//	controller NAMESPACE SOLVER_IMAGE
//
// It replaces only cert-manager's main package, which is not published as a Go module.
package main

import (
	"context"
	"log"
	"os"
	"time"

	"github.com/cert-manager/cert-manager/pkg/controller"
	"k8s.io/apimachinery/pkg/api/resource"

	// Each of these registers a controller or an issuer.
	_ "github.com/cert-manager/cert-manager/pkg/controller/acmechallenges"
	_ "github.com/cert-manager/cert-manager/pkg/controller/acmeorders"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificate-shim/gateways"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificate-shim/ingresses"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificaterequests/acme"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificaterequests/approver"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificaterequests/ca"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificaterequests/selfsigned"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificates/issuing"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificates/keymanager"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificates/readiness"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificates/requestmanager"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificates/trigger"
	_ "github.com/cert-manager/cert-manager/pkg/controller/issuers"
	_ "github.com/cert-manager/cert-manager/pkg/issuer/acme"
	_ "github.com/cert-manager/cert-manager/pkg/issuer/ca"
	_ "github.com/cert-manager/cert-manager/pkg/issuer/selfsigned"
)

const workers = 2

func main() {
	if len(os.Args) != 3 {
		log.Fatal("usage: controller NAMESPACE SOLVER_IMAGE")
	}
	ctx := context.Background()
	factory := must(controller.NewContextFactory(ctx, options(os.Args[1], os.Args[2])))
	stopped := make(chan error)
	for _, construct := range controller.Known() {
		instance := must(construct(factory))
		go func() { stopped <- instance.Run(workers, ctx) }()
	}

	// A factory starts only the informers that have been requested, so this must follow the constructors.
	shared := must(factory.Build())
	shared.KubeSharedInformerFactory.Start(ctx.Done())
	shared.SharedInformerFactory.Start(ctx.Done())
	shared.HTTP01ResourceMetadataInformersFactory.Start(ctx.Done())
	shared.GWShared.Start(ctx.Done())
	log.Fatal("a controller stopped: ", <-stopped)
}

// options leaves ambient cloud credentials off and names no DNS server.
func options(namespace, solverImage string) controller.ContextOptions {
	cpu, memory := resource.MustParse("100m"), resource.MustParse("64Mi")
	return controller.ContextOptions{
		Namespace:          namespace,
		KubernetesAPIQPS:   20,
		KubernetesAPIBurst: 50,
		ConfigOptions:      controller.ConfigOptions{EnableGatewayAPI: true},
		SchedulerOptions:   controller.SchedulerOptions{MaxConcurrentChallenges: 10},
		IngressShimOptions: controller.IngressShimOptions{DefaultIssuerKind: "Issuer", DefaultIssuerGroup: "cert-manager.io"},
		CertificateOptions: controller.CertificateOptions{CertificateRequestMinimumBackoffDuration: time.Hour},
		ACMEOptions: controller.ACMEOptions{
			HTTP01SolverImage:                 solverImage,
			HTTP01SolverResourceRequestCPU:    cpu,
			HTTP01SolverResourceLimitsCPU:     cpu,
			HTTP01SolverResourceRequestMemory: memory,
			HTTP01SolverResourceLimitsMemory:  memory,
			ACMEHTTP01SolverRunAsNonRoot:      true,
			DNS01CheckRetryPeriod:             2 * time.Second, // also applies to the HTTP-01 self check
		},
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
