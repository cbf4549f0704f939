// Vet runs the analyzers of `go vet`, but reads the dependencies from their source. `go vet` compiles them first, which
// takes minutes for each program that uses Kubernetes' libraries.
package main

import (
	"golang.org/x/tools/go/analysis/multichecker"
	"golang.org/x/tools/go/analysis/suite/vet"
)

func main() {
	multichecker.Main(vet.Suite...)
}
