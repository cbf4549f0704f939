# shellcheck shell=bash
# Builds programs and images into the cache. A target is a function build_NAME
# and folders of sources; it is built when either has changed since its stamp.

targets=(tools lab balancer runtime coredns crds echo curl cert-manager protocols login dex ext-authz netpol cluster-netpol suite-v1.6.3 suite-v1.7.0)
bare_targets=(tools lab balancer runtime)
cluster_targets=("${bare_targets[@]}" coredns crds)
# For large programs whose speed does not matter: it halves the build. The standard library stays as it is cached.
unoptimized=(-gcflags='all=-N -l -dwarf=false' -gcflags=std=)
# Each adds its recipes, and their names to `targets`.
for neighbour in "$here"/lab/neighbours/*.sh; do
  # shellcheck source=/dev/null
  [[ ! -e $neighbour ]] || . "$neighbour"
done

build() { # TARGET...
  local target code old=()
  for target; do
    declare -F "build_$target" >/dev/null || die "nothing to build by the name $target; there are: ${targets[*]}"
    is_built "$target" || old+=("$target")
  done
  ((${#old[@]})) || return 0 # without waiting for whoever builds something else
  need_go
  mkdir -p "$bin" "$images" "$cache/stamps"
  for target in "${old[@]}"; do
    lock "build-$target"
    ! is_built "$target" || continue # by now
    echo "building $target" >&2
    set +e # and not `|| die`: left of that, bash would go on after an error
    ( set -e; in_go "build_$target" )
    code=$?
    set -e
    ((code == 0)) || die "building $target failed, see above"
    stamp_of "$target" >"$cache/stamps/$target"
  done
  exec 8>&-
}
in_go() {
  cd "$here/go" || exit
  export CGO_ENABLED=0 GOFLAGS="-trimpath -buildvcs=false ${MESHGATE_LAB_GOFLAGS:-}"
  "$@"
}
is_built() { [[ $(cat "$cache/stamps/$1" 2>/dev/null) == "$(stamp_of "$1")" ]]; }
stamp_of() { # TARGET : the same in every checkout
  local folder=$1
  case $1 in
    lab) folder="lab/main.go lab/go.mod lab/go.sum" ;;
    balancer) folder="lab/balancer lab/go.mod" ;;
    netpol) folder="lab/netpol lab/go.mod" ;;
    cluster-netpol) folder="cluster-netpol lab/netpol/agnhost" ;;
    echo) folder="suite-v1.6.3 echo-advanced" ;;
    curl) folder=tools ;;
    ext-authz) folder=echo-advanced ;;
    crds) folder=suite-v1.6.3/go.mod ;;
    suite-v1.7.0) folder="suite-v1.7.0 suite-v1.6.3/cmd" ;;
  esac
  # shellcheck disable=SC2086 # folder: several
  { declare -f "build_$1"; cd "$here/go" && find $folder ! -type d | sort | xargs sha256sum; } | sha256sum
}
need_go() {
  command -v go >/dev/null ||
    die "something must be built and Go is missing: install Go 1.27 or later from https://go.dev/dl/ (Debian 12's golang-go is too old)"
}
# Beside it, then moved: what runs keeps the program it was started with.
place() { # MODULE OUTPUT PACKAGE [GO FLAG...]
  local module=$1 output=$2 package=$3; shift 3
  ( cd "$module" && nice go build -ldflags='-s -w' "$@" -o "$bin/.$output" "$package" ) && mv "$bin/.$output" "$bin/$output"
}
pack() { # IMAGE.tar MKIMAGE ARGUMENT...
  local file=$1; shift
  "$bin/mkimage" -o "$images/.$file" "$@" >/dev/null && mv "$images/.$file" "$images/$file"
}

build_tools() {
  local program
  for program in mkimage pause summary web; do place tools $program ./$program; done
  # The first is containerd's default, the second kubeadm's.
  pack pause.tar -tag "$pause_image" -tag registry.k8s.io/pause:3.10 -user 65535:65535 -entrypoint /pause "$bin/pause=/pause"
  pack web.tar -tag meshgate-lab.test/web:1 -entrypoint /web "$bin/web=/web"
}
build_lab() {
  # Without these the API server reports v0.0.0-master, and clients, CRD checks and
  # version-skew logic that read the server's version go wrong.
  local version package flags="-s -w"
  version=$(cd lab && go list -m -f '{{.Version}}' k8s.io/kubernetes)
  for package in k8s.io/component-base/version k8s.io/client-go/pkg/version; do
    flags+=" -X $package.gitVersion=$version -X $package.gitMajor=1 -X $package.gitMinor=$(cut -d. -f2 <<<"$version") -X $package.gitTreeState=clean"
  done
  place lab "$program" . -ldflags="$flags"
  ln -sfn "$program" "$bin/kubectl"
}
build_balancer() { place lab load-balancer ./balancer; }
build_runtime() { # a module of its own: its dependencies' versions are not Kubernetes'
  local package
  for package in github.com/containerd/containerd/v2/cmd/{containerd,containerd-shim-runc-v2,ctr} \
    github.com/containernetworking/plugins/plugins/{main/ptp,main/bridge,main/loopback,ipam/host-local}; do
    place runtime "${package##*/}" "$package"
  done
}
build_coredns() {
  place coredns coredns github.com/coredns/coredns
  # As root: its Deployment drops all capabilities but NET_BIND_SERVICE and forbids
  # privilege escalation, so a file capability would not give it port 53.
  pack coredns.tar -tag registry.k8s.io/coredns/coredns:v1.12.2 -entrypoint /coredns "$bin/coredns=/coredns"
}
build_crds() { extract_crds v1.6.3; }
extract_crds() { # VERSION : one file a channel
  local folder channel file
  folder=$(cd "suite-$1" && go mod download -json sigs.k8s.io/gateway-api | sed -n 's/.*"Dir": "\(.*\)".*/\1/p')
  mkdir -p "$crds/$1"
  for channel in standard experimental; do
    for file in "$folder/config/crd/$channel"/gateway.*.yaml; do echo ---; cat "$file"; done >"$crds/$1/$channel.yaml"
  done
}
build_echo() { # the images that the suites' manifests name; README.md says what is in them
  local name=registry.k8s.io/gateway-api tag tags
  place suite-v1.6.3 echo-basic sigs.k8s.io/gateway-api/conformance/echo-basic
  tags=()
  for tag in echo-basic:v1.5.1 echo-basic:v1.6.0-dev.{2,3} conformance/echo-basic:v0.{1,2}.0; do tags+=(-tag "$name/$tag"); done
  pack echo-basic.tar "${tags[@]}" -user 65532:65532 -entrypoint /echo-basic "$bin/echo-basic=/echo-basic"

  place echo-advanced echo-server istio.io/istio/pkg/test/echo/cmd/server
  place echo-advanced echo-client istio.io/istio/pkg/test/echo/cmd/client
  # The serving certificate that the mesh manifests expect inside the image.
  mkdir -p "$cache/certificates"
  [[ -e $cache/certificates/key.pem ]] || ( cd "$cache/certificates" && GOFLAGS='' go run "$(go env GOROOT)/src/crypto/tls/generate_cert.go" \
    -ca -ecdsa-curve P256 -duration 87600h -host echo,echo-v1,echo-v2,localhost,127.0.0.1 2>/dev/null )
  tags=()
  for tag in echo-advanced:v1.5.1 conformance/echo-advanced:v0.1.0; do tags+=(-tag "$name/$tag"); done
  pack echo-advanced.tar "${tags[@]}" -user 65532:65532 -env PATH=/usr/local/bin -entrypoint /usr/local/bin/server \
    "$bin/echo-server=/usr/local/bin/server" "$bin/echo-client=/usr/local/bin/client" \
    "$cache/certificates/cert.pem=/cert.crt" "$cache/certificates/key.pem=/cert.key"
}
build_curl() { # stands in for the image of the sample application's client, with this machine's programs
  local file files=()
  for file in /usr/bin/{curl,sh,sleep} $(ldd /usr/bin/{curl,sh,sleep} | grep -oE '/\S+\.so[^ ]*' | sort -u); do files+=("$file=$file"); done
  pack curl.tar -tag docker.io/curlimages/curl:8.11.1 -env PATH=/usr/bin -entrypoint /usr/bin/curl "${files[@]}"
}
build_cert-manager() {
  local folder file
  place cert-manager cert-manager ./controller "${unoptimized[@]}"
  place cert-manager acmesolver ./acmesolver "${unoptimized[@]}"
  folder=$(cd cert-manager && go list -m -f '{{.Dir}}' github.com/cert-manager/cert-manager)
  mkdir -p "$crds"
  for file in "$folder"/deploy/crds/*.yaml; do echo ---; cat "$file"; done >"$crds/cert-manager.yaml"
}
build_protocols() {
  place protocols h2spec github.com/summerwind/h2spec/cmd/h2spec "${unoptimized[@]}"
  place protocols grpc-interop-client google.golang.org/grpc/interop/client "${unoptimized[@]}"
  place protocols grpc-interop-server google.golang.org/grpc/interop/server "${unoptimized[@]}"
}
build_login() { place login oidc-provider .; }
build_dex() { # its sources need the language of Go 1.27
  [[ $(go env GOVERSION) > go1.27 ]] || export GOTOOLCHAIN=go1.27.0
  # Its SQLite storage needs cgo. Without optimization, like cert-manager.
  CGO_ENABLED=1 CGO_CFLAGS=-O0 place dex dex github.com/dexidp/dex/cmd/dex -gcflags='all=-N -l -dwarf=false'
}
build_ext-authz() { place echo-advanced ext-authz istio.io/istio/samples/extauthz/cmd/extauthz; }
build_netpol() {
  local name
  place lab netpol ./netpol
  place lab agnhost ./netpol/agnhost
  name=$("$bin/netpol" -image)
  pack agnhost.tar -tag "$name" -entrypoint /agnhost "$bin/agnhost=/agnhost" # as root, for ports 80 and 81
}
build_cluster-netpol() {
  local folder name file files=()
  ( cd cluster-netpol && nice go test -c -vet=off -ldflags='-s -w' "${unoptimized[@]}" -o "$bin/.cluster-netpol" . )
  mv "$bin/.cluster-netpol" "$bin/cluster-netpol"
  folder=$(cd cluster-netpol && go list -m -f '{{.Dir}}' sigs.k8s.io/network-policy-api)
  # The experimental channel has named ports.
  install -D -m 644 "$folder"/config/crd/experimental/*_clusternetworkpolicies.yaml "$crds/cluster-network-policy.yaml"
  place lab agnhost ./netpol/agnhost
  name=$(awk '$1 == "image:" {print $2; exit}' "$folder/conformance/base/manifests.yaml")
  for file in /bin/bash $(ldd /bin/bash | grep -oE '/\S+\.so[^ ]*'); do files+=("$file=$file"); done
  pack cluster-agnhost.tar -tag "$name" -entrypoint /agnhost -cmd pause "$bin/agnhost=/agnhost" "${files[@]}"
}
build_suite-v1.6.3() { test_binary v1.6.3; }
build_suite-v1.7.0() { # its sources need the language of Go 1.27
  [[ $(go env GOVERSION) > go1.27 ]] || export GOTOOLCHAIN=go1.27.0
  extract_crds v1.7.0
  test_binary v1.7.0
}
test_binary() { # VERSION
  ( cd "suite-$1" && nice go test -c -ldflags='-s -w' -o "$bin/.suite-$1" . ) && mv "$bin/.suite-$1" "$bin/conformance-$1.test"
}
