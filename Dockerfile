# The image of meshgate and meshctl, for amd64 and arm64:
#
#   docker build --tag REPOSITORY:TAG .
#   docker buildx build --platform linux/amd64,linux/arm64 --tag REPOSITORY:TAG --push .
#
# The runtime image needs glibc in at least the build image's version, libgcc and CA certificates.
ARG BUILD_IMAGE=docker.io/library/rust:1.100-bookworm
ARG RUNTIME_IMAGE=gcr.io/distroless/cc-debian12

# Runs on the builder's architecture and cross-compiles, because emulating the compiler is many times slower.
FROM --platform=$BUILDPLATFORM $BUILD_IMAGE AS build
ARG TARGETARCH
WORKDIR /src

# For another architecture, installs its toolchain and makes it Cargo's default.
RUN set -eu; \
    case "$TARGETARCH" in \
      amd64) cpu=x86_64 ;; \
      arm64) cpu=aarch64 ;; \
      *) echo "error: the architecture must be amd64 or arm64, not '$TARGETARCH'" >&2; exit 1 ;; \
    esac; \
    if [ "$TARGETARCH" != "$(dpkg --print-architecture)" ]; then \
      apt-get update; \
      apt-get install --yes --no-install-recommends "crossbuild-essential-$TARGETARCH"; \
      target="$cpu-unknown-linux-gnu"; \
      rustup target add "$target"; \
      mkdir /.cargo; \
      printf 'build.target = "%s"\ntarget.%s.linker = "%s"\n' "$target" "$target" "$cpu-linux-gnu-gcc" >/.cargo/config.toml; \
    fi

# `true` adds profile-guided optimization, which runs the program during the build, and so cannot cross-compile.
# A build step cannot create namespaces, so the training leaves out captured traffic, unlike that of .ci/release.
ARG PGO=false
RUN set -eu; \
    case "$PGO" in false) exit 0 ;; true) ;; *) echo "error: PGO must be true or false, not '$PGO'" >&2; exit 1 ;; esac; \
    if [ -e /.cargo/config.toml ]; then echo "error: PGO=true needs a builder of the architecture $TARGETARCH" >&2; exit 1; fi; \
    apt-get update; \
    apt-get install --yes --no-install-recommends nginx nghttp2-client wrk openssl python3; \
    rustup component add llvm-tools

COPY . .

# `quick` builds faster and runs much slower. Without debug information, backtraces still name functions.
ARG PROFILE=release
# The commit that the programs report, if the context is not a Git clone. Git needs an objects folder to read HEAD.
ARG MESHGATE_COMMIT
RUN set -eu; \
    [ ! -d .git ] || mkdir -p .git/objects .git/refs; \
    if [ "$PGO" = true ]; then exec bench/pgo /out; fi; \
    CARGO_PROFILE_DIST_DEBUG=false cargo build --locked --profile "$PROFILE" -p meshgate-node -p meshctl; \
    if [ -e /.cargo/config.toml ]; then cd target/*-linux-gnu/"$PROFILE"; else cd "target/$PROFILE"; fi; \
    install -D --target-directory /out meshgate meshctl

# Without --platform, Buildah 1.28 would keep that of the stage above.
FROM --platform=$TARGETPLATFORM $RUNTIME_IMAGE
COPY --from=build /out/ /usr/local/bin/
LABEL org.opencontainers.image.title=meshgate org.opencontainers.image.licenses=Apache-2.0 org.opencontainers.image.version=0.4.0
USER 65532:65532
ENTRYPOINT ["/usr/local/bin/meshgate"]
