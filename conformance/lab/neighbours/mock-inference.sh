# shellcheck shell=bash disable=SC2154 # sourced by build.sh
# The pickers, model servers and clients of chaos/inference. The module has the versions of echo-advanced, to share its build cache.
targets+=(mock-inference)

build_mock-inference() { place mock-inference mock-inference .; }
