# shellcheck shell=bash disable=SC2154 # sourced by build.sh
# The image of external-dns and its Helm chart. conformance/external-dns runs them.
targets+=(external-dns)

build_external-dns() {
  local folder version copy=$cache/external-dns chart=$cache/manifests/external-dns
  (cd external-dns && go mod download sigs.k8s.io/external-dns)
  read -r version folder < <(cd external-dns && go list -m -f '{{.Version}} {{.Dir}}' sigs.k8s.io/external-dns)
  rm -rf "$copy" "$chart"
  mkdir -p "$copy" "$cache/manifests"
  cp external-dns/go.{mod,sum} "$copy"
  cp -r --no-preserve=mode "$folder" "$copy/source"
  # The one change to its source: the table of providers keeps only coredns. The others' SDKs would double the build.
  sed -i -E '/coredns/!{\%external-dns/provider/%d; /^\t\texternaldns\.Provider/d}' "$copy/source/provider/factory/provider.go"
  go mod edit -replace sigs.k8s.io/external-dns=./source "$copy/go.mod"
  place "$copy" external-dns sigs.k8s.io/external-dns "${unoptimized[@]}"
  pack external-dns.tar -tag "registry.k8s.io/external-dns/external-dns:$version" -entrypoint /external-dns "$bin/external-dns=/external-dns"
  mv "$copy/source/charts/external-dns" "$chart"
  # The chart is released after the program, so it still names the previous version.
  sed -i "s/^appVersion: .*/appVersion: ${version#v}/" "$chart/Chart.yaml"
  rm -rf "$copy"
}
