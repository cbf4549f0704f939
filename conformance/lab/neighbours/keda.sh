# shellcheck shell=bash disable=SC2154 # sourced by build.sh
# KEDA's operator and its CRDs. conformance/keda runs them.
targets+=(keda)

build_keda() {
  local folder copy=$cache/keda crds=$cache/manifests/keda
  (cd keda && go mod download github.com/kedacore/keda/v2)
  folder=$(cd keda && go list -m -f '{{.Dir}}' github.com/kedacore/keda/v2)
  rm -rf "$copy" "$crds"
  mkdir -p "$cache/manifests"
  cp -r --no-preserve=mode "$folder" "$copy"
  # The one change to its source: only the Prometheus scaler stays. The others' SDKs would multiply the build.
  find "$copy/pkg/scalers" -maxdepth 1 -name '*.go' ! -name scaler.go ! -name prometheus_scaler.go -delete
  # One of the deleted files has this constant.
  echo 'const externalMetricType = "External"' >>"$copy/pkg/scalers/scaler.go"
  sed -i -E '/TRIGGERS-START/,/default:/{/case "prometheus"|NewPrometheusScaler/!{/case "|return scalers\./d}}' "$copy/pkg/scaling/scalers_builder.go"
  place "$copy" keda-operator ./cmd/operator "${unoptimized[@]}"
  mv "$copy/config/crd/bases" "$crds"
  rm -rf "$copy"
}
