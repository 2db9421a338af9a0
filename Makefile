# scstore. `make help` lists the targets; .ci/run calls `make ci` and nothing else.
SHELL       := bash
.SHELLFLAGS := -eu -o pipefail -c
GO          ?= go
TOOL        := $(GO) tool -modfile=internal/tools/go.mod
PKGS        ?= ./...
FUZZTIME    ?= 5s
SOAK        ?= 60m
SEEDS       ?= 20000
SEED        ?= 0
PREFIX      ?= /usr/local
ARCHS       ?= amd64 arm64
COMMIT      ?= $(shell git rev-parse --short HEAD 2>/dev/null)
LDFLAGS     := -s -w -X main.commit=$(shell git rev-parse --short HEAD 2>/dev/null || echo unknown)

# Program, tests and linters are built alike, so that the dependencies are compiled once.
export CGO_ENABLED := 0
export GOFLAGS     := $(shell $(GO) env GOFLAGS) -trimpath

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
lint: ## golangci-lint with vet, go fix -diff, go mod tidy -diff
	$(TOOL) golangci-lint run $(PKGS)
	$(GO) fix -diff $(PKGS)
	$(GO) mod tidy -diff

.PHONY: test
test: ## run every test, skip none; installs the tools that they need
	scripts/install-tools
	scripts/gotest -tags=plants -shuffle=on -timeout=45m $(PKGS)

.PHONY: race
race: ## run the unit tests with the race detector and the costly invariants
	scripts/race $(PKGS)

.PHONY: sim
sim: ## run SEEDS simulations, or replay the one of SEED with a trace
	$(GO) test ./sim -count=1 -v -run Promises -sim.seeds=$(SEEDS) -sim.seed=$(SEED) -timeout=60m

.PHONY: fuzz
fuzz: ## run each fuzz target for FUZZTIME
	scripts/fuzz $(FUZZTIME) $(PKGS)

.PHONY: e2e
e2e: build ## run the tests of whole hosts with qemu, libnbd and fio
	scripts/install-tools
	scripts/gotest -count=1 -timeout=30m ./e2e/... ./cmd/...

.PHONY: soak
soak: ## run the long tests (build tag soak), at most for SOAK
	scripts/install-tools
	scripts/install-tools stress-ng wg wireguard-go mmdebstrap ssh syslinux /usr/lib/syslinux/mbr /usr/lib/ISOLINUX mcopy sfdisk xorriso
	scripts/install-tools tempest stestr openstack packer /usr/share/novnc promtool chromium systemd-nspawn
	scripts/gotest -tags=soak,invariants,failpoints,plants -count=1 -timeout=$(SOAK) $(PKGS)

.PHONY: bench
bench: build ## compare the performance with other NBD servers on this machine; BENCH has flags
	scripts/install-tools
	bin/scstore bench $(BENCH)

.PHONY: demo
demo: ## show a tour: a guest survives kill -9 of its host, and its disk moves between three sites
	scripts/demo

.PHONY: golden
golden: ## rewrite the golden files and show the differences
	$(GO) test ./consensus ./consensus/meta ./internal/guard ./internal/replica/message -run Golden -rewrite
	git diff --stat -- '*/testdata/golden/*' docs/roles.md

.PHONY: release-data
release-data: ## record what the release COMMIT leaves to later ones: folders, commands, fields
	scripts/install-tools
	$(GO) test ./e2e -count=1 -timeout=30m -run 'TestRelease_(Folders|Programs)' -release.commit=$(COMMIT)
	git status --short e2e/testdata/release

.PHONY: vuln
vuln: ## list known vulnerabilities of the dependencies; needs a network, not part of ci
	$(GO) run golang.org/x/vuln/cmd/govulncheck@v1.9.0 $(PKGS)

.PHONY: clean
clean: ## remove build results
	rm -rf bin build

.PHONY: ci
ci: FUZZTIME = 1s
ci: export BUILDFLAGS = -tags=plants # what test has built: coverage would take longer than the fuzzing
ci: lint build test race fuzz ## run everything that must pass before a merge
