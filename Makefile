# `make` lists the everyday targets. test/Makefile has those of further tests and of the benchmarks.

SHELL := /bin/bash
.DEFAULT_GOAL := help
BIN := bin/queengate
TOOL := go tool -modfile=tools/go.mod
GOTEST := scripts/gotest.sh
PROGRESS := scripts/progress.sh
ALL_TAGS := smoke,system,long,compat,deploy,django,dotnet,rust,celery,adapters
WEB := dashboard/web
MANUAL := dashboard/manual/static/dist
NPM_FLAGS := --no-audit --no-fund --no-update-notifier
NPM := npm --prefix $(WEB) $(NPM_FLAGS)
TS := sdk/typescript
APPS := test/bench/peerload/apps
LAST_RELEASE := $(lastword $(shell tail -n 1 scripts/releases.txt))
ARGS ?=

.PHONY: FORCE help build dashboard manual sdk-packages need-node run install dist
.PHONY: test test/rest test/changed check lint lint-go lint-others fmt generate test/help

# With -trimpath, all checkouts share Go's build cache. Checks get the flags of the tests, and share their packages.
GOFLAGS := $(shell go env GOFLAGS)
export GOFLAGS := $(strip $(GOFLAGS) $(filter-out $(GOFLAGS),-trimpath))
CHECK_GOFLAGS := $(shell scripts/goflags.sh)
lint generate: export GOFLAGS := $(CHECK_GOFLAGS)

# Compilers and linters run faster with less garbage collection.
build lint: export GOGC ?= 400
lint: export NODE_OPTIONS ?= --max-semi-space-size=128

LIST_TARGETS := awk -F ':.*\#\# ' '/^[a-z0-9\/-]+:.*\#\# /{printf "  %-17s %s\n", $$1, $$2}'

help:
	@$(LIST_TARGETS) Makefile

build: ## build queengate and queenctl into bin/, with the dashboard, the manual and the SDK packages if Node is available
	@$(PROGRESS) "building the dashboard, the SDK packages and the manual, which compiles most of the gateway" \
		$(MAKE) --no-print-directory -k -j2 dashboard manual sdk-packages || echo "The dashboard, the manual or the SDK packages were not built; continuing. Everything else works without them." >&2
	@echo "Compiling queengate and queenctl."
	@$(PROGRESS) "compiling queengate and queenctl" go build -o bin/ ./cmd/...

# The next Go build embeds what the targets dashboard, manual and sdk-packages have built.
dashboard: dashboard/static/dist/broker.html

# The build writes this file last.
dashboard/static/dist/broker.html: $(WEB)/node_modules/.build-packages $(WEB)/build.js $(WEB)/tsconfig.json $(shell find $(WEB)/src)
	$(NPM) run --silent build

manual: $(MANUAL)/index.html

# The build writes this file last. Folders are prerequisites too, so that deleting a page counts as a change.
$(MANUAL)/index.html: $(WEB)/node_modules/.build-packages bin/openapi.json $(shell find $(WEB)/manual $(WEB)/src/styles $(WEB)/src/lib docs/guides docs/reference docs/images)
	$(NPM) run --silent build:manual

# Go's cache decides whether the program has changed. The file keeps its time unless its content changes.
bin/openapi.json: FORCE | need-node
	@mkdir -p $(@D)
	@GOOS= GOARCH= go run ./controlplane/api/internal/printopenapi > $@.new
	@cmp -s $@.new $@ && rm $@.new || mv $@.new $@

sdk-packages: dashboard/sdkfiles/static/dist/index.json

dashboard/sdkfiles/static/dist/index.json: sdk/packaging/npm/package.json $(wildcard sdk/python/*.*) $(shell find sdk/python/queengate -name __pycache__ -prune -o -print)
dashboard/sdkfiles/static/dist/index.json: sdk/packaging/go-sources.txt $(wildcard sdk/packaging/go/*) docs/guides/python.md docs/guides/go-client.md
	node sdk/packaging/pack.mjs

# The list depends on the files that it named last time, and on their folders for files that are added or deleted.
GO_SOURCES := $(shell cat sdk/packaging/go-sources.txt 2>/dev/null)
sdk/packaging/go-sources.txt: sdk/packaging/list-go-sources.sh go.mod go.sum $(wildcard $(GO_SOURCES) $(sort $(dir $(GO_SOURCES))))
	sdk/packaging/list-go-sources.sh

sdk/packaging/npm/package.json: docs/guides/README.md docs/guides/typescript.md
sdk/packaging/npm/package.json: node_modules/.packages $(wildcard sdk/packaging/*.mjs $(TS)/*.json $(TS)/README.md) $(shell find $(TS)/src)
	node sdk/packaging/compile.mjs

node_modules/.packages: package-lock.json | need-node
	npm $(NPM_FLAGS) ci --include=dev --ignore-scripts
	@touch $@

need-node:
	@scripts/need.sh node

# Building needs a handful of packages; the linters and Playwright are installed only by the targets that use them.
$(WEB)/node_modules/.build-packages: $(WEB)/package-lock.json | need-node
	$(NPM) ci --omit=dev
	@touch $@

$(WEB)/node_modules/.all-packages: $(WEB)/package-lock.json | need-node
	$(NPM) ci --include=dev
	@touch $@ $(@D)/.build-packages

sdk/%/node_modules/.packages: sdk/%/package-lock.json
	@scripts/need.sh node
	npm --prefix sdk/$* $(NPM_FLAGS) ci --include=dev
	@touch $@

$(TS)/dist/.built: $(TS)/node_modules/.packages $(wildcard $(TS)/*.json $(TS)/src $(TS)/src/* $(TS)/src/*/* $(TS)/test/*)
	rm -rf $(@D)
	npm --prefix $(TS) run --silent build
	@touch $@

run: ## build, then run everything on this machine; ARGS="--http 127.0.0.1:8081" passes flags
	@$(PROGRESS) "installing PostgreSQL" scripts/need.sh postgres curl
	@scripts/need.sh jq || echo "Only the examples in the manual need jq; continuing." >&2
	@$(MAKE) --no-print-directory build
	@exec $(BIN) up $(ARGS)

install: dashboard manual sdk-packages ## install queengate and queenctl into GOBIN (default ~/go/bin)
	go install ./cmd/...

dist: dashboard manual sdk-packages ## write archives, Debian and SDK packages and checksums to dist/; PLATFORMS="linux/amd64 linux/arm64" (default: this machine's)
	scripts/dist.sh $(PLATFORMS)

# The HTTP contract and logins, the gateway, and the broker with its store.
QUICK_PACKAGES := ./test/e2e/... ./plans ./proxy ./proxy/auth ./controlplane/login ./quota ./tls ./broker ./broker/store ./migrations
SHORT := -short

# A test's build tag decides its group; see docs/testing.md. Many tests wait for leases, so more run at once than there are cores.
test: ## the quick tests of the gateway and the broker, which need only Go, PostgreSQL and Redis; ARGS passes flags to go test
	@$(PROGRESS) "installing PostgreSQL and Redis" scripts/need.sh postgres redis
	@echo "Compiling and running the tests. The first run takes several minutes; later runs reuse its results."
	@PACKAGES="$(or $(PACKAGES),$(QUICK_PACKAGES))" $(PROGRESS) "compiling and running the tests" $(GOTEST) default $(SHORT) -p 3 -parallel 4 $(ARGS)

test/rest: ## the whole default group: all packages, with their slow tests; PACKAGES=./quota selects some
	@$(MAKE) --no-print-directory test PACKAGES="$(or $(PACKAGES),./...)" SHORT=

test/changed: ## the system tests of the areas that have changed; SINCE=COMMIT or AREAS="kafka sdk" selects others
	@scripts/test-changed.sh

check: ## the gate, which every change must pass; docs/testing.md has the release check and the full run
	.ci/run

lint: $(WEB)/node_modules/.all-packages $(APPS)/app.js ## vet, staticcheck, golangci-lint (on changed lines), tsc, ESLint, Prettier, flake8 and mypy
	@scripts/need.sh node20 python-lint
	@$(MAKE) --no-print-directory -j2 lint-go lint-others

# Most of these linters use one core, so they run beside those of Go.
lint-others:
	scripts/npm-check.sh $(WEB)
	scripts/npm-check.sh $(TS)
	$(TS)/node_modules/.bin/prettier --config $(TS)/package.json --check sdk/packaging/*.mjs
	cd $(APPS) && PATH="$(CURDIR)/$(TS)/node_modules/.bin:$$PATH" && eslint -c "$(CURDIR)/$(TS)/eslint.config.js" *.ts && prettier --check *.ts
	PYTHON_MODULES=flake8 scripts/python.sh -m flake8 $$(git ls-files --cached --others --exclude-standard '*.py')
	PYTHON_MODULES=mypy scripts/python.sh -m mypy --strict --config-file sdk/python/mypy.ini sdk/python/queengate

lint-go:
	go vet -tags $(ALL_TAGS) ./...
	$(TOOL) staticcheck -tags $(ALL_TAGS) ./...
	scripts/golangci-lint.sh run --new-from-rev $(LAST_RELEASE) ./...
	go -C test/reliability test -vet=off ./mutant -run TestEveryEditApplies
	cd test/reliability && go vet ./... && go tool -modfile=../../tools/go.mod staticcheck ./... && ../../scripts/golangci-lint.sh run --new-from-rev $(LAST_RELEASE) ./...
	cd test/bench/peerload && go vet ./... && go tool -modfile=../../../tools/go.mod staticcheck ./...

fmt: ## format the code
	$(TOOL) gofumpt -w -extra $$(git ls-files --cached --others --exclude-standard '*.go')

generate: ## regenerate the tables in the manual, the list of exported names and the schema in migrations/schema
	go test ./test/arch -run '^TestReferenceTablesAreUpToDate$$' -update
	go test ./test/arch -run '^TestExportedNamesAreListed$$' -update
	go test ./cmd/queengate -run '^TestTheReferenceOfSettingsIsUpToDate$$' -update
	go test ./plans -run '^TestDashboardLimitsAreUpToDate$$' -update
	go test ./plans -run '^TestManualListsTheBuiltInPlans$$' -update
	go test ./wire -run '^TestManualListsTheQueueOptions$$' -update
	go test ./migrations -run '^TestReadableSchemaIsUpToDate$$' -update

test/help: ## list the targets of further tests and of the benchmarks
	@$(LIST_TARGETS) test/Makefile

include test/Makefile
