# Commands for CI and developers. Each installs its dependencies; `make help` lists them.
SHELL := /bin/bash
PACKAGES := clang libclang-dev cmake make g++ pkg-config iproute2 iptables jq valgrind curl git kcat rsync shellcheck python3-venv xz-utils
# pip compiles the tests' Qpid Proton client, with TLS.
PACKAGES += python3-dev libssl-dev
# For the Java library, and the certificates of the libraries' tests.
PACKAGES_CLIENTS := default-jdk-headless maven openssl
PACKAGES_E2E := containerd runc containernetworking-plugins etcd-server conntrack ipset iptables iproute2 prometheus openssl kcat
RUNS ?= 1000
ifeq ($(shell grep -x '[1-9][0-9]*' <<< '$(RUNS)'),)
$(error RUNS is '$(RUNS)'; use a whole number from 1 on)
endif
ifneq ($(shell tr -d 0-9 <<< '$(SEED)'),)
$(error SEED is '$(SEED)'; use a whole number)
endif
ifneq ($(findstring i,$(firstword -$(MAKEFLAGS))),)
$(error with -i, tests would pass after a failed build; leave it out)
endif
VERSION := $(shell sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
# Tests and the programs that they start are compiled in the quick profile `test`. All commands select the whole workspace and a
# test: Cargo unifies features over what is selected, so another selection would compile many dependencies again.
QUICK_BUILD := cargo build --profile test --locked --workspace
TEST := cargo test --locked --workspace
NEXTEST := cargo nextest run --locked --workspace
SHIPPED := weir weir-broker weir-operator
EXAMPLES := $(basename $(notdir $(wildcard examples/stories/src/bin/*.rs))) driver-rust
# Unlike `abspath`, this takes a path with spaces.
absolute = $(shell realpath --canonicalize-missing --no-symlinks -- '$1')
TARGET_DIR := $(call absolute,$(or $(CARGO_TARGET_DIR),$(CARGO_BUILD_TARGET_DIR),target))
# This overrides Cargo's configuration, so that it builds into the folder from which the programs are started and shipped.
override CARGO_TARGET_DIR := $(TARGET_DIR)
export CARGO_TARGET_DIR
export QUICK_DIR := $(TARGET_DIR)/debug
export SHIPPED_DIR := $(TARGET_DIR)/release
# Folder in which tests and scripts find the programs.
export WEIR_BIN_DIR ?= $(QUICK_DIR)
override WEIR_BIN_DIR := $(call absolute,$(WEIR_BIN_DIR))
# Without root, the tests that need it are reported as skipped.
export NEXTEST_PROFILE ?= $(if $(filter 0,$(shell id -u)),default,unprivileged)
override WEIR_CACHE := $(shell WEIR_CACHE='$(WEIR_CACHE)' ./.ci/cache-dir)
export WEIR_CACHE
ifneq ($(and $(word 2,$(CURDIR)$(TARGET_DIR)$(WEIR_CACHE)),$(filter-out help run,$(MAKECMDGOALS))),)
$(error only `make run` works if the path of the clone, of CARGO_TARGET_DIR or of WEIR_CACHE has a space; use other folders)
endif
TOOLS := $(WEIR_CACHE)/tools
export PATH := $(TOOLS)/bin:$(PATH)
# No test may reach the developer's own cluster, or present its credentials.
unexport WEIR_CONTEXT WEIR_SERVER WEIR_CA_FILE WEIR_TLS_SERVER_NAME WEIR_TOKEN_FILE WEIR_CERT_FILE WEIR_KEY_FILE WEIR_USER WEIR_PASSWORD_FILE
SUITES := $(shell sed -n 's/^\[\([a-z0-9-]*\)\]$$/\1/p' tests/suites.toml)

# Prerequisites run in order, also with -j: a missing tool is named before anything compiles, and apt never runs twice at once.
.NOTPARALLEL:
.PHONY: $(SUITES) $(shell sed -n 's/^\([a-z][a-z0-9-]*\):.*/\1/p' Makefile) programs-amd64 programs-arm64

help: ## list these commands
	@awk -F ':.*## ' '/^##@/ { print "\n" substr($$0, 5) } /^[a-z0-9-]*:.*## / { printf "  %-18s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

##@ Build and test
# The shortest build: the `dev` profile, without jemalloc, line tables and incremental state.
run: override WEIR_BIN_DIR := $(QUICK_DIR)
run: deps ## build weir without optimization, start an embedded broker, publish and consume
	$(call room,$(QUICK_DIR),3)
	@[ -x '$(WEIR_BIN_DIR)/weir' ] || echo "compiling weir and its dependencies, the first time only: 4 to 11 minutes on two cores"
	@./broker/store/rocksdb.sh quick > /dev/null
	CARGO_PROFILE_DEV_DEBUG=false CARGO_INCREMENTAL=0 cargo build --locked -p weir-cli --no-default-features --features broker
	./examples/run.sh

test: test-needs ## run all tests that need no Kubernetes, with one summary at the end
	@RUNS=$(RUNS) ./tests/stages.py test

check: TEST_GIB := 18
check: test-needs ## lint and test what the changes since BASE (main) can affect
	@RUNS=$(if $(filter file,$(origin RUNS)),100,$(RUNS)) ./tests/stages.py check $(or $(BASE),main)

system: deps valid-counts test-room nextest quick-jq programs ## run the system tests, or with ONLY=NAME those that have NAME in their names
	$(NEXTEST) --test system $(ONLY:%='%')

unit: toolchains deps valid-counts test-room nextest buf programs ## run the other tests in Rust, or with ONLY=NAME those that have NAME in their names
	RUNS=$(RUNS) $(NEXTEST) --filterset 'not binary(system)' $(ONLY:%='%')

e2e: e2e-needs programs ## test on Kubernetes: the cluster of KUBECONFIG with the image WEIR_IMAGE, or a local one (needs root)
	./e2e/run.sh

programs: rocksdb ## build the quick programs, which the tests start, into target/debug
	$(QUICK_BUILD) $(addprefix --bin ,$(SHIPPED)) --test system
	@$(note_other_programs)

# With the program whose instructions are counted.
build: deps ## build the shipped programs, which are optimized, into target/release
	$(call room,$(SHIPPED_DIR),4)
	@./broker/store/rocksdb.sh optimized > /dev/null
	cargo build --release --locked --workspace $(addprefix --bin ,$(SHIPPED) weir-bench-paths)

example-programs: rocksdb
	$(QUICK_BUILD) $(addprefix --bin ,$(EXAMPLES)) --test system

examples: programs example-programs ## run six examples of typical uses of a message queue against a local cluster
	./examples/stories/run.sh

# What tests/stages.py needs before it starts, and its first two stages.
TEST_GIB := 16
test-room:
	$(call room,$(QUICK_DIR),$(TEST_GIB))

valid-counts:
	@python3 -B tests/running.py

simulation-room:
	$(call room,$(TARGET_DIR)/simulation,2)

test-needs: toolchains test-room
	@$(note_other_programs)
	@./.ci/room "$${TMPDIR:-/tmp}" 4 "set TMPDIR to a folder on another disk"

test-tools: MORE_PACKAGES := $(PACKAGES_CLIENTS) skopeo
test-tools: deps deps-clients nextest buf quick-jq

test-programs: rocksdb
	$(QUICK_BUILD) --tests $(addprefix --bin ,$(SHIPPED) $(EXAMPLES))

sim: deps valid-counts rocksdb ## run simulated schedules: SEED=n repeats one, RUNS=n runs the first n
	RUNS=$(RUNS) $(TEST) --test seeds -- --nocapture
	RUNS=$(RUNS) $(TEST) --lib -- --nocapture subscribe::tests::simulation

mutation-patterns:
	@./tests/mutants/run.py --check

cargo-deny:
	@./.ci/tool cargo-deny 0.19.0 $(TOOLS)

nextest:
	@./.ci/tool cargo-nextest 0.9.132 $(TOOLS)

# The tests of stored data start jq thousands of times, and its version 1.6 is slow to start.
quick-jq:
	@[ "$$(jq --version)" != jq-1.6 ] || ! command -v micromamba > /dev/null || ./.ci/tool jq 1.7.1 $(TOOLS)

##@ Suites that CI omits
# Commit of the last release.
export RELEASED := be1e9a4e

suites: ## list them with their last results; `make NAME` runs one
	@./tests/suites.py list

suite: ## run the suite NAME
	@./tests/suites.py run $(NAME)

$(SUITES):
	@./tests/suites.py run $@

affected: ## run those that best protect the changes since BASE (main), for about MINUTES (30), and name the others
	@./tests/suites.py affected $(or $(BASE),main) $(or $(MINUTES),30)

long: ## run those that have waited longest, for about MINUTES (60)
	@./tests/suites.py long $(or $(MINUTES),60)

##@ Packages
stubs: ## generate the Python and Go packages of weir.v1 into OUT (target/stubs); needs Python, and no protoc
	@./clients/stubs/build.sh python
	@./clients/stubs/build.sh go || [ $$? = 3 ]

DIST ?= dist
ARCHES ?= amd64 arm64
NATIVE = $(shell dpkg --print-architecture)
processor = $(subst amd64,x86_64,$(subst arm64,aarch64,$1))
target = $(call processor,$1)-unknown-linux-gnu
cross_tools = g++-$(subst _,-,$(call processor,$1))-linux-gnu qemu-user-static
programs = $(if $(filter $1,$(NATIVE)),$(SHIPPED_DIR),$(TARGET_DIR)/$(call target,$1)/release)

dist: dist-needs cargo-about helm $(ARCHES:%=programs-%) ## write a release into DIST (dist): programs, image, chart and clients; ARCHES='amd64 arm64' selects
	./packaging/dist.sh $(DIST) $(foreach arch,$(ARCHES),$(arch)=$(call programs,$(arch)))

dist-needs: deps deps-clients
	./packaging/dist.sh $(DIST)
	$(call install,$(foreach arch,$(filter-out $(NATIVE),$(ARCHES)),$(call cross_tools,$(arch))))

# The programs for this machine are those that `make shipped` tests. Those for another processor are cross-compiled.
programs-$(NATIVE): build
$(filter-out programs-$(NATIVE),programs-amd64 programs-arm64): programs-%: deps
	$(call install,$(call cross_tools,$*))
	./packaging/packages.sh $* > /dev/null # before the long build: apt may offer no packages for that processor
	rustup target add $(call target,$*)
	cargo build --release --locked --workspace $(addprefix --bin ,$(SHIPPED)) --target $(call target,$*) \
	  --config 'target.$(call target,$*).linker="$(call processor,$*)-linux-gnu-gcc"'

cargo-about:
	@./.ci/tool cargo-about 0.9.3 $(TOOLS)

helm:
	@command -v helm > /dev/null || ./.ci/tool helm 3.15.1 $(TOOLS)

cosign:
	@./.ci/tool cosign 3.0.4 $(TOOLS)

image: deps cargo-about build ## build only the image, for this machine's processor, as the OCI archive weir.tar; needs no container engine
	rm -rf $(TARGET_DIR)/licenses && ./packaging/licenses.sh $(TARGET_DIR)/licenses
	WEIR_LICENSES=$(TARGET_DIR)/licenses ./packaging/oci.sh weir:$(VERSION) weir.tar $(NATIVE)=$(SHIPPED_DIR)
	@echo "weir.tar holds weir:$(VERSION); load it with: kind load image-archive weir.tar, or: ctr -n k8s.io images import weir.tar"

sbom: deps ## list the crates of the programs in weir.cdx.json (CycloneDX)
	./packaging/sbom.sh > weir.cdx.json

##@ Measurements, documents and generated files
weed:
	@./.ci/tool weed 4.18 $(TOOLS)

# This version runs on Node 20.
azurite: node
	@./.ci/tool azurite-blob 3.35.0 $(TOOLS)

# NATS needs Go, too, in a newer version than Debian has.
bench: PACKAGES += $(if $(filter all release systems share share-groups kafka-tools kafka-latency rabbitmq-client rocketmq-client,$(WHAT)),default-jdk-headless maven)
bench: PACKAGES += $(if $(filter all embedded zmq-proxy,$(WHAT)),libzmq3-dev)
bench: override WEIR_BIN_DIR := $(if $(filter $(QUICK_DIR),$(WEIR_BIN_DIR)),$(SHIPPED_DIR),$(WEIR_BIN_DIR))
bench: deps valid-counts $(if $(filter all nats services,$(WHAT)),go) $(if $(filter all services,$(WHAT)),deps-clients) $(if $(filter all cold-reads,$(WHAT)),weed) build ## run the measurement WHAT, with ROUNDS (5) and SCALE (1); WHAT=all writes the published figures; without WHAT, list them all
	cargo build --release --locked --workspace --bin weir-measure --bin weir-bench-embedded
	$(SHIPPED_DIR)/weir-measure $(or $(WHAT),--help)
	$(if $(filter all release,$(WHAT)),WEIR_BLESS=1 $(TEST) --bin weir-measure reference_is_current)

console-pictures: PACKAGES += chromium fonts-inter
console-pictures: programs ## take the pictures of the console in docs/images
	./tests/console/run.sh -m pictures

docs: ## build the documentation as a book: target/book/index.html
	@./.ci/tool mdbook 0.5.4 $(TOOLS)
	mdbook build docs

generate: export WEIR_BLESS := 1
generate: go python check-generated ## write the gRPC code, the resource definitions and the manual's tables and examples
	./clients/generate.sh
	./tests/differential/intended.py
check-generated: rocksdb
	./tests/includes.py
	./tests/suites.py check
	$(TEST) --test generated
	$(TEST) --test crds --test settings generated::
	$(TEST) --bin weir --bin weir-broker --bin weir-operator --bin weir-measure reference_is_current

proto: ## write only the gRPC code; this works while other crates do not compile
	WEIR_BLESS=1 cargo test --locked -p weir-proto --test generated

instructions: rocksdb build ## record the instruction counts of the hot paths in bench/instructions.txt
	WEIR_BLESS=1 WEIR_BIN_DIR=$(SHIPPED_DIR) $(TEST) --test instructions -- --ignored

chart: rocksdb ## record the rendered chart; needs Helm, installed or built by `make e2e`
	WEIR_BLESS=1 HELM=$$(command -v helm || echo $(WEIR_CACHE)/e2e/helm) $(TEST) --test e2e -- --ignored chart::

##@ Tools
buf: ## install buf, with which the tests compare the gRPC API with its releases
	@./.ci/tool buf 1.66.0 $(TOOLS)

fmt: ## format the code
	cargo fmt --all

HAS_NODE := { command -v npm && node --version | grep -E '^v[2-9][0-9]'; } > /dev/null
HAS_PYTHON := python3 -c 'import tomllib' 2> /dev/null
HAS_GO := go version 2> /dev/null | grep -qE 'go1\.(2[6-9]|[3-9][0-9])'

go:
	@$(HAS_GO) || { echo "please install Go 1.26 or newer first (https://go.dev)"; exit 1; }

karapace:
	@command -v karapace > /dev/null || { echo "please install Karapace 3 first (see tests/clients/README.md)"; exit 1; }

# Names all that the tests need and Debian's packages do not provide.
toolchains:
	@status=0; needs() { echo "please install $$1 first ($$2)"; status=1; }; \
	command -v cargo > /dev/null || needs Rust https://rustup.rs; \
	$(HAS_GO) || needs 'Go 1.26 or newer' https://go.dev; \
	command -v micromamba > /dev/null || $(HAS_NODE) || needs 'micromamba, or Node 20 or newer with npm' https://mamba.readthedocs.io; \
	$(HAS_PYTHON) || needs 'Python 3.11 or newer' https://python.org; \
	exit $$status

suites suite affected long $(SUITES): python
python:
	@$(HAS_PYTHON) || { echo "please install Python 3.11 or newer first (https://python.org)"; exit 1; }

# With SINCE=COMMIT, as `make check` sets it, the linters of other languages read only what has changed.
lint: toolchains deps deps-clients ## check format and licences, and run the linters and type checkers of all languages
	$(call room,$(QUICK_DIR),4)
	@$(MAKE) --no-print-directory cargo-deny
	@./.ci/tool ruff 0.17.8 $(TOOLS)
	@./.ci/tool mypy 2.5.0 $(TOOLS) types-grpcio==1.85.0.20261028 types-protobuf==7.37.0.20261223
	@./.ci/tool actionlint 1.7.12 $(TOOLS)
	@./.ci/tool biome 2.6.11 $(TOOLS)
	cargo fmt --all --check
	cargo deny --locked --log-level error check licenses bans sources
	./.ci/lint $(SINCE)
	cargo clippy --locked --workspace --all-targets -- -D warnings
	cargo clippy --locked -p weir-cli --no-default-features -- -D warnings

# Installs those of Debian's packages that are missing. An interrupted installation is finished first, or apt would refuse.
define install
@missing=""; for p in $1; do dpkg -s $$p 2>/dev/null | grep -q '^Status: .* ok installed' || missing="$$missing $$p"; done; \
if [ -n "$$missing" ]; then \
  if [ "$$(id -u)" = 0 ]; then export DEBIAN_FRONTEND=noninteractive; \
    dpkg --configure --pending; apt-get update -qq && apt-get install -y -qq --fix-broken $$missing; \
  else echo "please install these packages first:$$missing"; exit 1; fi; fi
endef

room = @./.ci/room '$1' $2 "set CARGO_TARGET_DIR to a folder on another disk"
note_other_programs = [ '$(WEIR_BIN_DIR)' = '$(QUICK_DIR)' ] || echo "WEIR_BIN_DIR is set: the tests start the programs in $(WEIR_BIN_DIR)"

deps:
	@command -v cargo > /dev/null || { echo "please install Rust first (https://rustup.rs)"; exit 1; }
	@[ -z "$${CARGO_BUILD_TARGET:-}" ] && ! grep -qsE '^\s*(build\.)?target\s*=' "$${CARGO_HOME:-$$HOME/.cargo}"/config{,.toml} || \
	  { echo "Cargo's build.target would put the programs where no test finds them; remove that setting, and CARGO_BUILD_TARGET"; exit 1; }
	$(call install,$(PACKAGES) $(MORE_PACKAGES))

deps-clients: node
	$(call install,$(PACKAGES_CLIENTS))

node:
	@$(HAS_NODE) || ./.ci/tool node 22 $(TOOLS)

e2e-needs: $(if $(KUBECONFIG),given-cluster,deps-e2e)

given-cluster: node
	@[ -n "$${WEIR_IMAGE:-}" ] || { echo "KUBECONFIG is set, so the tests would install Weir in that cluster. Unset it to use a local one," \
	  "or set WEIR_IMAGE to the image to test, NAME:TAG, as its nodes know it."; exit 1; }
	@for tool in helm kubectl prometheus promtool; do \
	  command -v $$tool > /dev/null || { echo "please install $$tool first (Debian: prometheus; Helm: https://helm.sh)"; exit 1; }; done

deps-e2e: go node
	@[ "$$(id -u)" = 0 ] || { echo "a local Kubernetes needs root; or set KUBECONFIG and WEIR_IMAGE"; exit 1; }
	@type -P micromamba mamba conda | grep -q . || { echo "please install micromamba first (https://mamba.readthedocs.io)"; exit 1; }
	$(call install,$(PACKAGES_E2E))

rocksdb: deps test-room ## compile RocksDB's C++ code for the quick programs into the user's cache, once for each version
	@./broker/store/rocksdb.sh quick > /dev/null
