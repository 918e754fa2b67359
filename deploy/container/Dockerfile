# syntax=docker/dockerfile:1
# queengate with its dashboard, the manual and the SDK packages, and queenctl. Build from the root of the repository:
#   docker build -f deploy/container/Dockerfile -t queengate:local .
# The build sees .git, because the version that /metrics and /readyz show is the commit's.

FROM golang:1.26-bookworm AS source
WORKDIR /src
COPY go.mod go.sum ./
RUN --mount=type=cache,target=/go/pkg/mod go mod download
COPY . .
RUN --mount=type=cache,target=/go/pkg/mod sdk/packaging/list-go-sources.sh

FROM source AS openapi
RUN --mount=type=cache,target=/go/pkg/mod --mount=type=cache,target=/root/.cache/go-build \
    CGO_ENABLED=0 go run -trimpath ./controlplane/api/internal/printopenapi > /openapi.json

FROM node:22-bookworm-slim AS dashboard
WORKDIR /src/dashboard/web
COPY dashboard/web/package.json dashboard/web/package-lock.json ./
RUN --mount=type=cache,target=/root/.npm npm ci --omit=dev --no-audit --no-fund
COPY dashboard/web ./
RUN npm run build
COPY docs /src/docs
COPY --from=openapi /openapi.json /src/bin/openapi.json
RUN npm run build:manual

FROM node:22-bookworm-slim AS sdk
WORKDIR /src
COPY package.json package-lock.json ./
RUN --mount=type=cache,target=/root/.npm npm ci --ignore-scripts --no-audit --no-fund
COPY --from=source /src ./
RUN node sdk/packaging/compile.mjs && node sdk/packaging/pack.mjs

FROM source AS build
ARG QUEENCTL_PLATFORMS
COPY --from=dashboard /src/dashboard/static/dist dashboard/static/dist
COPY --from=dashboard /src/dashboard/manual/static/dist dashboard/manual/static/dist
COPY --from=sdk /src/dashboard/sdkfiles/static/dist dashboard/sdkfiles/static/dist
RUN --mount=type=cache,target=/go/pkg/mod --mount=type=cache,target=/root/.cache/go-build \
    git config --global --add safe.directory /src && \
    CGO_ENABLED=0 go build -trimpath -ldflags='-s -w' -o /out/bin/ ./cmd/... && \
    scripts/queenctl-downloads.sh /out/downloads && \
    mkdir -p /out/spool

# No shell, no package manager: certificates of public authorities, time zones and an account without rights.
FROM gcr.io/distroless/static-debian12:nonroot
COPY --from=build /out/bin/ /usr/local/bin/
COPY --from=build /out/downloads/ /usr/local/share/queengate/downloads/
# A fresh volume takes owner and mode from the folder that it covers.
COPY --from=build --chown=65532:65532 /out/spool /var/lib/queengate
USER 65532:65532
# broker, mesh, operators' port; gateway
EXPOSE 6632 6633 9090 8080 8443 9093
STOPSIGNAL SIGTERM
ENTRYPOINT ["/usr/local/bin/queengate"]
CMD ["help"]
