"""The differential test with real gRPC clients and a browser, which `chaos/clients` runs."""
