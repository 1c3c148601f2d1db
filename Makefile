# Targets for developers. `make help` lists the common ones, and `make help-all` lists all.
SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help

export GO ?= go
# Without cgo, the programs run on any Linux, and all targets share one set of compiled packages.
export CGO_ENABLED ?= 0
# Version that the binaries report. A release build is made at a tag.
VERSION ?= $(shell git describe --tags --always --dirty 2>/dev/null || echo unknown)
# Leaving out debug information makes the programs a third smaller. Stack traces stay complete.
# The compiler still writes it: with -gcflags=all=-dwarf=false here, a plain `go test` would compile everything again.
LDFLAGS := -s -w -X main.version=$(VERSION)
# The compiler and the linker collect garbage only near 1 GiB, which saves CPU time. Their output is the same.
FAST_COMPILER := -toolexec 'env GOGC=off GOMEMLIMIT=1GiB'

# A package whose tests take longer is assumed to hang. On two slow, busy cores, test/e2e takes about half of it.
TEST_TIMEOUT ?= 60m
# More flags for `go test`, such as -count=1 or -v.
TEST_FLAGS ?=
# The first tier skips every test of these packages, so it does not build their test binaries. test/repo checks the list.
E2E_ONLY := ./agent/hook/probe ./cmd/bizra-hook ./cmd/bizra/internal/cli ./cmd/bizra/internal/service ./node/dev ./node/integration ./node/ui ./storage/integration ./test/e2e
FIRST_TIER = $(filter-out $(E2E_ONLY),$(patsubst github.com/bizra/bizra/%,./%,$(shell $(GO) list -e -find ./...)))
# test/e2e mostly waits, so it starts first and other packages compile meanwhile.
TEST_PACKAGES = $(if $(filter 1,$(BIZRA_E2E)),./test/e2e ./...,$(FIRST_TIER))
# The first tier has small heaps, and collects garbage less often. In the second, the programs under test would inherit that.
TEST_ENV = $(if $(filter 1,$(BIZRA_E2E)),,GOGC=400)
# What `make test-all` runs, one after the other.
TEST_ALL ?= lint docs test-sdk $(addprefix check-,browser lake archive timed gates modules mcp chart monitoring model twins inference processors faults drills upgrade race fuzz cover)
# The other modules that `make lint` checks. The linter compiles their dependencies.
LINT_MODULES ?= storage/lake test/bench deploy/monitoring test/e2e/services
# `make check-upgrade` starts from the last release. This commit is 0.1.0.
UPGRADE_FROM ?= ef5e90c38
export TEST_TIMEOUT TEST_FLAGS UPGRADE_FROM
# The benchmarks that `make bench` runs.
WHAT ?= micro etcd
# The platforms for which `make release` and `make packages` build.
PLATFORMS ?= linux/amd64 linux/arm64 darwin/amd64 darwin/arm64
# Compiling GoReleaser takes many minutes. If you have installed it, say GORELEASER=goreleaser.
GORELEASER ?= $(GO) run github.com/goreleaser/goreleaser/v2@v2.17.0
# How `make image` builds an image. The format OCI has no place for the health check.
BUILD_IMAGE ?= $(if $(shell command -v buildah),buildah build --format docker,docker build)
# The certificate authorities that the image of bizra-lake trusts, for S3 and catalogs.
CA_BUNDLE ?= $(firstword $(wildcard /etc/ssl/certs/ca-certificates.crt /etc/pki/tls/certs/ca-bundle.crt) /etc/ssl/cert.pem)

# The tools have a module of their own, so that their requirements are not ours.
TOOL := $(GO) tool -modfile=test/tools/go.mod

# The targets that `make help` lists, in this order.
COMMON_TARGETS := demo build install up test test-e2e lint docs clean help-all
# Prints each target that has a ## comment.
LIST_TARGETS := awk -F ':.*\#\# ' '/^[a-z0-9%-]+:.*\#\# / {sub("%", "NAME", $$1); printf "  %-18s %s\n", $$1, $$2}' Makefile

.PHONY: help help-all
help: ## List the common targets
	@for target in $(COMMON_TARGETS); do $(LIST_TARGETS) | grep "^  $$target "; done

help-all: ## List all targets, checks and benchmarks
	@$(LIST_TARGETS)
	@for kind in check bench; do echo; awk -F '[)] ## ' -v kind=$$kind \
		'NF == 2 {printf "  %-18s %s\n", (kind == "check" ? "check-" : "bench WHAT=") $$1, $$2}' test/tools/$$kind.sh; done

.PHONY: build
build: ## Build the binaries into bin/ (except bizra-lake)
	@mkdir -p bin
	@scripts/compile.sh $(FAST_COMPILER) -ldflags '$(LDFLAGS)' -o bin/ ./cmd/...

.PHONY: build-lake
# It comes second, because it shares many packages with the other programs.
build-lake: build ## Also build bizra-lake, a separate module with large dependencies
	@MODULE=storage/lake scripts/compile.sh $(FAST_COMPILER) -ldflags '$(LDFLAGS)' -o '$(CURDIR)/bin/' ./cmd/bizra-lake

.PHONY: build-repeatable
build-repeatable: ## Build bin/bizra-sim-repeatable, a deterministic simulator for debugging
	@scripts/repeatable/build.sh

.PHONY: install install-lake uninstall
install: build ## Install the binaries on your PATH, or in BINDIR=DIR
	@scripts/install.sh install '$(BINDIR)'

install-lake: build-lake ## Install bizra-lake on your PATH
	@scripts/install.sh install-lake '$(BINDIR)'

uninstall: ## Remove the installed binaries
	@scripts/install.sh uninstall '$(BINDIR)'

.PHONY: up
up: build ## Build bizra and guard your coding agents (`bizra up`)
	@bin/bizra up $(UP_FLAGS)

# The tests that block a commit draw the same random cases at every run, so only a change can make them fail. `make test-all` draws new ones.
test test-e2e check-main-e2e check-race-core: export RAPID_SEED ?= 1

.PHONY: test
# The first step compiles most dependencies and shows its progress. `make lint` runs vet.
test: ## Run the unit and simulation tests
	@scripts/compile.sh $(FAST_COMPILER) ./node $(E2E_ONLY)
	@echo "Running the tests. Each package prints a line when it finishes. The first run takes several minutes."
	@$(TEST_ENV) scripts/test.sh $(FAST_COMPILER) -vet off -timeout $(TEST_TIMEOUT) $(TEST_FLAGS) $(TEST_PACKAGES)

.PHONY: test-e2e
test-e2e: ## Also run the end-to-end tests, with real processes
	@BIZRA_E2E=1 $(MAKE) --no-print-directory test

.PHONY: test-sdk
test-sdk: build ## Test the SDKs and `bizra mcp` with the real frameworks (requires Python with venv, and npm)
	@test/tools/sdk.sh

.PHONY: test-all
test-all: ## Run all tests; takes hours on an idle machine (`.ci/run test-all` installs the prerequisites)
	@failed=; for target in $(TEST_ALL); do echo "== $$target"; $(MAKE) --no-print-directory $$target || failed="$$failed $$target"; done; \
	if [ -n "$$failed" ]; then echo "failed:$$failed" >&2; exit 1; fi

check-%: ## Run one of the slow or tool-dependent checks listed below
	@test/tools/check.sh $* $(FLAGS)

.PHONY: bench
bench: ## Run benchmarks from the list below (default: WHAT='micro etcd')
	@for what in $(WHAT); do test/tools/bench.sh $$what $(FLAGS); done

# actionlint would also use shellcheck and pyflakes where they are installed, so its result would depend on the machine.
.PHONY: lint
lint: ## Run the linters
	$(GO) tool -modfile=test/tools/actionlint.mod actionlint -shellcheck= -pyflakes=
	$(TOOL) golangci-lint run ./...
	for module in $(LINT_MODULES); do $(GO) -C $$module tool -modfile='$(CURDIR)/test/tools/go.mod' golangci-lint run ./...; done
	$(GO) run ./test/detlint ./fsm/... ./protocol/... ./governance/... ./internal/enum ./internal/exact ./pci/...

.PHONY: fmt
fmt: ## Format the Go files
	$(TOOL) golangci-lint fmt ./...

.PHONY: docs docs-generate
docs: ## Build the searchable manual into bin/manual/
	@python3 scripts/manual/build.py

# One package runs at a time, because some of them write parts of the same page.
docs-generate: ## Regenerate the reference pages: help, configuration, rules, errors, metrics and HTTP API
	$(GO) test -vet off -p 1 -run 'Document$$|^TestDocument|^TestOpenAPI$$' \
		./pci ./fsm ./protocol/certificate ./p2p ./gossip ./node/api ./sim/scale ./cmd/bizra ./cmd/bizra-sim/... ./test/repo -rewrite
	$(GO) -C storage/lake test -vet off -run '^TestHelpDocument$$' ./cmd/bizra-lake -rewrite

.PHONY: image
image: PLATFORMS = linux/$(shell $(GO) env GOARCH)
# The folder has the layout that GoReleaser gives to the same Dockerfile.
image: ca-bundle notices ## Build the container images localhost/bizra, localhost/bizra-sim and localhost/bizra-lake (requires buildah or docker)
	@rm -rf bin/image && mkdir -p bin/image/deploy/docker && cp -r deploy/docker/home bin/image/deploy/docker/
	mkdir bin/image/dist-files && cp dist-files/{ca-certificates.crt,THIRD_PARTY_NOTICES} bin/image/dist-files/
	cp LICENSE bin/image/
	GOOS=linux $(GO) build -trimpath -ldflags '$(LDFLAGS)' -o bin/image/linux/$$($(GO) env GOARCH)/ ./cmd/bizra ./cmd/bizra-sim
	$(BUILD_IMAGE) --build-arg TARGETPLATFORM=linux/$$($(GO) env GOARCH) -t localhost/bizra -f deploy/docker/Dockerfile bin/image
	$(BUILD_IMAGE) --build-arg TARGETPLATFORM=linux/$$($(GO) env GOARCH) -t localhost/bizra-sim -f deploy/docker/sim.Dockerfile bin/image
	GOOS=linux $(GO) build -C storage/lake -trimpath -ldflags '$(LDFLAGS)' -o '$(CURDIR)'/bin/image/linux/$$($(GO) env GOARCH)/ ./cmd/bizra-lake
	$(BUILD_IMAGE) --build-arg TARGETPLATFORM=linux/$$($(GO) env GOARCH) -t localhost/bizra-lake -f deploy/docker/lake.Dockerfile bin/image

.PHONY: ca-bundle
ca-bundle:
	@mkdir -p dist-files && install -m 644 '$(CA_BUNDLE)' dist-files/ca-certificates.crt

.PHONY: notices
notices: ## Collect the licenses and notices of all dependencies in dist-files/THIRD_PARTY_NOTICES
	PLATFORMS='$(PLATFORMS)' scripts/licenses/notices.sh dist-files/THIRD_PARTY_NOTICES cmd/bizra* storage/lake/cmd/bizra-lake

.PHONY: packages npm-package
packages: ## Build the SDKs' wheels and npm packages for Linux and macOS into bin/packages (requires pip and npm)
	@rm -rf bin/packages
	for kind in wheel npm; do GOFLAGS=-trimpath scripts/packages.sh $$kind bin/packages $(PLATFORMS); done

npm-package: ## Build the npm package for this machine, as bin/bizra.tgz
	@rm -rf bin/npm && scripts/packages.sh npm bin/npm && mv bin/npm/*.tgz bin/bizra.tgz && rmdir bin/npm

.PHONY: release
# GoReleaser has no option for the platforms, so it gets a changed copy of its configuration.
release: ## Build the archives, deb and rpm packages, wheels and npm packages into dist/, and publish nothing (requires pip and npm; PLATFORMS=linux/amd64 for one)
	@mkdir -p bin
	sed "s/targets: .*/targets: [$$(echo $(PLATFORMS) | tr '/ ' '_,')]/" .goreleaser.yaml >bin/goreleaser.yaml
	$(GORELEASER) release --config bin/goreleaser.yaml --snapshot --clean --skip docker --timeout 3h $(RELEASE_FLAGS)
	cp bin/packages/* dist/

.PHONY: demo
# The auditor gives a first result after a sixth of the compile time, and bizra reuses its packages.
demo: ## Approve, pay and verify a refund; join a node, kill a leader, run a simulation
	@scripts/compile.sh $(FAST_COMPILER) -ldflags '$(LDFLAGS)' -o bin/ ./examples/auditor
	@echo "Who allowed this refund? An auditor verifies a recorded one offline:"
	@cd examples/auditor/sample && '$(CURDIR)/bin/auditor' refund.json
	@echo 'With the amount changed from $$900 to $$90, it fails:'
	@! sed 's/:900,/:90,/' examples/auditor/sample/refund.json | \
		bin/auditor -federation examples/auditor/sample/federation.json /dev/stdin 2>&1 | cut -d : -f 2
	@echo "Next, twelve real nodes will produce such a proof."
	@NEWS='Compiling bizra.' scripts/compile.sh $(FAST_COMPILER) -ldflags '$(LDFLAGS)' -o bin/ ./cmd/bizra ./test/demo
	@bin/demo nice $(GO) build $(FAST_COMPILER) -ldflags '$(LDFLAGS)' -o bin/ ./cmd/bizra-sim

.PHONY: clean
clean: ## Remove build output
	rm -rf bin dist dist-files
