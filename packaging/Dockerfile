# The image with all three programs: weir, weir-broker, weir-operator. `packaging/oci.sh` makes the same without an engine.
# Build it from the root of the repository: docker build --file packaging/Dockerfile .
# A release sets both base images by digest, such as --build-arg BASE=gcr.io/distroless/cc-debian12@sha256:...
ARG BUILDER=rust:1.95-bookworm
ARG BASE=gcr.io/distroless/cc-debian12:nonroot
FROM $BUILDER AS build
RUN apt-get update && apt-get install -y --no-install-recommends clang libclang-dev cmake jq && rm -rf /var/lib/apt/lists/*
# embeds the list of crates in each program, where scanners of images find it
RUN cargo install --locked cargo-auditable
RUN cargo install --locked --features cli --version 0.9.3 cargo-about
WORKDIR /src
COPY . .
RUN --mount=type=cache,target=/usr/local/cargo/registry --mount=type=cache,target=/target --mount=type=cache,target=/root/.cache/weir \
    CARGO_TARGET_DIR=/target cargo auditable build --release --locked --workspace --bin weir --bin weir-broker --bin weir-operator && \
    ./packaging/licenses.sh /out/licenses && \
    mkdir -p /out/data && cp /target/release/weir /target/release/weir-broker /target/release/weir-operator /out/

FROM $BASE
COPY --from=build /out/weir /out/weir-broker /out/weir-operator /usr/local/bin/
COPY --from=build --chown=65532:0 --chmod=775 /out/data /data
COPY --from=build /out/licenses /licenses
ARG VERSION REVISION
LABEL org.opencontainers.image.title=Weir org.opencontainers.image.licenses=Apache-2.0 \
      org.opencontainers.image.description="Event streaming and message queues for Kubernetes" \
      org.opencontainers.image.version=$VERSION org.opencontainers.image.revision=$REVISION
USER 65532:65532
WORKDIR /data
ENTRYPOINT ["/usr/local/bin/weir"]
