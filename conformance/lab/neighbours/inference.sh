# shellcheck shell=bash disable=SC2154 # sourced by build.sh
# The inference extension's reference picker under its published name, its CRD, and a slow model server. conformance/inference runs them.
targets+=(inference)

build_inference() {
  local folder version module=sigs.k8s.io/gateway-api-inference-extension
  place inference lwepp "$module/cmd/lwepp" "${unoptimized[@]}"
  read -r version folder < <(cd inference && go list -m -f '{{.Version}} {{.Dir}}' "$module")
  pack lwepp.tar -tag "registry.k8s.io/${module#*/}/lwepp:$version" -user 65532:65532 -entrypoint /lwepp "$bin/lwepp=/lwepp"
  place inference slowmodel ./slowmodel
  pack slowmodel.tar -tag meshgate-lab.test/slowmodel:1 -user 65532:65532 -entrypoint /slowmodel "$bin/slowmodel=/slowmodel"
  install -D -m 644 "$folder/config/crd/bases/inference.networking.k8s.io_inferencepools.yaml" "$cache/manifests/inferencepools.yaml"
}
