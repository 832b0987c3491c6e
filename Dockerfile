# Two stages: the Swift toolchain builds the Debian package, Debian installs it.
#   docker build --tag coterie:local --build-arg COTERIE_COMMIT="$(git rev-parse --short=12 HEAD)" .
ARG TOOLCHAIN=swift:6.3-bookworm
ARG DEBIAN=debian:bookworm-slim

FROM ${TOOLCHAIN} AS build
WORKDIR /src
COPY . .
ARG COTERIE_COMMIT=
RUN scripts/package --upgrade-libraries

FROM ${DEBIAN}
# Services need nftables. Slim images drop /usr/share/doc, but the licence notices must stay.
RUN --mount=type=bind,from=build,source=/src/.build/package,target=/package \
    apt-get update && apt-get install -y --no-install-recommends -o DPkg::Options::=--path-include=/usr/share/doc/coterie/NOTICES \
    /package/*.deb nftables && rm -rf /var/lib/apt/lists/*
VOLUME /var/lib/coterie
EXPOSE 7630/udp 7630/tcp 7631/tcp 11300/tcp
STOPSIGNAL SIGTERM
ENTRYPOINT ["coterie"]
CMD ["agent"]
