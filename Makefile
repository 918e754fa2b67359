# Queengate. `make` prints what there is.

SHELL := /bin/bash
.DEFAULT_GOAL := help
BIN := bin/queengate
TOOL := go tool -modfile=tools/go.mod
GOTEST := scripts/gotest.sh
PROGRESS := scripts/progress.sh
ALL_TAGS := system,long,compat,deploy,django,dotnet,rust,celery,adapters
WEB := dashboard/web
MANUAL := internal/manual/static/dist
KAFKAJS := test/e2e/testdata/kafka
NPM_FLAGS := --no-audit --no-fund --no-update-notifier
NPM := npm --prefix $(WEB) $(NPM_FLAGS)
TS := sdk/typescript
FRAMEWORKS := sdk/conformance/testdata/frameworks
OTEL := sdk/conformance/testdata/opentelemetry
OAUTH := sdk/conformance/testdata/oauth
CELERY_SUITE := sdk/conformance/testdata/celery-suite
DEBIAN_RELEASE := forky
ADAPTERS := bin/adapters/$(DEBIAN_RELEASE)
APPS := test/bench/peerload/apps
PIP := PYTHON_MODULES=pip scripts/python.sh -m pip --quiet --disable-pip-version-check
PIP_INSTALL := $(PIP) install --no-deps --no-compile --root-user-action ignore
LAST_RELEASE := $(lastword $(shell tail -n 1 scripts/releases.txt))
ARGS ?=
SEED_FLAG := $(if $(TEST_SEED),-seed $(TEST_SEED))

.PHONY: FORCE help build dashboard manual sdk-packages run install dist cross compat compat/quick fuzz bench bench/headline
.PHONY: test test/rest test/all test/go test/race test/system test/system-go test/system-browser test/long test/long-go test/long-browser test/long-race
.PHONY: test/race-quick test/system-race test/postgres18 rel-jobs rel-mutant-tests rel-mutant-runs rel-nightly-1 rel-nightly-2 rel-nightly-3
.PHONY: test/sdk test/celery test/django test/adapters test/node test/queen test/queen-rust test/clients test/browser test/e2e test/deploy
.PHONY: lint fmt generate record-release verify verify/source check rel rel-ci rel-gateway rel-kafka rel-recovery rel-compare rel-nightly rel-mutants rel-test need-node apps-setup browser-setup ci-setup long-setup sdk-setup test-setup

# With -trimpath, all checkouts share Go's build cache. Checks get the flags of the tests, and share their packages.
GOFLAGS := $(shell go env GOFLAGS)
export GOFLAGS := $(strip $(GOFLAGS) $(filter-out $(GOFLAGS),-trimpath))
CHECK_GOFLAGS := $(shell scripts/goflags.sh)
lint verify generate compat test-setup browser-setup rel-ci: export GOFLAGS := $(CHECK_GOFLAGS)

# Compilers and linters run faster with less garbage collection.
build cross lint verify: export GOGC ?= 400

help: ## print this help
	@awk -F ':.*## ' '/^[a-z0-9\/-]+:.*## /{printf "  %-15s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

build: ## build queengate and queenctl into bin/, with the dashboard, the manual and the SDK packages if Node is available
	@$(PROGRESS) "building the dashboard, the SDK packages and the manual, which compiles most of the gateway" \
		$(MAKE) --no-print-directory -k -j2 dashboard manual sdk-packages || echo "The dashboard, the manual or the SDK packages were not built; continuing. Everything else works without them." >&2
	@echo "Compiling queengate and queenctl."
	@$(PROGRESS) "compiling queengate and queenctl" go build -o bin/ ./cmd/...

dashboard: dashboard/static/dist/broker.html ## build the dashboard, which the next Go build embeds

# The build writes this file last.
dashboard/static/dist/broker.html: $(WEB)/node_modules/.build-packages $(WEB)/build.js $(WEB)/tsconfig.json $(shell find $(WEB)/src)
	$(NPM) run --silent build

manual: $(MANUAL)/index.html ## build the tenants' manual for /docs/, which the next Go build embeds

# The build writes this file last. Folders are prerequisites too, so that deleting a page counts as a change.
$(MANUAL)/index.html: $(WEB)/node_modules/.build-packages bin/openapi.json $(shell find $(WEB)/manual $(WEB)/src/styles $(WEB)/src/lib docs/guides docs/reference docs/images)
	$(NPM) run --silent build:manual

# Go's cache decides whether the program has changed. The file keeps its time unless its content changes.
bin/openapi.json: FORCE | need-node
	@mkdir -p $(@D)
	@GOOS= GOARCH= go run ./proxy/control/internal/printopenapi > $@.new
	@cmp -s $@.new $@ && rm $@.new || mv $@.new $@

sdk-packages: internal/sdkfiles/static/dist/index.json ## build the npm package, the wheel and the Go source archive, which the next Go build embeds

internal/sdkfiles/static/dist/index.json: sdk/packaging/npm/package.json $(wildcard sdk/python/*.*) $(shell find sdk/python/queengate -name __pycache__ -prune -o -print)
internal/sdkfiles/static/dist/index.json: sdk/packaging/go-sources.txt $(wildcard sdk/packaging/go/*) docs/guides/python.md docs/guides/go-client.md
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

# What the drivers of the conformance suite need. The packages of sdk/conformance are Deno and Bun.
sdk-setup: sdk-packages $(TS)/dist/.built sdk/conformance/node_modules/.packages
	@scripts/need.sh node20 python pytest curl jq openssl zsh

test/%/node_modules/.packages: test/%/package-lock.json | need-node
	npm --prefix test/$* $(NPM_FLAGS) ci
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

cross: ## check that both programs compile for macOS and linux/arm64, and queenctl for Windows
	for os in darwin linux; do CGO_ENABLED=0 GOOS=$$os GOARCH=arm64 go build -gcflags=all='-N -l -dwarf=false' ./cmd/... || exit; done
	CGO_ENABLED=0 GOOS=windows GOARCH=amd64 go build -trimpath -o /dev/null ./cmd/queenctl

bin/queen-mq/.packages: $(wildcard sdk/conformance/testdata/queen/*.txt)
	@scripts/need.sh python
	rm -rf $(@D)
	for pins in $^; do $(PIP_INSTALL) --target $(@D)/$$(basename $$pins .txt) -r $$pins || exit; done
	@touch $@

bin/frameworks/.packages: $(FRAMEWORKS)/requirements.txt
bin/bench-python/.packages: $(APPS)/requirements.txt
bin/opentelemetry/.packages: $(OTEL)/requirements.txt
bin/oauth/.packages: $(OAUTH)/requirements.txt
bin/celery/.packages: sdk/conformance/testdata/celery/requirements.txt
bin/celery/.packages: PIP_INSTALL += --compile # many tests start a worker, and Python may not be allowed to write bytecode
bin/celery-suite/.packages: $(CELERY_SUITE)/requirements.txt
bin/frameworks/.packages bin/bench-python/.packages bin/opentelemetry/.packages bin/oauth/.packages bin/celery/.packages bin/celery-suite/.packages:
	@scripts/need.sh python
	rm -rf $(@D)
	$(PIP_INSTALL) --target $(@D) -r $<
	@touch $@

bin/django/.packages: $(addprefix sdk/conformance/testdata/django/,install.sh requirements.txt)
	rm -rf $(@D)
	$< $(@D)
	@touch $@

$(ADAPTERS)/.packages: cmd/queenctl/testdata/install-frameworks.sh
	rm -rf $(@D)
	$< $(DEBIAN_RELEASE) $(@D)
	@touch $@

# Celery's wheel does not include its tests.
bin/celery-source/.unpacked: $(CELERY_SUITE)/source.txt
	@scripts/need.sh python
	rm -rf $(@D)
	$(PIP) download --no-deps --no-binary celery --dest $(@D) -r $<
	tar -xzf $(@D)/celery-*.tar.gz -C $(@D) --strip-components 1 --no-same-owner
	@touch $@

bin/kafka-tools/.packages: $(wildcard test/clients/kafka-tools/*)
	@scripts/need.sh java rsyslog
	mvn --batch-mode --quiet -f test/clients/kafka-tools dependency:copy-dependencies -DoutputDirectory="$(CURDIR)/$(@D)"
	javac -proc:none -cp "$(@D)/*" -d $(@D) test/clients/kafka-tools/*.java
	@touch $@

bin/keycloak/.packages:
	@scripts/need.sh java
	rm -rf $(@D)
	mvn --batch-mode --quiet dependency:copy -Dartifact=org.keycloak:keycloak-quarkus-dist:26.7.3:tar.gz -DoutputDirectory="$(CURDIR)/$(@D)"
	tar -xzf $(@D)/keycloak-*.tar.gz -C $(@D) --strip-components 1 --no-same-owner
	rm $(@D)/keycloak-*.tar.gz
	@touch $@

bin/kafka-clients/.packages: $(wildcard test/clients/kafka/*)
	@scripts/need.sh java python
	rm -rf $(@D)
	test/clients/kafka/install.sh $(@D)
	@touch $@

# The browser tests run the dashboard's examples for every SDK.
browser-setup: sdk-packages $(WEB)/node_modules/.all-packages $(TS)/dist/.built
	@scripts/need.sh curl jq zsh postgres chromium python kafka
	@$(MAKE) --no-print-directory dashboard manual
	go build -o bin/ ./cmd/...

# What the groups system and long need.
test-setup: $(WEB)/node_modules/.all-packages sdk-setup $(KAFKAJS)/node_modules/.packages
test-setup test/sdk: bin/frameworks/.packages bin/opentelemetry/.packages $(OTEL)/node_modules/.packages $(FRAMEWORKS)/node_modules/.packages
test-setup: bin/queen-mq/.packages bin/celery/.packages bin/kafka-clients/.packages
	@scripts/need.sh postgres redis cc curl jq openssl pgbouncer knot promtool systemd kafka chromium nginx haproxy caddy uwsgi php java

long-setup: test-setup bin/kafka-tools/.packages
long-setup: bin/keycloak/.packages bin/oauth/.packages $(OAUTH)/node_modules/.packages

ci-setup: test-setup
	@scripts/need.sh python-lint

# A test's build tag decides its group; see docs/testing.md. Many tests wait for leases, so more run at once than there are cores.
test: ## the quick tests of the gateway and the broker, which need only Go, PostgreSQL and Redis; ARGS passes flags to go test
	@$(PROGRESS) "installing PostgreSQL and Redis" scripts/need.sh postgres redis
	@echo "Compiling and running the quick tests. The first run takes several minutes; later runs reuse its results."
	@$(PROGRESS) "compiling and running the tests" $(GOTEST) quick -p 3 -parallel 4 $(ARGS)

test/rest: $(if $(PACKAGES),,rel-test) ## the rest of the default group: slow tests, the other packages and the harnesses
	@scripts/need.sh postgres redis
	$(GOTEST) rest -p 3 -parallel 4 $(ARGS)

test/all: test test/rest test/system test/long ## all three groups, with the SDK, client and browser tests

test/go: test test/rest test/system-go test/long-go ## the same without the browser tests

test/race: ## the default group with the race detector
	@scripts/need.sh postgres redis cc
	$(GOTEST) default -race -p 2 -parallel 4 $(ARGS)
	cd test/reliability && ../../$(GOTEST) default -race

# A package counts as concurrent if it imports sync or sync/atomic. These do, but share little memory or are test code.
RACE_EXEMPT := broker/store|migrations|wire|cmd|test|testkit
test/race-quick: ## the same for the concurrent packages and cmd/queengate, which tests tenant isolation
	@scripts/need.sh postgres redis cc
	PACKAGES="./cmd/queengate $$(go list -f '{{.ImportPath}} {{.Imports}}' ./... | awk '/[[ ]sync/ && $$1 !~ "/($(RACE_EXEMPT))(/|$$)" {print $$1}')" $(GOTEST) default -race -p 3 -parallel 4 $(ARGS)

test/postgres18: ## the store and migration tests on PostgreSQL 18; needs micromamba
	PACKAGES="./broker/store ./migrations ./internal/pg" scripts/with-postgres.sh 18 $(GOTEST) default -p 3 -parallel 4 $(ARGS)

test/system: test/system-go test/system-browser ## the tests that start their own servers or need other programs

test/system-go: test-setup
	$(GOTEST) system -p 2 -parallel 3 $(ARGS)

test/system-race: test-setup ## their Go tests with the race detector
	$(GOTEST) system -race -p 2 -parallel 3 $(ARGS)

test/system-browser: browser-setup
	$(NPM) test -- --grep-invert @long

test/long: test/long-go test/long-browser ## outages, failovers, load, simulations, and the slow SDK and browser tests

test/long-go: long-setup
	@scripts/need.sh postfix
	$(GOTEST) long -p 2 -parallel 3 $(ARGS)

test/long-browser: browser-setup bin/keycloak/.packages
	$(NPM) test -- --grep @long

test/long-race: long-setup ## the long Go tests with the race detector
	@scripts/need.sh postfix
	$(GOTEST) long -race -p 1 -parallel 3 $(ARGS)

test/sdk: sdk-setup ## only the conformance suite of the SDKs, and their packages and guides
	@scripts/need.sh postgres
	PACKAGES=./sdk/conformance $(GOTEST) long -run '^Test(Conformance|Tracing|Python|TypeScript|GuidePrograms|FrontPage|Install)' $(ARGS)

test/django: sdk-packages bin/django/.packages ## the backend for Django's tasks; needs micromamba
	@scripts/need.sh postgres curl jq
	$(GOTEST) django $(ARGS)

test/adapters: $(ADAPTERS)/.packages ## the manual's Laravel driver and Rails adapter, with the frameworks of DEBIAN_RELEASE
	@scripts/need.sh postgres openssl nginx
	FRAMEWORK_PROGRAMS=$(CURDIR)/$(ADAPTERS)/bin $(GOTEST) adapters -parallel 3 $(ARGS)

test/node: sdk-setup $(FRAMEWORKS)/node_modules/.packages sdk/conformance/testdata/undici/node_modules/.packages ## the TypeScript SDK on the maintained Node releases; needs micromamba
	@scripts/need.sh postgres
	scripts/test-node.sh $(ARGS)

test/queen: bin/queen-mq/.packages ## only three releases of Queen's Python SDK
	@scripts/need.sh postgres
	PACKAGES=./sdk/conformance $(GOTEST) system -parallel 4 -run '^TestQueenSDK$$' $(ARGS)

.PHONY: test/dotnet
test/dotnet: ## the .NET example of the guide "Any language"; needs the .NET 10 SDK
	@scripts/need.sh postgres redis openssl
	$(GOTEST) dotnet $(ARGS)

test/queen-rust: ## a program with Queen's Rust SDK; needs Rust 1.88 or newer
	@scripts/need.sh postgres cc
	cargo build --locked --manifest-path sdk/conformance/testdata/queen/rust/Cargo.toml --target-dir bin/queen-rust
	$(GOTEST) rust $(ARGS)

test/celery: bin/celery-suite/.packages bin/celery-source/.unpacked ## Celery's own integration tests, with Queengate as broker and result backend
	@scripts/need.sh postgres redis
	$(GOTEST) celery -count 1 -parallel 2 $(ARGS)

test/clients: test-setup bin/kafka-tools/.packages test/queen ## only Queen's SDK, our SDKs inside frameworks, Kafka's clients and tools, and the comparison with Apache Kafka
	PACKAGES="./sdk/conformance ./test/e2e" $(GOTEST) long -run '^Test(Frameworks|KafkaClients|KafkaClientsOnTheFreePlan|KafkaClientRetries|KafkaOracle|KafkaTools)$$' $(ARGS)

test/browser: browser-setup bin/keycloak/.packages ## only the dashboard in Chromium; ARGS passes flags to Playwright
	$(NPM) test -- $(ARGS)

test/e2e: test-setup bin/kafka-tools/.packages ## only the end-to-end tests of all groups, with the race detector
	for group in default system long; do PACKAGES=./test/e2e $(GOTEST) $$group -race $(ARGS) || exit; done

test/deploy: dist ## the manual's commands on Debian under systemd-nspawn, and the chart with Helm; needs root and micromamba
	scripts/deploytest.sh $(ARGS)

compat: sdk-setup ## check compatibility with the last release, and open the stored data of every release
	@scripts/need.sh postgres redis knot curl jq
	scripts/compat.sh $(COMPAT_FLAGS)

compat/quick: ## the same, but with the stored data of only the oldest and the newest
	@$(MAKE) --no-print-directory compat COMPAT_FLAGS=--quick

rel-test: ## the self-tests of the reliability harness (test/reliability, a separate module)
	cd test/reliability && ../../$(GOTEST) default

rel: ## the reliability run: all workloads under injected faults (two minutes); ARGS="-seed 7" repeats one
	@scripts/need.sh postgres
	cd test/reliability && go run ./cmd/rel run $(SEED_FLAG) $(ARGS)

# W12 runs apart, so that its operations do not count towards the minimum that the other workloads must reach.
rel-jobs: ## the same for an unordered queue
	@$(MAKE) --no-print-directory rel ARGS="-workloads W12 -nemeses N1,N3 -load 20s $(ARGS)"

rel-ci: ## the same for both kinds of queue, with a fixed seed and without the rules that have a deadline
	@$(MAKE) --no-print-directory rel TEST_SEED=$(or $(TEST_SEED),1) ARGS="-no-deadlines -workloads W1,W2,W5,W6,W7,W8,W12,W13 $(ARGS)"

rel-gateway: ## the same for gateways: limits, tenant isolation and broker pools (seven minutes); ARGS="-part ci" runs a subset
	@scripts/need.sh postgres redis haproxy
	cd test/reliability && go run ./cmd/rel gate $(SEED_FLAG) $(ARGS)

rel-kafka: ## the same for Kafka clients, behind HAProxy (two minutes)
	@scripts/need.sh postgres redis haproxy
	cd test/reliability && go run ./cmd/rel kafka $(SEED_FLAG) $(ARGS)

# pg_upgrade can reject a minor release that is newer than its own, so both versions come from the same source.
WITH_TWO_MAJORS = $(if $(if $(findstring -faults,$(ARGS)),$(findstring upgrade,$(ARGS)),all),scripts/with-postgres.sh 17 scripts/with-postgres.sh 15)

rel-recovery: $(TS)/dist/.built bin/celery/.packages ## what each fault costs SDK workers and Kafka clients, as a table (needs root and micromamba); ARGS="-faults redis" selects some
	@scripts/need.sh postgres redis haproxy node20 python kafka patroni
	$(WITH_TWO_MAJORS) go -C test/reliability run ./cmd/rel recovery $(ARGS)

rel-compare: $(TS)/dist/.built bin/celery/.packages ## the figures of that table that got worse since the last release; OLD and NEW name other commits
	@scripts/need.sh postgres redis haproxy node20 python kafka patroni
	OLD="$(OLD)" NEW="$(NEW)" $(WITH_TWO_MAJORS) scripts/compare-recovery.sh $(ARGS)

rel-nightly: ## the full reliability matrix (over an hour, resumable); ARGS="-parallel 4" runs cells side by side
	@scripts/need.sh postgres redis faketime
	cd test/reliability && go run ./cmd/rel run -nightly $(SEED_FLAG) $(ARGS)

# A third of the matrix. It gets a new folder, because it would skip the cells that an earlier run has finished.
rel-nightly-1 rel-nightly-2 rel-nightly-3: rel-nightly-%:
	@$(MAKE) --no-print-directory rel-nightly ARGS="-shard $*/3 -repeat 1 -out $$(mktemp -du) $(ARGS)"

rel-mutants: ## check that the tests catch deliberate bugs; ARGS="-only PATTERN" or MUTANTS_SINCE=COMMIT selects some
	@scripts/need.sh postgres redis haproxy faketime
	cd test/reliability && go run ./cmd/rel mutants $(if $(MUTANTS_SINCE),-since $(MUTANTS_SINCE)) $(ARGS)

rel-mutant-tests rel-mutant-runs: rel-mutant-%:
	@$(MAKE) --no-print-directory rel-mutants ARGS="-by $* $(ARGS)"

FUZZTIME ?= 10s
fuzz: ## every fuzz target for FUZZTIME (10s)
	@scripts/need.sh postgres redis
	@set -euo pipefail; grep -rlE '^func Fuzz' --include='*_test.go' . | xargs -n1 dirname | sort -u | while read -r dir; do \
		grep -hoE '^func Fuzz[A-Za-z0-9_]*' $$dir/*_test.go | cut -d' ' -f2 | while read -r target; do \
			echo "$$dir $$target"; go test -run '^$$' -fuzz "^$$target$$" -fuzztime $(FUZZTIME) $$dir </dev/null; \
		done; \
	done

$(APPS)/app.js: $(APPS)/app.ts $(APPS)/paths.ts $(APPS)/pipeline.ts $(APPS)/node_modules/.packages | $(TS)/dist/.built
	$(TS)/node_modules/.bin/tsc -p $(APPS) --noEmitOnError

apps-setup: $(APPS)/app.js bin/bench-python/.packages
	@scripts/need.sh redis

# What the groups `proxies` and `peers` compare with, when they are asked for.
RIVALS = $(if $(findstring -group,$(ARGS)),$(if $(findstring proxies,$(ARGS)),$(EVERY_RIVAL))$(if $(findstring peers,$(ARGS))$(findstring jobs,$(ARGS))$(findstring tenants,$(ARGS)), rabbitmq),$(EVERY_RIVAL) rabbitmq)
EVERY_RIVAL := redis nginx haproxy caddy
BENCH_RUNS = $(if $(findstring -group,$(ARGS)),$(findstring $1,$(ARGS)),$1)
bench: $(if $(call BENCH_RUNS,sdks),sdk-setup) $(if $(call BENCH_RUNS,apps)$(call BENCH_RUNS,pipeline)$(call BENCH_RUNS,paths),apps-setup) ## benchmarks against PostgreSQL, other queues and other proxies; ARGS passes flags
	@scripts/need.sh postgres
	@[ -z "$(RIVALS)" ] || scripts/need.sh $(RIVALS) || echo "the bench goes on without the rows of what is missing" >&2
	go run ./test/bench $(ARGS)

# $(call HEADLINE,NAME,FLAGS) runs the benchmark, and writes its report to bin/headline.
HEADLINE = $(MAKE) --no-print-directory bench ARGS="$2 -out bin/headline/$1.md $(ARGS)"
bench/headline: ## the headline figures of the performance page, as reports in bin/headline
	@scripts/need.sh java rabbitmq nginx
	rm -rf bin/headline
	mkdir -p bin/headline
	git describe --always --dirty >bin/headline/commit.txt
	$(call HEADLINE,pushes,-group apps -only push -reps 5 -time 2s)
	$(call HEADLINE,jobs,-group apps -only noop -reps 9 -time 2s)
	$(call HEADLINE,peers,-group peers -hex -reps 5 -time 2s)
	$(call HEADLINE,peers-separate,-group peers -only flow -separate -hex -reps 5 -time 2s)
	$(call HEADLINE,pipeline,-group pipeline -reps 3 -time 10s)
	$(call HEADLINE,proxies,-group proxies -only push -reps 5 -time 5s)
	$(call HEADLINE,handshakes,-group proxies -only handshake -reps 5 -time 2s)
	$(call HEADLINE,kafka,-group kafka -reps 3 -time 2s)

lint: $(WEB)/node_modules/.all-packages $(APPS)/app.js ## vet, staticcheck, golangci-lint (on changed lines), tsc, ESLint, Prettier, flake8 and mypy
	scripts/npm-check.sh $(WEB)
	@scripts/need.sh node20 python-lint
	scripts/npm-check.sh $(TS)
	$(TS)/node_modules/.bin/prettier --config $(TS)/package.json --check sdk/packaging/*.mjs
	cd $(APPS) && PATH="$(CURDIR)/$(TS)/node_modules/.bin:$$PATH" && eslint -c "$(CURDIR)/$(TS)/eslint.config.js" *.ts && prettier --check *.ts
	PYTHON_MODULES=flake8 scripts/python.sh -m flake8 $$(git ls-files --cached --others --exclude-standard '*.py')
	PYTHON_MODULES=mypy scripts/python.sh -m mypy --strict --config-file sdk/python/mypy.ini sdk/python/queengate
	go vet -tags $(ALL_TAGS) ./...
	$(TOOL) staticcheck -tags $(ALL_TAGS) ./...
	scripts/golangci-lint.sh run --new-from-rev $(LAST_RELEASE) ./...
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

record-release: ## record this commit as a release, and start the version NEXT; see RELEASING.md
	@scripts/need.sh postgres node
	scripts/record-release.sh $(NEXT)

verify: verify/source ## fail when formatting or something generated is stale
	go test ./cmd/queengate -run '^TestTheReferenceOfSettingsIsUpToDate$$'
	go test -count=1 -tags system ./test/arch

# The part of verify that the test groups do not repeat.
verify/source:
	@out=$$($(TOOL) gofumpt -l -extra $$(git ls-files --cached --others --exclude-standard '*.go')); \
		[ -z "$$out" ] || { echo "not formatted, run make fmt:"; echo "$$out"; exit 1; }
	go mod verify
	cd test/reliability && go mod verify

check: ## the checks that a change must pass; docs/testing.md has the release check and the full run
	.ci/run
