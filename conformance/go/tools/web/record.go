package main

import (
	"crypto/sha256"
	"fmt"
	"io"
	"net/http"
	"os"
)

// record appends the pod's name and the request's query to a file, which outlives the pod. It does so before it reads
// the body, so that a request counts even if it breaks off. The response is the body's SHA-256 digest.
func record(file, pod string, w http.ResponseWriter, r *http.Request) {
	digest := sha256.New()
	out, err := os.OpenFile(file, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o644)
	if err == nil {
		defer out.Close()
		_, err = fmt.Fprintln(out, pod, r.URL.RawQuery)
	}
	if err == nil {
		_, err = io.Copy(digest, r.Body)
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	fmt.Fprintf(w, "%x", digest.Sum(nil))
}
