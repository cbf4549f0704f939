# This workflow has never run. The scripts that it calls are run and tested without it.
name: CI
on:
  pull_request:
  push:
    branches: [main]
    tags: ["v*"]
permissions:
  contents: read
jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 100
    container:
      image: rust:1.100-bookworm
      # The tests create namespaces and cgroups.
      options: --privileged --init
    steps:
    - uses: actions/checkout@v4
      with: {fetch-depth: 0, persist-credentials: false}
    - uses: actions/setup-go@v5
      with: {go-version: "1.27", cache: false}
    - uses: actions/setup-node@v4
      with: {node-version: 26}
    - uses: actions/setup-python@v5
      with: {python-version-file: .python-version}
    - uses: actions/setup-java@v4
      with: {distribution: temurin, java-version: 25}
    - run: |
        git config --global --add safe.directory "$PWD"
        rustup component add clippy rustfmt
        bash .ci/run

  release:
    if: github.ref_type == 'tag'
    needs: check
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    # The image takes its C library and CA certificates from here.
    container:
      image: rust:1.100-bookworm
      # The training for profile-guided optimization creates namespaces.
      options: --privileged --init
    permissions: {contents: read, id-token: write, attestations: write}
    steps:
    - uses: actions/checkout@v4
      with: {persist-credentials: false}
    - uses: actions/setup-go@v5
      with: {go-version: "1.27", cache: false}
    # For the manual's site.
    - uses: actions/setup-node@v4
      with: {node-version: 26}
    - uses: actions/setup-python@v5
      with: {python-version-file: .python-version}
    - name: Check that the tag names the version
      run: grep -xF "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
    - env:
        REGISTRY: ${{ vars.REGISTRY }}
      run: |
        git config --global --add safe.directory "$PWD"
        apt-get update && apt-get upgrade --yes
        apt-get install --yes --no-install-recommends nginx nghttp2-client wrk openssl iproute2 nftables
        rustup component add llvm-tools
        .ci/release target/folder --registry "$REGISTRY"
    - uses: actions/attest-build-provenance@v2
      with: {subject-path: "target/folder/*"}
    - uses: actions/upload-artifact@v4
      with: {name: release, path: target/folder}
