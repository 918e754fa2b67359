# Queengate. `make` prints what there is.

SHELL := /bin/bash
.DEFAULT_GOAL := help
BIN := bin/queengate
TOOL := go tool -modfile=tools/go.mod
TESTENV := scripts/testenv.sh
GOTEST := go test -shuffle=on -vet=off -toolexec="env GOGC=400"
# Many tests wait for leases and outages, so more run at once than there are cores, and the longest packages start first.
SCHEDULE := -p 3 -parallel 4 -timeout 25m ./test/e2e ./broker ./broker/store ./proxy ./quota ./test/e2e/contract
include test/long.mk
# Property tests draw the same cases on every run; RAPID_SEED=0 draws new ones.
export RAPID_SEED ?= 1
# Cases per property. CI draws 100.
export RAPID_CHECKS ?= 30
# By default every process with the race detector sleeps for a second before it exits.
export GORACE ?= atexit_sleep_ms=0
TEST_PROGRAMS := curl jq postgres pgbouncer redis knot promtool kafka
WEB := dashboard/web
KAFKAJS := test/e2e/testdata/kafka
NPM_FLAGS := --no-audit --no-fund --no-update-notifier
NPM := npm --prefix $(WEB) $(NPM_FLAGS)
TS := sdk/typescript
FRAMEWORKS := sdk/conformance/testdata/frameworks
PIP_INSTALL := PYTHON_MODULES=pip scripts/python.sh -m pip install --quiet --no-deps --disable-pip-version-check --root-user-action ignore
SAME_NAME := client/control broker/internal/kafka
ARGS ?=

.PHONY: help build dashboard run install dist cross test test/long test/long-go test/long-browser test/go test/sdk test/clients test/browser test/race test/e2e test/deploy compat fuzz bench
.PHONY: lint fmt generate baseline verify check rel rel-gateway rel-kafka rel-nightly rel-mutants rel-test need-node browser-setup sdk-setup test-setup

help: ## print this help
	@awk -F ':.*## ' '/^[a-z0-9\/-]+:.*## /{printf "  %-12s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

build: ## build queengate and queenctl into bin/, with the dashboard if Node is available
	@$(MAKE) --no-print-directory dashboard || echo "The dashboard was not built; continuing. Everything else works without it." >&2
	go build -o bin/ ./cmd/...

dashboard: $(WEB)/node_modules/.build-packages ## build the dashboard, which the next Go build embeds
	$(NPM) run --silent build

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

$(TS)/dist/.built: $(TS)/node_modules/.packages $(wildcard $(TS)/*.json $(TS)/src $(TS)/src/* $(TS)/test/*)
	rm -rf $(@D)
	npm --prefix $(TS) run --silent build
	@touch $@

# What the drivers of the conformance suite need. The packages of sdk/conformance are Deno and Bun.
sdk-setup: $(TS)/dist/.built sdk/conformance/node_modules/.packages
	@scripts/need.sh node20 python

$(KAFKAJS)/node_modules/.packages: $(KAFKAJS)/package-lock.json | need-node
	npm --prefix $(KAFKAJS) $(NPM_FLAGS) ci
	@touch $@

run: ## build, then run everything on this machine; ARGS="--http 127.0.0.1:8081" passes flags
	@scripts/need.sh postgres curl
	@scripts/need.sh jq || echo "Only the examples in the manual need jq; continuing." >&2
	@$(MAKE) --no-print-directory build
	@exec $(BIN) up $(ARGS)

install: dashboard ## install queengate and queenctl into GOBIN (default ~/go/bin)
	go install ./cmd/...

dist: dashboard $(TS)/dist/.built ## write archives, Debian and SDK packages and checksums to dist/; PLATFORMS="linux/amd64 linux/arm64" (default: this machine's)
	@scripts/need.sh python
	scripts/dist.sh $(PLATFORMS)

cross: ## check that both programs compile for macOS and linux/arm64
	for os in darwin linux; do CGO_ENABLED=0 GOOS=$$os GOARCH=arm64 go build -gcflags=all='-N -l -dwarf=false' ./cmd/... || exit; done

test-setup: $(WEB)/node_modules/.all-packages sdk-setup $(KAFKAJS)/node_modules/.packages
	@scripts/need.sh $(TEST_PROGRAMS) chromium

test: test-setup browser-setup ## the functional tests except the long ones, with a temporary PostgreSQL and Redis and a real browser
	@GOGC=400 QUEENGATE_TEST_SDKS=all QUEENGATE_TEST_BIN="$(CURDIR)/$(BIN)" $(TESTENV) \
		$(MAKE) --no-print-directory --jobs=2 --keep-going --assume-old=browser-setup QUICK=1 test/go test/browser rel-test

test/long: test-setup browser-setup ## the long tests, which test/long.mk lists: simulations, fault scenarios and slow browser tests
	@GOGC=400 QUEENGATE_TEST_BIN="$(CURDIR)/$(BIN)" $(TESTENV) $(MAKE) --no-print-directory --jobs=2 --keep-going test/long-go test/long-browser

test/long-go:
	$(TESTENV) $(GOTEST) -ldflags=-s -p 2 -parallel 4 -timeout 25m -run '$(LONG_TESTS)' $(if $(SCENARIOS),$(SCENARIO_PACKAGES)) $(SIMULATION_PACKAGES)

test/long-browser:
	QUEENGATE_BIN="$(CURDIR)/$(BIN)" $(NPM) test -- --grep '$(LONG_BROWSER)'

# Go relinks a test binary on every run unless -o keeps it. That needs distinct names, so the packages in SAME_NAME run apart.
# The conformance suite runs first: beside two more packages, its hundred concurrent scenarios cannot renew their leases in time.
# nice keeps the single browser from finishing last, with cores idle.
test/go: ## the Go tests, end-to-end and long ones included; needs no Node
	@scripts/need.sh $(TEST_PROGRAMS)
	$(TESTENV) $(GOTEST) -o bin/tests/ -ldflags=-s -parallel 4 -timeout 25m ./sdk/conformance
	$(TESTENV) nice -n 3 $(GOTEST) -o bin/tests/ -ldflags=-s $(if $(QUICK),-skip '$(LONG_TESTS)') \
		$(SCHEDULE) $$(go list ./... | grep -vF $(addprefix -e /,$(SAME_NAME) sdk/conformance))
	$(TESTENV) $(GOTEST) $(patsubst %,./%/...,$(SAME_NAME))

test/sdk: sdk-setup ## the conformance suite for all SDKs, and their packages and guides; ARGS passes flags to go test
	@scripts/need.sh postgres redis
	QUEENGATE_TEST_SDKS=all $(TESTENV) $(GOTEST) ./sdk/conformance $(ARGS)

bin/queen-mq/.packages: $(wildcard sdk/conformance/testdata/queen/*.txt)
	@scripts/need.sh python
	rm -rf $(@D)
	for pins in $^; do $(PIP_INSTALL) --target $(@D)/$$(basename $$pins .txt) -r $$pins || exit; done
	@touch $@

.PHONY: test/queen
test/clients: test/queen
test/queen: bin/queen-mq/.packages ## three releases of Queen's Python SDK; test/clients includes it
	@scripts/need.sh postgres redis
	QUEENGATE_TEST_QUEEN_SDKS="$(CURDIR)/bin/queen-mq" $(TESTENV) $(GOTEST) -parallel 4 -run '^TestQueenSDK$$' ./sdk/conformance $(ARGS)

bin/frameworks/.packages: $(FRAMEWORKS)/requirements.txt
	@scripts/need.sh python
	rm -rf $(@D)
	$(PIP_INSTALL) --target $(@D) -r $<
	@touch $@

bin/kafka-clients/.packages: $(wildcard test/clients/kafka/*)
	@scripts/need.sh java python
	rm -rf $(@D)
	test/clients/kafka/install.sh $(@D)
	@touch $@

test/clients: $(TS)/dist/.built $(FRAMEWORKS)/node_modules/.packages bin/frameworks/.packages bin/kafka-clients/.packages ## the SDKs inside web frameworks and Jest, Kafka's clients, and the comparison with Apache Kafka; it installs them
	@scripts/need.sh postgres redis kafka
	QUEENGATE_TEST_FRAMEWORKS="$(CURDIR)/bin/frameworks" $(TESTENV) $(GOTEST) -parallel 4 -run '^TestFrameworks$$' ./sdk/conformance $(ARGS)
	QUEENGATE_TEST_KAFKA_CLIENTS="$(CURDIR)/bin/kafka-clients" $(TESTENV) $(GOTEST) -parallel 1 -run '^TestKafka(Clients|Oracle)$$' ./test/e2e $(ARGS)

# The browser tests run the dashboard's examples for every SDK.
browser-setup: $(WEB)/node_modules/.all-packages $(TS)/dist/.built
	@scripts/need.sh curl postgres chromium python kafka
	@$(MAKE) --no-print-directory dashboard
	go build -o $(BIN) ./cmd/queengate

test/browser: browser-setup ## the dashboard in Chromium against the real server; ARGS passes flags to Playwright
	QUEENGATE_BIN="$(CURDIR)/$(BIN)" $(NPM) test -- $(if $(QUICK),--grep-invert '$(LONG_BROWSER)') $(ARGS)

# The race detector slows computation tenfold. It therefore leaves bcrypt uninstrumented, skips six long simulations, draws fewer
# property cases, and simulates only fleets of three gateways. make test and test/long run all of them.
RACE := RAPID_CHECKS=15 GOFLAGS="$$(go env GOFLAGS) -gcflags=golang.org/x/crypto/blowfish=-race=false" $(TESTENV) $(GOTEST) -race \
	-skip 'TestNoncesDoNotRepeat|TestRepeatedBodiesOfManySizes|TestAGatewayDies|TestObeyingRetryAfter|TestImpatientClients|TestPredictionMatches|./,_[18]_gateways|././,_[18]_gateways'

# The end-to-end tests start dozens of processes. Tests that run beside them get little CPU time and miss the servers' deadlines,
# so only packages without real-time deadlines do.
RACE_FIRST := test/e2e quota broker/store

test/race: ## the Go tests with the race detector, end-to-end ones included
	@scripts/need.sh cc $(TEST_PROGRAMS)
	$(RACE) -p 2 -parallel 3 -timeout 25m $(addprefix ./,$(RACE_FIRST))
	$(RACE) -p 2 -parallel 4 -timeout 25m ./broker ./sdk/conformance $$(go list ./... | grep -v $(patsubst %,-e '/queengate/%$$',$(RACE_FIRST)))
	cd test/reliability && $(GOTEST) -race -timeout 5m ./...

test/e2e: ## only the end-to-end tests, with the race detector: the real binary, PostgreSQL and sockets
	@scripts/need.sh cc $(TEST_PROGRAMS)
	$(RACE) -timeout 20m ./test/e2e

test/deploy: dist ## the manual's commands on Debian under systemd-nspawn, and the chart with Helm; needs root and micromamba
	scripts/deploytest.sh $(ARGS)

compat: ## check compatibility with every release
	@scripts/need.sh postgres redis knot
	scripts/compat.sh

rel-test: ## the self-tests of the reliability harness (test/reliability, a separate module)
	cd test/reliability && $(GOTEST) -timeout 5m ./...

rel: ## the reliability run: all workloads under injected faults (two minutes); ARGS="-seed 7" repeats one
	@scripts/need.sh postgres
	cd test/reliability && go run ./cmd/rel run $(ARGS)

rel-gateway: ## the same for gateways: limits, tenant isolation and broker pools (five minutes); ARGS="-part ci" runs a subset
	@scripts/need.sh postgres redis haproxy
	cd test/reliability && go run ./cmd/rel gate $(ARGS)

rel-kafka: ## the same for Kafka clients, behind HAProxy (two minutes)
	@scripts/need.sh postgres redis haproxy
	cd test/reliability && go run ./cmd/rel kafka $(ARGS)

rel-nightly: ## the full reliability matrix (over an hour, resumable); ARGS="-parallel 4" runs cells side by side
	@scripts/need.sh postgres
	cd test/reliability && go run ./cmd/rel run -nightly $(ARGS)

rel-mutants: ## check that the tests catch deliberate bugs; ARGS="-only PATTERN" selects some
	@scripts/need.sh postgres redis haproxy
	cd test/reliability && go run ./cmd/rel mutants $(ARGS)

FUZZTIME ?= 10s
fuzz: ## every fuzz target for FUZZTIME (10s)
	@set -euo pipefail; grep -rlE '^func Fuzz' --include='*_test.go' . | xargs -n1 dirname | sort -u | while read -r dir; do \
		grep -hoE '^func Fuzz[A-Za-z0-9_]*' $$dir/*_test.go | cut -d' ' -f2 | while read -r target; do \
			echo "$$dir $$target"; go test -run '^$$' -fuzz "^$$target$$" -fuzztime $(FUZZTIME) $$dir </dev/null; \
		done; \
	done

# What the groups `proxies` and `peers` compare with, when they are asked for.
RIVALS = $(if $(findstring -group,$(ARGS)),$(if $(findstring proxies,$(ARGS)),$(EVERY_RIVAL))$(if $(findstring peers,$(ARGS))$(findstring jobs,$(ARGS))$(findstring tenants,$(ARGS)), rabbitmq),$(EVERY_RIVAL) rabbitmq)
EVERY_RIVAL := redis nginx haproxy caddy
BENCH_SDKS = $(if $(findstring -group,$(ARGS)),$(findstring sdks,$(ARGS)),sdks)
bench: $(if $(BENCH_SDKS),sdk-setup) ## benchmarks against PostgreSQL, other queues and other proxies; ARGS passes flags
	@scripts/need.sh postgres
	@[ -z "$(RIVALS)" ] || scripts/need.sh $(RIVALS) || echo "the bench goes on without the rows of what is missing" >&2
	go run ./test/bench $(ARGS)

lint: $(WEB)/node_modules/.all-packages $(TS)/node_modules/.packages ## vet, staticcheck, golangci-lint (on changed lines), tsc, ESLint, Prettier, flake8 and mypy
	$(NPM) run check
	@scripts/need.sh node20 python-lint
	npm --prefix $(TS) run check
	PYTHON_MODULES=flake8 scripts/python.sh -m flake8 $$(git ls-files --cached --others --exclude-standard '*.py')
	PYTHON_MODULES=mypy scripts/python.sh -m mypy --strict sdk/python/queengate
	go vet -tags compat,deploy ./...
	$(TOOL) staticcheck -tags compat,deploy ./...
	scripts/golangci-lint.sh run ./...
	cd test/reliability && go vet ./... && go tool -modfile=../../tools/go.mod staticcheck ./... && ../../scripts/golangci-lint.sh run ./...
	cd test/bench/peerload && go vet . && go tool -modfile=../../../tools/go.mod staticcheck .

fmt: ## format the code
	$(TOOL) gofumpt -w -extra $$(git ls-files --cached --others --exclude-standard '*.go')

generate: ## regenerate the tables in the manual, the list of exported names and the schema in migrations/schema
	go test ./test/arch -run '^TestReferenceTablesAreUpToDate$$' -update
	go test ./test/arch -run '^TestExportedNamesAreListed$$' -update
	go test ./cmd/queengate -run '^TestTheReferenceOfSettingsIsUpToDate$$' -update
	go test ./plans -run '^TestDashboardLimitsAreUpToDate$$' -update
	$(TESTENV) go test ./plans -run '^TestManualListsTheBuiltInPlans$$' -update
	$(TESTENV) go test ./migrations -run '^TestReadableSchemaIsUpToDate$$' -update

baseline: ## with a release: record its schema and statements, which the next one must not break
	$(TESTENV) go test ./broker/store -run '^TestTheBaselineIsRecorded$$' -baseline $$(git rev-parse --short=7 HEAD)

verify: ## fail when formatting or something generated is stale
	@out=$$($(TOOL) gofumpt -l -extra $$(git ls-files --cached --others --exclude-standard '*.go')); \
		[ -z "$$out" ] || { echo "not formatted, run make fmt:"; echo "$$out"; exit 1; }
	go mod verify
	cd test/reliability && go mod verify
	go test ./cmd/queengate -run '^TestTheReferenceOfSettingsIsUpToDate$$'
	go test ./test/arch

check: ## everything that CI runs
	.ci/run
