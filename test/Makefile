# The targets of further tests and of the benchmarks. The Makefile at the repository's root includes this file, so run them there.

KAFKAJS := test/e2e/testdata/kafka
FRAMEWORKS := sdk/conformance/testdata/frameworks
OTEL := sdk/conformance/testdata/opentelemetry
OAUTH := sdk/conformance/testdata/oauth
CELERY_SUITE := sdk/conformance/testdata/celery-suite
DEBIAN_RELEASE := forky
ADAPTERS := bin/adapters/$(DEBIAN_RELEASE)
PIP := PYTHON_MODULES=pip scripts/python.sh -m pip --quiet --disable-pip-version-check
PIP_INSTALL := $(PIP) install --no-deps --no-compile --root-user-action ignore
SEED_FLAG := $(if $(TEST_SEED),-seed $(TEST_SEED))

.PHONY: sdk-setup browser-setup test-setup long-setup smoke-setup ci-setup apps-setup
.PHONY: test/all test/go test/race test/race-quick test/postgres18 test/smoke test/smoke-go test/smoke-browser
.PHONY: test/system test/system-go test/system-race test/system-browser test/long test/long-go test/long-browser test/long-race
.PHONY: test/sdk test/django test/adapters test/node test/queen test/dotnet test/queen-rust test/celery test/clients test/browser test/e2e test/deploy
.PHONY: rel-test rel rel-jobs rel-ci rel-gateway rel-kafka rel-recovery rel-compare
.PHONY: rel-nightly rel-nightly-1 rel-nightly-2 rel-nightly-3 rel-mutants rel-mutant-tests rel-mutant-runs
.PHONY: compat fuzz bench bench/headline cross record-release verify verify/source

verify compat test-setup smoke-setup test/smoke-go browser-setup rel-ci: export GOFLAGS := $(CHECK_GOFLAGS)
cross verify: export GOGC ?= 400

# What the drivers of the conformance suite need. The packages of sdk/conformance are Deno and Bun.
sdk-setup: sdk-packages $(TS)/dist/.built sdk/conformance/node_modules/.packages
	@scripts/need.sh node20 python pytest curl jq openssl zsh

test/%/node_modules/.packages: test/%/package-lock.json | need-node
	npm --prefix test/$* $(NPM_FLAGS) ci
	@touch $@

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
	@scripts/need.sh postgres redis cc curl jq openssl pgbouncer knot promtool systemd kafka chromium nginx haproxy uwsgi php java

long-setup: test-setup bin/kafka-tools/.packages
long-setup: bin/keycloak/.packages bin/oauth/.packages $(OAUTH)/node_modules/.packages

smoke-setup: $(WEB)/node_modules/.all-packages sdk-setup
	@scripts/need.sh postgres redis knot

# What the gate needs.
ci-setup: smoke-setup $(APPS)/node_modules/.packages
	@scripts/need.sh cc chromium kafka python-lint

test/all: test/rest rel-test test/system test/long ## all three groups, with the SDK, client and browser tests

test/go: test/rest rel-test test/system-go test/long-go ## the same without the browser tests

test/race: ## the default group with the race detector
	@scripts/need.sh postgres redis cc
	$(GOTEST) default -race -p 2 -parallel 4 $(ARGS)
	cd test/reliability && ../../$(GOTEST) default -race

# The packages in which requests share most memory, and cmd/queengate, whose test of tenant isolation runs a gateway and a broker.
RACE_PACKAGES := ./cmd/queengate ./proxy ./proxy/internal/... ./quota ./quota/internal/redispipe ./client
RACE_PACKAGES += ./broker/groupcommit ./broker/park ./broker/internal/batch ./internal/fair ./internal/network/multiplex ./internal/network/netconn
test/race-quick: ## the same for the most concurrent packages, without their slow tests
	@scripts/need.sh postgres redis cc
	PACKAGES="$(RACE_PACKAGES)" $(GOTEST) default -short -race -p 3 -parallel 4 $(ARGS)

test/postgres18: ## the store and migration tests on PostgreSQL 18; needs micromamba
	PACKAGES="./broker/store ./migrations ./internal/pg" scripts/with-postgres.sh 18 $(GOTEST) default -p 3 -parallel 4 $(ARGS)
	PACKAGES="./broker/store ./migrations" scripts/with-postgres.sh 18 $(GOTEST) system -p 2 -parallel 3 $(ARGS)

test/smoke: test/smoke-go test/smoke-browser ## the few system tests of the gate, and the last release's public names

test/smoke-go: smoke-setup
	scripts/compat.sh --last smoke -p 2 -parallel 3 $(ARGS)

test/smoke-browser: browser-setup
	$(NPM) test -- --grep @smoke

test/system: test/system-go test/system-browser ## the tests that start their own servers, need other programs or take much CPU time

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
	scripts/compat.sh compat -parallel 3 $(ARGS)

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
RIVALS = $(if $(findstring -group,$(ARGS)),$(if $(findstring proxies,$(ARGS)),$(EVERY_RIVAL))$(if $(findstring peers,$(ARGS))$(findstring tenants,$(ARGS)), rabbitmq),$(EVERY_RIVAL) rabbitmq)
EVERY_RIVAL := redis nginx haproxy
BENCH_RUNS = $(if $(findstring -group,$(ARGS)),$(findstring $1,$(ARGS)),$1)
bench: $(if $(call BENCH_RUNS,apps)$(call BENCH_RUNS,pipeline)$(call BENCH_RUNS,paths),apps-setup) ## benchmarks against PostgreSQL, other queues and other proxies; ARGS passes flags
	@scripts/need.sh postgres
	@[ -z "$(RIVALS)" ] || scripts/need.sh $(RIVALS) || echo "the bench goes on without the rows of what is missing" >&2
	@[ -z "$(findstring nginx,$(RIVALS))" ] || test/bench/rivals/unpack-lua.sh || echo "the bench goes on without nginx" >&2
	go run ./test/bench $(ARGS)

# $(call HEADLINE,NAME,FLAGS) runs the benchmark, and writes its report to bin/headline.
HEADLINE = $(MAKE) --no-print-directory bench ARGS="$2 -out bin/headline/$1.md $(ARGS)"
# A comma would end an argument of $(call).
WORKER_CASES := noop,10ms,far-10ms
PROXY_CASES := push,limited,forbidden
bench/headline: ## the headline figures of the performance page, as reports in bin/headline
	@scripts/need.sh java rabbitmq nginx haproxy
	rm -rf bin/headline
	mkdir -p bin/headline
	git describe --always --dirty >bin/headline/commit.txt
	$(call HEADLINE,pushes,-group apps -only push -reps 5 -time 2s)
	$(call HEADLINE,jobs,-group apps -only $(WORKER_CASES) -reps 5 -time 2s)
	$(call HEADLINE,peers,-group peers -hex -reps 5 -time 2s)
	$(call HEADLINE,peers-separate,-group peers -only flow -separate -hex -reps 5 -time 2s)
	$(call HEADLINE,pipeline,-group pipeline -reps 3 -time 10s)
	$(call HEADLINE,proxies,-group proxies -only $(PROXY_CASES) -reps 5 -time 2s)
	$(call HEADLINE,handshakes,-group proxies -only handshake -reps 5 -time 2s)
	$(call HEADLINE,kafka,-group kafka -reps 3 -time 2s)

cross: ## check that both programs compile for macOS and linux/arm64, and queenctl for Windows
	for os in darwin linux; do CGO_ENABLED=0 GOOS=$$os GOARCH=arm64 go build -gcflags=all='-N -l -dwarf=false' ./cmd/... || exit; done
	CGO_ENABLED=0 GOOS=windows GOARCH=amd64 go build -trimpath -o /dev/null ./cmd/queenctl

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
