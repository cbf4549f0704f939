// Command netpol runs the NetworkPolicy specs of Kubernetes' e2e suite, unchanged, in namespaces that are strict
// members of the mesh. Ginkgo's log goes to stdout, and one line per spec to stderr.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"os"
	"regexp"
	"strings"
	"syscall"
	"time"

	"github.com/onsi/ginkgo/v2"
	"github.com/onsi/ginkgo/v2/types"
	"github.com/onsi/gomega"
	v1 "k8s.io/api/core/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/kubernetes/test/e2e/framework"
	_ "k8s.io/kubernetes/test/e2e/network/netpol" // registers the specs
	"k8s.io/kubernetes/test/utils/image"
)

// If its pods cannot reach each other, a spec retries for 45 minutes, and so would every later one.
const specLimit = 10 * time.Minute

var results = log.New(os.Stderr, "", 0)

func main() {
	focus := flag.String("focus", "", "run only the specs whose names match this regular expression")
	list := flag.Bool("list", false, "print the names of the specs and exit")
	printImage := flag.Bool("image", false, "print the name of the specs' image and exit")
	framework.RegisterCommonFlags(flag.CommandLine)
	framework.RegisterClusterFlags(flag.CommandLine)
	flag.Parse()
	if *printImage {
		fmt.Println(image.GetE2EImage(image.Agnhost))
		return
	}
	if _, err := regexp.Compile(*focus); err != nil {
		results.Fatalf("--focus: %v", err)
	}
	gomega.RegisterFailHandler(framework.Fail)
	framework.TestContext.Provider = "skeleton"
	framework.TestContext.CreateTestingNS = createStrictNamespace
	framework.AfterReadingAllFlags(&framework.TestContext)

	suite, reporter := ginkgo.GinkgoConfiguration()
	suite.FocusStrings = []string{*focus}
	suite.SkipStrings = []string{`\[Feature:SCTPConnectivity\]`}
	suite.RandomSeed = 1 // the same order in every run
	reporter.NoColor = true
	var names []string
	for _, spec := range ginkgo.PreviewSpecs("NetworkPolicy", suite, reporter).SpecReports {
		if spec.State == types.SpecStatePassed { // in a preview: selected
			names = append(names, spec.FullText())
		}
	}
	if len(names) == 0 {
		results.Fatalf("--focus %s: no spec matches", *focus)
	}
	if *list {
		fmt.Println(strings.Join(names, "\n"))
		return
	}
	suite.Timeout = time.Duration(len(names)+1) * specLimit // instead of one hour
	if !run(suite, reporter, len(names)) {
		os.Exit(1)
	}
}

func createStrictNamespace(ctx context.Context, name string, client kubernetes.Interface, labels map[string]string) (*v1.Namespace, error) {
	labels["meshgate.dev/mesh"] = "strict" // the framework passes a copy, which is never nil
	return framework.CreateTestingNS(ctx, name, client, labels)
}

// run reports whether all of the selected specs ran and passed.
func run(suite types.SuiteConfig, reporter types.ReporterConfig, selected int) bool {
	var passed, failed int
	watchdog := time.AfterFunc(specLimit, func() {
		results.Printf("stopping: a spec has taken %v", specLimit)
		_ = syscall.Kill(os.Getpid(), syscall.SIGINT) // Ginkgo then fails the spec and deletes its namespaces
	})
	// Not earlier, because a preview drops this hook.
	ginkgo.ReportAfterEach(func(spec ginkgo.SpecReport) {
		watchdog.Reset(specLimit)
		switch {
		case spec.State == types.SpecStatePassed:
			passed++
			results.Printf("PASS %4.0fs  %s", spec.RunTime.Seconds(), spec.FullText())
		case spec.Failed():
			failed++
			reason, _, _ := strings.Cut(spec.Failure.Message, "\n")
			results.Printf("FAIL %4.0fs  %s: %s", spec.RunTime.Seconds(), spec.FullText(), reason)
		}
	})
	ok := ginkgo.RunSpecs(noTest{}, "NetworkPolicy", suite, reporter)
	if left := selected - passed - failed; left > 0 {
		results.Printf("%d did not run", left)
	}
	results.Printf("%d passed, %d failed", passed, failed)
	return ok && passed == selected
}

// noTest takes the place of a testing.T. RunSpecs also returns the result.
type noTest struct{}

func (noTest) Fail() {}
