# Commands for CI and developers. Each installs its dependencies; `make help` lists them.
SHELL := /bin/bash
PACKAGES := clang libclang-dev cmake make g++ pkg-config iproute2 iptables jq valgrind curl kcat rsync shellcheck python3-venv xz-utils
PACKAGES_E2E := containerd runc containernetworking-plugins etcd-server conntrack ipset iptables iproute2 prometheus openssl kcat
RUNS ?= 1000
VERSION := $(shell sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
# Tests are compiled in the quick profile `test`, and start the optimized programs of `make build`. All commands select the whole
# workspace: Cargo unifies features over the selected crates, so another selection would compile many dependencies again.
TEST := cargo test --locked --workspace
NEXTEST := cargo nextest run --locked --workspace
# For tests that measure, or that drive a long load.
OPTIMIZED_TEST := cargo test --release --locked --workspace
# Runs system tests that are too long for CI, one at a time.
LONG_TEST := $(OPTIMIZED_TEST) --test system -- --ignored --nocapture --test-threads 1
SHIPPED := weir weir-broker weir-operator
# With the program whose instructions are counted.
PROGRAMS := $(SHIPPED) weir-bench-paths
TARGET_DIR := $(abspath $(or $(CARGO_TARGET_DIR),target))
# Folder in which scripts find the programs.
export WEIR_BIN_DIR ?= $(TARGET_DIR)/release
# Without root, the tests that need it are reported as skipped.
export NEXTEST_PROFILE ?= $(if $(filter 0,$(shell id -u)),default,unprivileged)
TOOLS := $(HOME)/.cache/weir/tools
export PATH := $(TOOLS)/bin:$(PATH)

.PHONY: $(shell sed -n 's/^\([a-z][a-z0-9-]*\):.*/\1/p' Makefile) programs-amd64 programs-arm64

help: ## list these commands
	@sed -n 's/^\([a-z0-9-]*\):.*## /\1|/p' $(MAKEFILE_LIST) | column -t -s'|'

# The shortest build: the `dev` profile, without jemalloc, line tables and incremental state.
run: export WEIR_BIN_DIR := $(TARGET_DIR)/debug
run: deps ## build weir without optimization, start an embedded broker, publish and consume
	@./broker/store/rocksdb.sh any > /dev/null
	@[ -x $(WEIR_BIN_DIR)/weir ] || echo "compiling weir and its dependencies, the first time only"
	CARGO_PROFILE_DEV_DEBUG=false CARGO_INCREMENTAL=0 cargo build --locked -p weir-cli --no-default-features --features broker
	./examples/run.sh

test: ## the checks of CI in stages: fast, build, unit, system; the first failure ends them
	@for stage in fast build unit system; do \
	  begun=$$SECONDS; $(MAKE) --no-print-directory $$stage || exit; echo "stage $$stage: $$((SECONDS - begun)) s"; \
	done

# Needs no RocksDB, so failures are reported before its C++ code is compiled.
fast: lint ## check format, lint, licences and the patterns of the mutations
	cargo fmt --all --check
	./tests/mutants.sh --check
	@./.ci/tool cargo-deny 0.19.0 $(TOOLS)
	cargo deny --locked --log-level error check licenses bans sources

build: deps rocksdb ## build the optimized programs into target/release
	cargo build --release --locked --workspace $(addprefix --bin ,$(PROGRAMS))

unit: build nextest buf ## run the tests of all crates, the simulations, and the counts of instructions
	RUNS=$(RUNS) $(NEXTEST) --filterset 'not binary(system)'
	$(NEXTEST) --run-ignored only --no-capture --filterset 'binary(instructions)'

# Tests of `make kafka-clients` that take seconds with two of its clients.
QUICK_KAFKA := every_client_reads_what each_member_of_a_group_continues
system: examples nextest ## run the tests with clusters of broker processes, the examples, and the tests of the packages and the image
	$(NEXTEST) --test system
	$(NEXTEST) --features weir-client/opentelemetry --test opentelemetry
	./tests/clients/packages/run.sh
	./tests/clients/amqp/run.sh
	./tests/clients/activemq/run.sh
	$(call install,skopeo)
	./packaging/test.sh
	ADAPTERS=kcat,franz $(NEXTEST) --test system --run-ignored only $(QUICK_KAFKA)

STORIES := $(basename $(notdir $(wildcard examples/stories/src/bin/*.rs)))
examples: build ## run six examples of typical uses of a message queue against a local cluster
	cargo build --profile test --locked --workspace $(addprefix --bin ,$(STORIES)) --test system
	STORIES_DIR=$(TARGET_DIR)/debug ./examples/stories/run.sh

console: PACKAGES += chromium
console: build ## test the console in headless Chromium; ONLY=name selects tests
	./tests/console/run.sh $(if $(ONLY),-k '$(ONLY)')

console-pictures: PACKAGES += chromium fonts-inter
console-pictures: build ## take the pictures of the console in docs/images
	./tests/console/run.sh -m pictures

nextest:
	@./.ci/tool cargo-nextest 0.9.132 $(TOOLS)

properties: deps rocksdb nextest ## run the property tests with fresh seeds for MINUTES (60)
	./tests/properties.sh $(or $(MINUTES),60)

clients: PACKAGES += chromium
clients: build ## test clients in Python, Go, Node and Java; ONLY=name, ADAPTERS=a,b and SCENARIOS=c,d select by parts of names
	$(LONG_TEST) $(or $(ONLY),clients::$(if $(SCENARIOS)$(ADAPTERS),table))
	./tests/clients/packages/run.sh -m "outside or plain"

# Each test runs with Weir and then with Kafka, except for those that use both at once or need Weir.
ONLY_ONCE := kafka::compared mirror_maker
kafka-clients: PACKAGES += default-jdk-headless maven
kafka-clients: build ## test Kafka's clients and applications with Weir and with Kafka; ONLY=name selects tests, ADAPTERS=a,b clients; sizes: tests/clients/README.md
	$(LONG_TEST) $(or $(ONLY),kafka::)
	AGAINST=kafka $(LONG_TEST) $(or $(ONLY),kafka::) $(addprefix --skip ,$(ONLY_ONCE))

kfake: build ## run the behaviour tests of franz-go against Weir, and print the share that passes; ONLY=PATTERN selects
	./tests/compat/kfake/run.sh '$(ONLY)'

librdkafka: PACKAGES += libssl-dev libzstd-dev zlib1g-dev rapidjson-dev default-jdk-headless maven
librdkafka: build ## run the tests of librdkafka against Weir, and print the share that passes; ONLY=PATTERN selects
	./tests/compat/librdkafka/run.sh '$(ONLY)'

rabbitmq-clients: PACKAGES += default-jdk-headless maven
rabbitmq-clients: build ## test RabbitMQ's clients and applications with Weir and with RabbitMQ; ONLY=name selects tests
	AGAINST=weir ./tests/clients/amqp/run.sh -m '' -k '$(ONLY)'
	AGAINST=rabbitmq ./tests/clients/amqp/run.sh -m '' -k '$(ONLY)'

rabbitmq-kills: build nextest ## publish and consume over AMQP at three brokers, while KILLS (20) leaders are killed
	KILLS=$(or $(KILLS),20) $(NEXTEST) --test system --no-capture amqp::killed_leaders

rabbitmq-suites: build ## run the integration tests of amqp091-go and kombu against Weir, or AGAINST=rabbitmq; SUITE=name and ONLY=PATTERN select
	@status=0; for suite in $(or $(SUITE),amqp091 kombu); do ./tests/compat/$$suite/run.sh '$(ONLY)' || status=1; done; exit $$status

activemq-clients: PACKAGES += default-jdk-headless maven
activemq-clients: build ## test the clients of JMS, AMQP 1.0, STOMP and ZeroMQ with Weir and with the oracles; ONLY=name selects tests
	AGAINST=weir ./tests/clients/activemq/run.sh -m 'not failover' -k '$(ONLY)'
	AGAINST=oracles ./tests/clients/activemq/run.sh -m 'not failover' -k '$(ONLY)'

activemq-kills: build ## publish over STOMP and AMQP 1.0 at three brokers, while KILLS (20) leaders are killed
	KILLS=$(or $(KILLS),20) ./tests/clients/activemq/run.sh -m failover -s

joram: PACKAGES += default-jdk-headless maven
joram: build ## run the JMS tests of Joram against Weir, or AGAINST=activemq; ONLY=PATTERN selects
	./tests/compat/joram/run.sh '$(ONLY)'

# Commit of the last release.
RELEASED := 8ddabaa2
compat: build ## run the programs of the last release with the new ones: its client, and a roll there and back under load
	released=$$(./tests/released/build.sh $(RELEASED)) && \
	  WEIR_RELEASED_DIR=$$released $(TEST) --test system -- --ignored --nocapture --test-threads 1 compat::

stubs: ## generate the Python and Go packages of weir.v1 into OUT (target/stubs); needs Python, and no protoc
	@./clients/stubs/build.sh python
	@./clients/stubs/build.sh go || [ $$? = 3 ]

e2e: build $(if $(KUBECONFIG),,deps-e2e) ## test on Kubernetes: the cluster of KUBECONFIG with the image WEIR_IMAGE, or a local one (needs root)
	./e2e/run.sh

outage: ## test a local Kubernetes whose API server is stopped for five minutes instead of one
	ONLY=local_outage WEIR_E2E_OUTAGE=300 $(MAKE) e2e

e2e-ipv6: build deps-e2e ## install, publish, consume and roll on a local Kubernetes with only IPv6
	IP_FAMILY=IPv6 SUITE=platform ./e2e/run.sh

e2e-oldest: build deps-e2e ## do the same on the oldest supported Kubernetes, with its kubectl
	KUBERNETES=1.30.3 SUITE=platform ./e2e/run.sh

e2e-causes: build deps-e2e ## test that the status and `kubectl weir status` name each cause of trouble
	SUITE=causes ./e2e/run.sh

e2e-cert-manager: build deps-e2e ## test certificates from cert-manager
	SUITE=cert_manager ./e2e/run.sh

e2e-repair: build deps-e2e ## hibernate, restart, replace, change the storage and lose a node, under load; ONLY=NAME selects tests
	SUITE=repair ./e2e/run.sh

e2e-tools: build deps-e2e weed ## use the chart's console and its CronJob for backups, and the plugin's console, backup and restore
	SUITE=tools ./e2e/run.sh

e2e-queues: build deps-e2e ## use the chart's listeners for AMQP, STOMP and ZMTP with real clients, also while brokers are deleted
	SUITE=queues ./e2e/run.sh

e2e-upgrade: build deps-e2e ## upgrade from the last release and roll back on a local Kubernetes, under load, with Helm 3 and 4
	RELEASE=$(RELEASED) SUITE=release ./e2e/run.sh

e2e-install: deps-e2e ## install the files of `make dist` from a local registry, with the commands of the README and the manual
	$(call install,docker-registry skopeo)
	$(MAKE) dist ARCHES=$(NATIVE)
	./e2e/from-dist.sh $(DIST)

prometheus-stack: build deps-e2e ## test on a local Kubernetes that kube-prometheus-stack scrapes Weir; compiles the Prometheus operator once
	for part in chart images; do ./e2e/prometheus-stack.sh $(or $(WEIR_CACHE),$(HOME)/.cache/weir)/e2e $$part || exit; done
	SUITE=prometheus_stack ./e2e/run.sh

outside: build ## install the command line and the clients from this repository's commits, and use them; ONLY='a b' selects parts
	./tests/outside/run.sh $(ONLY)

DIST ?= dist
ARCHES ?= amd64 arm64
NATIVE = $(shell dpkg --print-architecture)
processor = $(subst amd64,x86_64,$(subst arm64,aarch64,$1))
target = $(call processor,$1)-unknown-linux-gnu
programs = $(if $(filter $1,$(NATIVE)),$(WEIR_BIN_DIR),$(TARGET_DIR)/$(call target,$1)/release)

dist: $(ARCHES:%=programs-%) cargo-about ## write a release into DIST (dist): programs, image, chart and clients; ARCHES='amd64 arm64' selects
	@command -v helm > /dev/null || ./.ci/tool helm 3.15.1 $(TOOLS)
	./packaging/dist.sh $(DIST) $(foreach arch,$(ARCHES),$(arch)=$(call programs,$(arch)))

# The programs for this machine are those that the tests have started. Those for another processor are cross-compiled.
programs-$(NATIVE): build
$(filter-out programs-$(NATIVE),programs-amd64 programs-arm64): programs-%: deps
	$(call install,g++-$(subst _,-,$(call processor,$*))-linux-gnu qemu-user-static)
	./packaging/packages.sh $* > /dev/null # before the long build: apt may offer no packages for that processor
	rustup target add $(call target,$*)
	cargo build --release --locked --workspace $(addprefix --bin ,$(SHIPPED)) --target $(call target,$*) \
	  --config 'target.$(call target,$*).linker="$(call processor,$*)-linux-gnu-gcc"'

cargo-about:
	@./.ci/tool cargo-about 0.9.3 $(TOOLS)

image: build cargo-about ## build only the image, for this machine's processor, as the OCI archive weir.tar; needs no container engine
	rm -rf $(TARGET_DIR)/licenses && ./packaging/licenses.sh $(TARGET_DIR)/licenses
	WEIR_LICENSES=$(TARGET_DIR)/licenses ./packaging/oci.sh weir:$(VERSION) weir.tar
	@echo "weir.tar holds weir:$(VERSION); load it with: kind load image-archive weir.tar, or: ctr -n k8s.io images import weir.tar"

sbom: deps ## list the crates of the programs in weir.cdx.json (CycloneDX)
	./packaging/sbom.sh > weir.cdx.json

sim: rocksdb ## run simulated schedules: SEED=n repeats one, RUNS=n runs the first n
	RUNS=$(RUNS) $(OPTIMIZED_TEST) --test seeds -- --nocapture
	RUNS=$(RUNS) $(OPTIMIZED_TEST) --lib -- --nocapture subscribe::tests::simulation

sim-nightly: rocksdb ## run RUNS schedules (10,000)
	RUNS=$(if $(filter command environment,$(origin RUNS)),$(RUNS),10000) $(OPTIMIZED_TEST) --test seeds -- --nocapture

operator-faults: rocksdb nextest ## end the operator after each of its changes, and give it stale reads; `make test` has a quarter of these cases
	WEIR_ALL_CASES=1 $(NEXTEST) --test scripted

mutants: deps rocksdb ## break one guarantee after the other in a temporary copy: the tests must fail
	./tests/mutants.sh

fuzz: deps rocksdb ## fuzz each decoder of untrusted bytes with libFuzzer, from the kept corpus; SECONDS_EACH=n for longer
	./tests/fuzz/run.sh

soak: build ## run load, faults and checks for MINUTES (2); draw memory, open files and disk usage into OUT (soak/)
	OUT=$(abspath $(or $(OUT),soak)) $(LONG_TEST) soak::

backup: build weed ## test backups with S3, and of BACKUP_MIB (1024) under load
	$(TEST) --test system -- --ignored --nocapture --test-threads 1 backup::

weed:
	@./.ci/tool weed 4.18 $(TOOLS)

memory: build ## run a broker in a cgroup of 512 MiB with slow readers and large batches; fail if it is killed (needs root)
	MEMORY_LIMIT_MIB=512 LOAD_SECONDS=10 $(TEST) --test system -- --nocapture --test-threads 1 memory::

security: build ## run the tests of renewals, key floods and policies at full size (6 minutes); WEIR_E2E_… enlarge those of `make e2e`
	WEIR_TOKEN_SECONDS=20 WEIR_RENEWAL_SECONDS=180 $(OPTIMIZED_TEST) --test system -- --nocapture renewed_tokens
	WEIR_LOAD_SECONDS=120 $(OPTIMIZED_TEST) --test broker -- --nocapture a_thousand_unknown_key_ids
	WEIR_POLICIES=10000 $(OPTIMIZED_TEST) --test broker -- --nocapture many_policies
	$(TEST) --test broker -- --ignored an_anonymous_caller_and_a_large_request
	$(TEST) --test scripted -- --ignored --nocapture ten_thousand_policies

away: build ## stop a broker for AWAY seconds (90) under full load; it must catch up while the load continues
	$(LONG_TEST) away::

compaction: build ## compact a topic under load, and check its keys on every replica after faults
	$(LONG_TEST) compaction::

transactions: build ## transfer amounts in transactions for MINUTES (10), while a broker is killed every two seconds; keep a half message open for 1 GiB
	$(LONG_TEST) transactions::transfers transactions::a_half_message_stays_open

# NATS needs Go, too, in a newer version than Debian has.
bench: PACKAGES += $(if $(filter all systems share kafka-tools rabbitmq-client rocketmq-client,$(WHAT)),default-jdk-headless maven)
bench: PACKAGES += $(if $(filter all embedded zmq-proxy,$(WHAT)),libzmq3-dev)
bench: build ## run the measurement WHAT, with ROUNDS (5) and SCALE (1); WHAT=all writes the published figures; without WHAT, list them all
	$(if $(filter all nats,$(WHAT)),@command -v go > /dev/null || { echo "please install Go 1.26 or newer first (https://go.dev)"; exit 1; })
	cargo build --release --locked --workspace --bin weir-measure --bin weir-bench-embedded
	$(TARGET_DIR)/release/weir-measure $(or $(WHAT),--help)
	$(if $(filter all,$(WHAT)),WEIR_BLESS=1 $(TEST) --bin weir-measure reference_is_current)

docs: ## build the documentation as a book: target/book/index.html
	@./.ci/tool mdbook 0.5.4 $(TOOLS)
	mdbook build docs

generate: export WEIR_BLESS := 1
generate: check-generated ## write the gRPC code, the resource definitions and the tables of the book's reference
	./clients/generate.sh
check-generated: rocksdb
	$(TEST) --test generated
	$(TEST) --test crds --test security generated::
	$(TEST) --bin weir --bin weir-broker --bin weir-operator --bin weir-measure reference_is_current

proto: ## write only the gRPC code; this works while other crates do not compile
	WEIR_BLESS=1 cargo test --locked -p weir-proto --test generated

instructions: build ## record the instruction counts of the hot paths in bench/instructions.txt
	WEIR_BLESS=1 $(TEST) --test instructions -- --ignored

chart: rocksdb ## record the rendered chart; needs Helm, installed or built by `make e2e`
	WEIR_BLESS=1 HELM=$$(command -v helm || echo $(HOME)/.cache/weir/e2e/helm) $(TEST) --test e2e -- --ignored chart::

buf: ## install buf, with which the tests compare the gRPC API with its releases
	@./.ci/tool buf 1.66.0 $(TOOLS)

fmt: ## format the code
	cargo fmt --all

lint: deps ## run clippy, and the linters and type checkers of the other languages
	@command -v go > /dev/null || { echo "please install Go 1.26 or newer first (https://go.dev)"; exit 1; }
	@./.ci/tool ruff 0.17.8 $(TOOLS)
	@./.ci/tool mypy 2.5.0 $(TOOLS) types-grpcio==1.85.0.20261028 types-protobuf==7.37.0.20261223
	@./.ci/tool actionlint 1.7.12 $(TOOLS)
	@./.ci/tool biome 2.6.11 $(TOOLS)
	./.ci/lint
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

deps:
	$(call install,$(PACKAGES))

deps-e2e:
	$(call install,$(PACKAGES_E2E))

rocksdb: deps ## compile RocksDB's C++ code into the user's cache, once for each version
	@./broker/store/rocksdb.sh optimized > /dev/null
