# shellcheck shell=bash
# Shared by the scripts that use npm packages, or drive headless Chromium from Node.js.

private_network="$(dirname "$(realpath "${BASH_SOURCE[0]}")")/private-network"

# apt_install PACKAGE...
apt_install() {
  if [ "$(id -u)" != 0 ]; then
    echo "error: packages are missing; as root, run: apt-get install $*" >&2
    return 1
  fi
  apt-get update -qq
  apt-get install -y -qq --no-install-recommends "$@" >/dev/null
}

# enter_node_project DIR: installs the packages of DIR/package.json in ~/.cache/meshgate. Node.js looks for packages beside
# the sources, so this then changes to a temporary copy of DIR, which is removed on exit.
enter_node_project() {
  local tools
  tools="$HOME/.cache/meshgate/node/$(sha256sum "$1/package.json" | cut -c1-12)"
  if [ ! -e "$tools/installed" ]; then
    command -v npm >/dev/null || apt_install npm
    mkdir -p "$tools"
    cp "$1/package.json" "$tools"
    npm install --prefix "$tools" --ignore-scripts --no-audit --no-fund --loglevel=error >/dev/null
    touch "$tools/installed"
  fi
  node_project="$(mktemp -d)"
  trap 'rm -rf "$node_project"' EXIT
  cp -r "$1/." "$node_project"
  ln -s "$tools/node_modules" "$node_project/node_modules"
  cd "$node_project" || return
}

# run_with_chromium SCRIPT ARGUMENT...: runs it in a network namespace, because the demo has fixed addresses.
run_with_chromium() {
  if ! command -v chromium >/dev/null || ! command -v ip >/dev/null; then
    apt_install chromium fonts-dejavu-core iproute2
  fi
  CHROMIUM="$(command -v chromium)" "$private_network" node "$@"
}
