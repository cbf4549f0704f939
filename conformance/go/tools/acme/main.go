// Command acme takes the place of cert-manager in conformance/acme.
//
//	acme order DIRECTORY_URL CA_FILE HOST  orders a certificate. Prints the HTTP-01 challenge as a line of JSON, waits for
//	                                       a line of input, has the challenge validated, and prints a TLS Secret's data
//	acme solve TOKEN RESPONSE              serves the challenge on port 8089
package main

import (
	"bufio"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"io"
	"log"
	"net/http"
	"os"
	"slices"
	"time"

	"golang.org/x/crypto/acme"
)

func main() {
	switch {
	case len(os.Args) == 5 && os.Args[1] == "order":
		order(newClient(os.Args[2], os.Args[3]), os.Args[4])
	case len(os.Args) == 4 && os.Args[1] == "solve":
		http.HandleFunc("/.well-known/acme-challenge/"+os.Args[2], func(w http.ResponseWriter, _ *http.Request) {
			io.WriteString(w, os.Args[3])
		})
		log.Fatal(http.ListenAndServe(":8089", nil))
	default:
		log.Fatal("usage: acme order DIRECTORY_URL CA_FILE HOST | solve TOKEN RESPONSE")
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func newKey() *ecdsa.PrivateKey { return must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader)) }

func newClient(directory, caFile string) *acme.Client {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(must(os.ReadFile(caFile)))
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}
	return &acme.Client{Key: newKey(), DirectoryURL: directory, HTTPClient: &http.Client{Transport: transport}}
}

func order(client *acme.Client, host string) {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
	defer cancel()
	output := json.NewEncoder(os.Stdout)
	must(client.Register(ctx, &acme.Account{}, acme.AcceptTOS))
	placed := must(client.AuthorizeOrder(ctx, acme.DomainIDs(host)))
	authorization := must(client.GetAuthorization(ctx, placed.AuthzURLs[0]))
	index := slices.IndexFunc(authorization.Challenges, func(c *acme.Challenge) bool { return c.Type == "http-01" })
	if index < 0 {
		log.Fatal("the server offers no HTTP-01 challenge")
	}
	challenge := authorization.Challenges[index]
	output.Encode(map[string]string{"token": challenge.Token, "response": must(client.HTTP01ChallengeResponse(challenge.Token))})

	must(bufio.NewReader(os.Stdin).ReadString('\n'))
	must(client.Accept(ctx, challenge))
	must(client.WaitAuthorization(ctx, authorization.URI))
	must(client.WaitOrder(ctx, placed.URI))

	key := newKey()
	request := must(x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{DNSNames: []string{host}}, key))
	chain, _, err := client.CreateOrderCert(ctx, placed.FinalizeURL, request, true)
	if err != nil {
		// pebble does not repeat the order's URL in its response, so the library cannot wait for the certificate.
		issued := must(client.WaitOrder(ctx, placed.URI))
		if issued.CertURL == "" {
			log.Fatal(err)
		}
		chain = must(client.FetchCert(ctx, issued.CertURL, true))
	}
	var certificates []byte
	for _, der := range chain {
		certificates = append(certificates, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})...)
	}
	keyText := pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: must(x509.MarshalPKCS8PrivateKey(key))})
	output.Encode(map[string][]byte{"tls.crt": certificates, "tls.key": keyText})
}
