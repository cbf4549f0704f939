# shellcheck shell=bash disable=SC2154 # sourced by build.sh
# MetalLB's images under their published names, and its manifest without FRR. conformance/metallb runs them.
targets+=(metallb)

build_metallb() {
  local folder version part
  for part in controller speaker; do place metallb "metallb-$part" "go.universe.tf/metallb/$part" "${unoptimized[@]}"; done
  read -r version folder < <(cd metallb && go list -m -f '{{.Version}} {{.Dir}}' go.universe.tf/metallb)
  for part in controller speaker; do
    pack "metallb-$part.tar" -tag "quay.io/metallb/$part:$version" -entrypoint "/$part" "$bin/metallb-$part=/$part"
  done
  install -D -m 644 "$folder/config/manifests/metallb-native.yaml" "$cache/manifests/metallb.yaml"
}
