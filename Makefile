# Run `make help` to list the targets.
#
# `make run`, `make test` and `make lint` need only Go 1.27 or later. `make compat`, `make bench`, `make campaign`
# and `make verify` also need the languages that CONTRIBUTING.md lists; compat/install.sh installs the rest.

SHELL       := /bin/bash
.SHELLFLAGS := -eu -o pipefail -c
.DEFAULT_GOAL := help

GO          ?= go
PKG         := github.com/felixlog/felix
# Use the same flags for builds, tests and lint, so that they share compiled packages. The binaries are stripped, so
# generating debug information would only take time.
export GOFLAGS += -trimpath -gcflags=all=-dwarf=false
export CGO_ENABLED := 0
# Tests and linters allocate much and keep little. This saves about a sixth of their CPU time, for more memory.
LESS_GC     := GOGC=400
BIN         := bin
VERSION     := $(shell sed -n 's/^const Release = "\(.*\)"/\1/p' internal/version/version.go)
# Markdown files do not make a build dirty, because each campaign changes the ledger.
COMMIT      ?= $(shell git rev-parse --short HEAD 2>/dev/null | sed "s/$$/$$(git diff --quiet HEAD -- ':!*.md' 2>/dev/null || echo -dirty)/")
LDFLAGS     := -s -w -X $(PKG)/internal/version.commit=$(COMMIT)

# `make lint` runs vet. Go caches the result of a package only with these flags, and not with -shuffle or -count.
TESTFLAGS   ?= -vet=off -timeout 20m
# Tests with real nodes spend time waiting for disks and timers, so `make test` runs two per core.
JOBS        ?= $(shell echo $$((2 * $$(getconf _NPROCESSORS_ONLN))))
# The race detector would otherwise wait for a second at the end of each package. It can crash when two threads run
# timers of one synctest bubble at once (https://go.dev/issue/78156), so each package uses one CPU. It still reports
# accesses that are not synchronised.
RACETEST     = $(LESS_GC) CGO_ENABLED=1 GORACE=atexit_sleep_ms=0 $(GO) test $(TESTFLAGS) -race -cpu 1
RUN         ?= .
# The longest packages come first, so that they do not run alone at the end.
PKGS        ?= ./server ./cmd/felixctl/internal/ctl ./...

FUZZTIME    ?= 10s
SEED        ?= 1
STEPS       ?= 20000
KIND        ?= kill
N           ?= 10
PEER        ?= felix
ARGS        ?=
ONLY        ?=
VULNDB      ?=
# Releases are built with this Go, and `make vulncheck` checks it. Go downloads it; "local" is the installed Go.
RELEASE_GO  ?= go$(shell cat deploy/release/go-version)
PLATFORMS   ?= $(foreach os,linux darwin windows,$(os)/amd64 $(os)/arm64)
# The image that the chart in dist/ runs, without its tag.
IMAGE       ?= ghcr.io/felixlog/felix

# Each tool is pinned in a separate module file, which keeps it out of the server's go.mod.
tool         = $(GO) tool -modfile="$(CURDIR)/internal/tools/$(1).mod" $(1)
# All Go files that git does not ignore.
GOFILES      = $$(git ls-files --cached --others --exclude-standard '*.go' ':!*.pb.go' | xargs -r ls 2>/dev/null)

# The packages with generated code.
PROTO        = $$(git ls-files '*.proto' ':!compat' ':!*/testdata/*' | xargs -n 1 dirname | sed 's,^,./,')

# The Go modules under compat. COMPATGO omits librdkafka and the old Sarama, which have no tests of their own.
COMPAT       = $(patsubst %/go.mod,%,$(wildcard compat/go.mod compat/*/go.mod compat/*/*/go.mod))
COMPATGO     = $(filter-out %/rdkafka1 %/rdkafka2 %/oldsarama,$(COMPAT))

.PHONY: help
help: ## List the targets.
	@grep -hE '^[a-z-]+:.*## ' $(MAKEFILE_LIST) | sort | awk 'BEGIN {FS = ":.*## "} {printf "  %-16s %s\n", $$1, $$2}'

.PHONY: build
build: ## Build bin/felix and bin/felixctl: static and stripped.
	@mkdir -p $(BIN)
	@echo 'building felix and felixctl: the first build takes about four minutes on two cores' >&2
	$(GO) build -ldflags '$(LDFLAGS)' -o $(BIN)/ ./cmd/felix ./cmd/felixctl

.PHONY: release
release: build ## Build bin/felix with profile-guided optimisation.
	@echo 'building felix with profile-guided optimisation: the first build takes a few minutes' >&2
	$(GO) build -pgo=cmd/felix/felix.pgo -ldflags '$(LDFLAGS)' -o $(BIN)/ ./cmd/felix

dist image-files vulncheck: export GOTOOLCHAIN = $(RELEASE_GO)

.PHONY: dist
dist: ## Write the archives, packages and chart to dist/, in minutes per platform: make dist PLATFORMS='linux/amd64'.
	GO='$(GO)' VERSION='$(VERSION)' LDFLAGS='$(LDFLAGS)' IMAGE='$(IMAGE)' deploy/release/dist.sh $(PLATFORMS)

# For the build stage of deploy/Dockerfile.
.PHONY: image-files
image-files:
	$(GO) build -pgo=cmd/felix/felix.pgo -ldflags '$(LDFLAGS)' -o $(BIN)/ ./cmd/felix ./cmd/felixctl
	cp LICENSE $(BIN)
	GO='$(GO)' deploy/release/notices.sh ./cmd/felixctl ./cmd/felix >$(BIN)/THIRD_PARTY_NOTICES

.PHONY: run
run: build ## Start one node: Kafka on 127.0.0.1:9092, metrics on 127.0.0.1:8180, data in ./data.
	exec ./$(BIN)/felix serve

.PHONY: cluster
cluster: build ## Start three nodes: Kafka on 127.0.0.1:9092 to 9094, data in ./data.
	exec ./$(BIN)/felix cluster --nodes 3 $(ARGS)

.PHONY: demo-consistency
demo-consistency: build ## Apply the same fault to a Leader and a Quorum stream, and explain the outcome.
	@internal/tools/demo-consistency.sh $(BIN)

.PHONY: test
test: ## Run the quick test suite and the fuzz corpora, with fixed seeds, except for unchanged packages. It needs only Go.
	$(LESS_GC) $(GO) test $(TESTFLAGS) -short -p $(JOBS) -parallel $(JOBS) -run '$(RUN)' $(PKGS)

# The packages whose own goroutines share state. The others start none, or only use these through whole nodes.
CONCURRENT = ./auth/access ./broker/... ./cache/... ./client ./controller/... ./felixproto ./felixproto/internal/... \
  ./felixproto/transport ./groups ./queue ./queue/schedule ./queue/service ./httpproto ./sqsproto ./internal/budget \
  ./internal/network/... ./internal/objectstore ./internal/pace ./internal/peer ./internal/rpc ./internal/stall ./kafkaproto \
  ./log ./log/journal ./log/redo ./mirror ./replica/projection ./replica/transport ./tier ./txn
# The tests in which whole nodes start and stop while they serve.
LIFECYCLE  = Restart|Shutdown|Close|Member

.PHONY: test-race
test-race: ## Run the quick tests of the concurrent packages, or of PKGS, with the race detector. It needs a C compiler.
ifeq ($(origin PKGS),file)
	$(RACETEST) -short -p $(JOBS) -run '$(RUN)' $(CONCURRENT)
	$(RACETEST) -short -run '$(LIFECYCLE)' ./server
else
	$(RACETEST) -short -p $(JOBS) -run '$(RUN)' $(PKGS)
endif

# Every client library produces, consumes, joins a group, runs transactions and survives a failover.
CLIENT_TESTS = ContainerWithSASL.*|JavaFindsTopicsByPatternAndID|CodecMatrix|IdempotentProducer|GroupOfMixedClients|Transactions|Failover|Cluster(Routing|Failover)|ClientFollows.*

.PHONY: test-clients
test-clients: build ## Run the main tests of real Kafka and native clients against three nodes, and boto3 and Celery.
	compat/install.sh clients
	PEER=felix PEER_NODES=3 $(GO) -C compat test -vet=off -count=1 -p 1 -run '^Test($(CLIENT_TESTS))$$' \
	  ./clients ./raw ./native
	$(GO) -C compat test -vet=off -count=1 -short ./sqs

.PHONY: test-alloc
test-alloc: ## Run the allocation tests without the race detector.
	$(GO) test -run Alloc $$(git grep -l '^func Test.*Alloc' -- '*_test.go' ':!compat' | xargs dirname | sort -u | sed 's,^,./,')

# The tests of compat/deploy run the Testcontainers program, because it needs a container engine.
.PHONY: test-harness
test-harness: build ## Test the compat harness, client agents, campaigns and benchmark tools.
	$(GO) -C compat test -count=1 ./harness/... ./campaign/... # they read files of other modules
	for m in $(filter-out compat %/testcontainers,$(COMPATGO)); do $(GO) -C $$m test ./...; done

.PHONY: check
check: lint test ## Lint, then test.

VERIFY = vulncheck test-harness verify-full verify-race verify-fuzz compat

.PHONY: verify
verify: ## Run the slow and the randomised checks that CI leaves out, except for the campaigns. It needs root.
	@failed=; for target in $(VERIFY); do $(MAKE) $$target || failed+=" $$target"; done; \
	  [ -z "$$failed" ] || { echo "verify: failed:$$failed"; exit 1; }

.PHONY: verify-full
verify-full: ## Run all tests, also the slow ones, at their full size.
	$(LESS_GC) $(GO) test $(TESTFLAGS) -run '$(RUN)' $(PKGS)

.PHONY: verify-race
# make prints the command, and with it the seed.
verify-race: SEED := $(shell date +%s)
verify-race: ## Run all tests with the race detector, in random order and with new seeds; the largest at a reduced size.
	FELIX_SIM_SEED=$(SEED) FELIX_SIM_SEEDS=4 $(RACETEST) -shuffle=$(SEED) -timeout 60m -p $(JOBS) -run '$(RUN)' $(PKGS)

.PHONY: verify-fuzz
verify-fuzz: ## Run every fuzz target for two seconds.
	$(MAKE) fuzz FUZZTIME=2s

.PHONY: lint
lint: ## Check formatting, go.mod, generated code, vet and the linters. It needs only Go.
	@echo 'lint: formatting'
	@unformatted=$$($(call tool,gofumpt) -l -extra $(GOFILES)); \
	  [ -z "$$unformatted" ] || { printf 'not gofumpt-clean (run make fmt):\n%s\n' "$$unformatted"; exit 1; }
	@unsorted=$$($(call tool,gci) list -s standard -s default -s 'prefix($(PKG))' --custom-order $(GOFILES)); \
	  [ -z "$$unsorted" ] || { printf 'imports not sorted (run make fmt):\n%s\n' "$$unsorted"; exit 1; }
	@echo 'lint: go.mod'
	@$(GO) mod tidy -diff
	@for m in $(COMPAT); do $(GO) -C $$m mod tidy -diff; done
	@echo 'lint: generated code' # the generators of pages are tests
	@before=$$(git diff | git hash-object --stdin); $(GO) generate -run protogen $(PROTO); \
	  after=$$(git diff | git hash-object --stdin); \
	  [ "$$before" = "$$after" ] || { echo 'make generate changes files: commit the result'; git diff --stat; exit 1; }
	@echo 'lint: golangci-lint, including vet'
	@$(LESS_GC) $(call tool,golangci-lint) run ./...
	@echo 'lint: types on Windows, on Linux for Arm, and on macOS with the tests'
	@$(LESS_GC) $(GO) run ./internal/tools/typecheck -platforms windows/amd64 ./cmd/felixctl
	@$(LESS_GC) $(GO) run ./internal/tools/typecheck -platforms linux/arm64 ./cmd/felix
	@$(LESS_GC) $(GO) run ./internal/tools/typecheck -platforms darwin/arm64 -test ./...

.PHONY: lint-compat
# rdkafka1 is complete only with the files of rdkafka2, which the installation adds to a copy of it.
lint-compat: ## Run the linters on the modules under compat and on all scripts, and check the pages of the client results.
	@[ -d compat/.cache/rdkafka1 ] || compat/install.sh clients
	@linter=$$($(GO) tool -n -modfile=internal/tools/golangci-lint.mod golangci-lint); \
	  for m in $(subst clients/rdkafka1,.cache/rdkafka1,$(COMPAT)) internal/tools/protogen; do \
	    echo "lint: $$m"; \
	    (cd $$m && $(LESS_GC) CGO_ENABLED=$$([[ $$m == *rdkafka* ]] && echo 1 || echo 0) "$$linter" run -c "$(CURDIR)/.golangci.yml" ./...) || failed=1; \
	  done; [ -z "$${failed:-}" ]
	@echo 'lint: scripts'
	@internal/tools/lint-scripts.sh
	@$(GO) -C compat test -vet=off -run '^TestDocuments$$' ./clients/report

.PHONY: vulncheck
vulncheck: ## Check the dependencies and RELEASE_GO for known vulnerabilities: make vulncheck VULNDB=URL|module.
	@GO='$(GO)' internal/tools/vulncheck.sh '$(VULNDB)'

.PHONY: fmt
fmt: ## Format all Go files.
	@$(call tool,gofumpt) -w -extra $(GOFILES)
	@$(call tool,gci) write -s standard -s default -s 'prefix($(PKG))' --custom-order $(GOFILES)

.PHONY: generate
# Most generators are tests.
generate: GOFLAGS += -vet=off
generate: ## Rewrite the generated parts of docs/ and code.
	@$(GO) generate ./...
	@for m in $(COMPAT); do $(GO) -C $$m generate ./...; done

.PHONY: tidy
tidy: ## Tidy every module file.
	$(GO) mod tidy
	@for m in $(COMPAT); do $(GO) -C $$m mod tidy; done

.PHONY: sim
sim: ## Run the seeded simulations: make sim SEED=7 STEPS=100000.
	FELIX_SIM_SEED=$(SEED) FELIX_SIM_STEPS=$(STEPS) $(GO) test -count=1 -timeout 0 -run '^TestSim' ./...

.PHONY: fuzz
fuzz: ## Run every fuzz target in turn for FUZZTIME each: make fuzz FUZZTIME=10m.
	@GO='$(GO)' internal/tools/fuzz.sh '$(FUZZTIME)'

.PHONY: compat
compat: build ## Run real clients and applications against a server: make compat PEER=felix|kafka|host:port.
	compat/install.sh
	cd compat && PEER='$(PEER)' $(GO) test -count=1 -timeout 30m -run '$(RUN)' ./raw/... ./clients/...
	cd compat && PEER='$(PEER)' $(GO) test -count=1 -timeout 30m -p 1 -run '$(RUN)' ./streams/... ./connect/... ./native/... ./goclient/... ./queues/... ./schemas/... ./http/... ./sqs/... ./exhaustion/... ./production/... ./zones/... ./tour/... ./deploy/... ./backup/... ./tiered/... ./mirror/... ./console/...
	cd compat && PEER='$(PEER)' $(GO) test -count=1 -timeout 30m -parallel 8 -run '$(RUN)' ./slowlink/...
	cd compat && $(GO) test -count=1 -timeout 30m -run '$(RUN)' ./postgres/...

.PHONY: test-kubernetes
test-kubernetes: build ## Test the Helm chart on a private Kubernetes cluster (needs root), or on KUBE_CONTEXT; see deploy/release/README.md.
	$(if $(KUBE_CONTEXT),,compat/install.sh kubernetes)
	cd compat && FELIX_TEST_KUBERNETES=1 $(GO) test -count=1 -timeout 40m -parallel 4 -v -run '$(RUN)' ./kubernetes

.PHONY: bench
bench: release ## Run benchmarks and update docs/benchmarks.md: make bench ARGS='-bench startup,native-fanout'.
	cd compat/bench && $(GO) run . $(ARGS)

.PHONY: campaign
campaign: build ## A campaign: make campaign KIND=kill|disk|cluster|moves|resize|upgrade|maintenance|mirror|failover|scale|kafka-programs|[cache|txn]sim|[cluster-]mutants|neighbours|groups|soak|streams[-eos]|connect[-eos]|flink|fuzz N=200 SEED=1; soak, fuzz: N minutes.
	$(if $(filter sim mutants cluster-mutants failover scale neighbours fuzz,$(KIND)),,compat/install.sh $(filter flink,$(KIND)))
	cd compat && $(GO) run ./campaign -kind '$(KIND)' -n '$(N)' -seed '$(SEED)' $(ARGS)

.PHONY: release-check
release-check: build ## Run the short campaigns that have not passed with this code, or ONLY=kill,disk. It needs root.
	compat/install.sh
	compat/install.sh flink
	cd compat && $(GO) run ./campaign -kind release -only '$(ONLY)'

.PHONY: cover
cover: ## Write a coverage report to cover.html.
	$(GO) test -coverprofile=cover.txt -coverpkg=./... ./...
	$(GO) tool cover -html=cover.txt -o cover.html
	@$(GO) tool cover -func=cover.txt | tail -1

.PHONY: clean
clean: ## Remove build output, but not the data directory.
	rm -rf $(BIN) dist cover.txt cover.html
