"""The comparisons of `bench/run`. See bench/README.md."""
