# shellcheck shell=bash disable=SC2154 # sourced by build.sh
# Coraza with the Core Rule Set, as an ext_authz server. conformance/waf runs it.
targets+=(waf)

build_waf() { place waf coraza-authz .; }
