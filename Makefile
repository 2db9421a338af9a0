# scstore. `make help` lists the targets; .ci/run calls `make ci` and nothing else.
SHELL       := bash
.SHELLFLAGS := -eu -o pipefail -c
GO          ?= go
TOOL        := $(GO) tool -modfile=internal/tools/go.mod
PKGS        ?= ./...
FUZZTIME    ?= 5s
PARTS       ?= test-all
SEEDS       ?= 20000
SEED        ?= 0
PREFIX      ?= /usr/local
ARCHS       ?= amd64 arm64
COMMIT      ?= $(shell git rev-parse --short HEAD 2>/dev/null)
LDFLAGS     := -s -w -X main.commit=$(shell git rev-parse --short HEAD 2>/dev/null || echo unknown)
# Only lines that have changed since this commit have to fit a screen. A shallow clone checks its uncommitted ones.
WIDTH_SINCE ?= $(shell git rev-parse -q --verify 'a6489157^{commit}' || echo HEAD)
TESTRUN     := $(GO) run ./internal/testrun -seed=$(SEED) -packages='$(PKGS)'

# Program, tests and linters are built alike, so that the dependencies are compiled once.
export CGO_ENABLED := 0
export GOFLAGS     := $(shell $(GO) env GOFLAGS) -trimpath

# scripts/install-tools puts programs from conda-forge there.
export PATH := $(PATH):$(CURDIR)/build/conda/bin

.PHONY: help
help: ## list targets
	@grep -hE '^[a-z0-9-]+:.*## ' $(MAKEFILE_LIST) | sed -E 's/:.*## /\t/' | expand -t 14

.PHONY: build
build: ## build the static binary bin/scstore
	$(GO) build -ldflags '$(LDFLAGS)' -o bin/scstore ./cmd/scstore

.PHONY: install
install: build ## install the program, its manual and its service below PREFIX (/usr/local); DESTDIR works
	scripts/install bin/scstore '$(PREFIX)' '$(DESTDIR)'

.PHONY: deb
deb: build ## build Debian packages for ARCHS (amd64 arm64) in build/
	LDFLAGS='$(LDFLAGS)' scripts/deb $(ARCHS)

.PHONY: fmt
fmt: ## format the code and use current idioms
	$(TOOL) golangci-lint fmt
	$(GO) fix $(PKGS)

.PHONY: lint
lint: ## golangci-lint with vet and the width of changed lines, go fix -diff, go mod tidy -diff
	$(TOOL) golangci-lint run $(PKGS)
	$(TOOL) golangci-lint run --enable-only lll --new-from-rev $(WIDTH_SINCE) $(PKGS)
	$(GO) fix -diff $(PKGS)
	$(GO) mod tidy -diff

.PHONY: apicheck
apicheck: ## compare the public Go packages with the recorded ones of each release
	$(GO) run ./internal/apicheck

.PHONY: tools
tools: ## install the programs that the tests need
	scripts/install-tools

# Linting the importers of a changed package too would take three minutes, and .ci/run does that. Without changes all packages are linted.
CHANGED_FILES = $(shell git diff --name-only $$(git merge-base HEAD '@{upstream}' 2>/dev/null || echo HEAD); git ls-files -o --exclude-standard)
CHANGED_DIRS  = $(abspath $(dir $(filter %.go,$(CHANGED_FILES))))
CHANGED_PKGS  = $(filter $(CHANGED_DIRS),$(shell $(GO) list -e -f '{{.Dir}}' $(PKGS)))

.PHONY: check
check: ## lint the changed packages, and run the quick tests that they can affect and that need no whole host
	$(MAKE) lint PKGS='$(or $(CHANGED_PKGS),$(PKGS))'
	$(TESTRUN) check

.PHONY: test
test: tools ## run the quick tests, with fixed seeds
	$(TESTRUN) test

.PHONY: test-all
test-all: tools ## run all tests but those of soak, or only PARTS, with a new seed or SEED
	$(TESTRUN) $(PARTS)

.PHONY: race
race: tools ## run the unit tests with the race detector and the costly invariants
	$(TESTRUN) race

.PHONY: sim
sim: ## run SEEDS simulations, or replay the one of SEED with a trace
	$(GO) test ./sim -count=1 -v -run Promises -sim.seeds=$(SEEDS) -sim.seed=$(SEED) -timeout=60m

.PHONY: fuzz
fuzz: ## run each fuzz target for FUZZTIME
	scripts/fuzz $(FUZZTIME) $(PKGS)

.PHONY: e2e
e2e: tools ## run the tests of whole hosts with qemu, libnbd and fio
	$(TESTRUN) e2e

.PHONY: e2e-qemu10
e2e-qemu10: tools ## run the tests of VMs with QEMU 10, as Debian 13 has it
	scripts/with-qemu10 $(TESTRUN) e2e-vms

.PHONY: soak
soak: tools ## run the measurements, fail points and foreign suites (build tag soak): hours
	$(TESTRUN) soak

.PHONY: bench
bench: tools build ## compare the performance with other NBD servers on this machine; BENCH has flags
	bin/scstore bench $(BENCH)

.PHONY: demo
demo: ## show a tour: a guest survives kill -9 of its host, and its disk moves between three sites
	scripts/demo

.PHONY: golden
golden: ## rewrite the golden files and show the differences
	$(GO) test $$(git grep -l '^var rewrite = flag' -- '*_test.go' ':!fs/fusefs' | xargs dirname | sed 's|^|./|') -run Golden -rewrite
	git diff --stat -- '*/testdata/golden/*' docs/roles.md internal/api/openapi.json client

.PHONY: pictures
pictures: ## have the tests of the web page make the pictures of the README and the manual
	scripts/install-tools chromium /usr/share/novnc xorriso
	$(GO) test -tags soak ./e2e -count=1 -timeout=40m -page.manual \
		-run 'TestPage_(ADaysWork|ShowsAMoveAndALostSite|AllViewsWithAThousandMachines)$$'

.PHONY: release-data
release-data: tools ## record what the release COMMIT leaves to later ones: folders, commands, fields, Go packages
	$(GO) test ./e2e -count=1 -timeout=30m -run 'TestRelease_(OtherFoldersOpenWhole|ProgramsOfLater)' -release.commit=$(COMMIT)
	source=$$(mktemp -d); trap 'rm -r "$$source"' EXIT; git archive $(COMMIT) | tar -x -C "$$source"; \
		$(GO) run ./internal/apicheck -record "$$source" >e2e/testdata/release/$(COMMIT)/api.zip
	git status --short e2e/testdata/release

.PHONY: vuln
vuln: ## list known vulnerabilities of the dependencies; needs a network, not part of ci
	$(GO) run golang.org/x/vuln/cmd/govulncheck@v1.11.0 $(PKGS)

.PHONY: clean
clean: ## remove build results
	rm -rf bin build

.PHONY: ci
ci: tools lint build apicheck test ## run what must pass before a merge: lint, apicheck, test, quick tests under the race detector
	$(TESTRUN) quick-race
