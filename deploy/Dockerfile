# docker build -f deploy/Dockerfile -t granary:0.8.0 .
ARG RUST=rust:1.100-bookworm
# A base needs glibc 2.36 or later and libgcc_s.so.1. It needs no shell.
ARG BASE=debian:bookworm-slim

# deploy/release replaces this stage with a folder that has the same files.
FROM ${RUST} AS build
WORKDIR /src
COPY . .
# `target` is a cache that does not last beyond this command, so the binary is copied out of it.
RUN --mount=type=cache,target=/usr/local/cargo/registry \
    --mount=type=cache,target=/src/target \
    cargo build --release --locked -p node \
    && install -D target/release/granary /out/granary \
    && strip --strip-debug /out/granary \
    && install -D -m 644 -t /out/doc LICENSE \
    && mkdir /out/data

FROM ${BASE}
COPY --from=build /out/granary /usr/bin/granary
COPY --from=build /out/doc /usr/share/doc/granary
# For buckets behind TLS.
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/ca-certificates.crt
# A new volume takes its owner from this directory.
COPY --from=build --chown=65532:65532 /out/data /var/lib/granary
ENV GRANARY_TSDB_PATH=/var/lib/granary \
    GRANARY_HTTP_ADDRESS=:10902 \
    GRANARY_REMOTE_WRITE_ADDRESS=:19291
USER 65532:65532
EXPOSE 10901 10902 19291
VOLUME /var/lib/granary
ENTRYPOINT ["/usr/bin/granary"]
CMD ["node"]
