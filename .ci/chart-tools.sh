# shellcheck shell=bash
# Puts Helm on the path, and sets KUSTOMIZE to the command that renders a kustomization. Installs what is missing. Source it.

cache="$HOME/.cache/meshgate/chart"
export PATH="$PATH:$cache/bin:$cache/helm/bin:$cache/kubectl/bin" PYTHONDONTWRITEBYTECODE=1

die() {
  echo "error: $*" >&2
  exit 1
}

# from_conda PROGRAM PACKAGE
from_conda() {
  command -v micromamba >/dev/null && micromamba create --quiet --yes --prefix "$cache/$1" --channel conda-forge "$2" >&2
}

# from_go PACKAGE@VERSION
from_go() {
  command -v go >/dev/null && CGO_ENABLED=0 GOBIN="$cache/bin" go install "$1"
}

command -v helm >/dev/null || from_conda helm kubernetes-helm || from_go helm.sh/helm/v4/cmd/helm@v4.2.0 ||
  die "Helm is missing: install it (https://helm.sh/docs/intro/install/), or micromamba or Go"

# `go install` cannot build kubectl, but it can build the kustomize that kubectl contains.
export KUSTOMIZE='kubectl kustomize'
if ! command -v kubectl >/dev/null; then
  if command -v kustomize >/dev/null || ! from_conda kubectl kubernetes-client; then
    KUSTOMIZE='kustomize build'
    command -v kustomize >/dev/null || from_go sigs.k8s.io/kustomize/kustomize/v5@v5.7.1 ||
      die "kubectl is missing: install it, or micromamba or Go"
  fi
fi
