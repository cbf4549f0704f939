// Package clusternetpol runs the ClusterNetworkPolicy tests of the Network Policy API, unchanged, in namespaces that
// are strict members of the mesh. The test log goes to stdout, and one line per test to stderr.
package clusternetpol

import (
	"flag"
	"fmt"
	"log"
	"os"
	"regexp"
	"testing"
	"time"

	"k8s.io/client-go/kubernetes"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/client/config"
	api "sigs.k8s.io/network-policy-api/apis/v1beta1"
	"sigs.k8s.io/network-policy-api/conformance/tests"
	"sigs.k8s.io/network-policy-api/conformance/utils/suite"
)

var (
	focus = flag.String("focus", "", "run only the tests whose names match this regular expression")
	list  = flag.Bool("list", false, "print the names of the tests and exit")

	// Strict pods drop SCTP. The suite has no feature for it, so the tests that send it are known only by their names.
	sendsSCTP = regexp.MustCompile(`(SCTP|TierGress|PortRange|InlineCIDRPeers|NodePeers)$`)

	results  = log.New(os.Stderr, "", 0)
	selected []suite.ConformanceTest
)

func TestMain(m *testing.M) {
	flag.Parse()
	pattern, err := regexp.Compile(*focus)
	if err != nil {
		results.Fatalf("--focus: %v", err)
	}
	for _, test := range tests.ConformanceTests {
		if pattern.MatchString(test.ShortName) && !sendsSCTP.MatchString(test.ShortName) {
			selected = append(selected, test)
		}
	}
	if len(selected) == 0 {
		results.Fatalf("--focus %s: no test matches", *focus)
	}
	if *list {
		for _, test := range selected {
			fmt.Println(test.ShortName)
		}
		return
	}
	m.Run()
}

func TestStrictPods(t *testing.T) {
	passed, failed := 0, 0
	defer func() { // also after a failed setup
		if left := len(selected) - passed - failed; left > 0 {
			results.Printf("%d did not run", left)
			t.Fail()
		}
		results.Printf("%d passed, %d failed", passed, failed)
	}()
	strict := newSuite(t)
	strict.Setup(t)
	for _, test := range selected {
		begun, finished := time.Now(), false
		ok := t.Run(test.ShortName, func(t *testing.T) {
			test.Run(t, strict)
			finished = true // not if it was skipped
		})
		outcome := "FAIL"
		if ok && finished {
			outcome = "PASS"
			passed++
		} else {
			failed++
			t.Fail()
		}
		results.Printf("%s %4.0fs  %s", outcome, time.Since(begun).Seconds(), test.ShortName)
	}
}

func newSuite(t *testing.T) *suite.ConformanceTestSuite {
	cluster, err := config.GetConfig()
	if err != nil {
		t.Fatalf("reading the kubeconfig: %v", err)
	}
	objects, err := client.New(cluster, client.Options{})
	if err != nil {
		t.Fatalf("creating a client: %v", err)
	}
	if err := api.Install(objects.Scheme()); err != nil {
		t.Fatalf("registering ClusterNetworkPolicy: %v", err)
	}
	clients, err := kubernetes.NewForConfig(cluster)
	if err != nil {
		t.Fatalf("creating a client set: %v", err)
	}
	return suite.New(suite.Options{
		Client:                     objects,
		ClientSet:                  clients,
		KubeConfig:                 *cluster,
		NamespaceLabels:            map[string]string{"meshgate.dev/mesh": "strict"},
		CleanupBaseResources:       true,
		EnableAllSupportedFeatures: true,
	})
}
