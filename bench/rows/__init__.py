"""The end-to-end comparisons of `bench/run --row`. See bench/README.md."""
