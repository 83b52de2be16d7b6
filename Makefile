# The entry point for building and testing. `make help` lists the main targets.
SHELL := /bin/bash
.DEFAULT_GOAL := help
# The first interpreter that works is used, because a pyenv shim may point to one that is missing.
# Python 3.14 comes late because `make proto` cannot run on it.
PYTHON ?= python3.13 python3.12 python3.11 python3.14 python3
NEWEST_PYTHON ?= 3.14
SUITABLE := import ensurepip, sys; sys.exit(sys.version_info < (3, 11))
VENV := .venv
BIN := $(VENV)/bin
C_SOURCES := $(wildcard streamlog/*/*.[ch])
DEV := --group dev --editable '.[server,console,schemas,sqs]'
JOBS ?= 2
# How many times a failed test is tried again. The output names each test that needed it.
RERUNS ?= 0
# Tests start hundreds of nodes and commands. Without bytecode, each would compile the source again.
unexport PYTHONDONTWRITEBYTECODE

.PHONY: help install proto kafka-protocol pages blocking-client proto-baseline buf typescript-example toolchains test-clients test-lowest test-newest demo test test-long lint check sim \
  test-all test-faults test-simulated test-protocols protocols-lane-1 protocols-lane-2 test-exhaustive exhaustive-simulated exhaustive-real exhaustive-faults exhaustive-suites exhaustive-sqs \
  test-engines test-kafka test-queues test-sqs test-amqp test-mqtt test-stomp test-jms test-pubsub test-redis test-nats test-servicebus test-pairs test-console compatibility docs pictures wheels release sanitize crash-states storm soak fuzz bench bench-tiered cluster clean

help:
	@grep -hE '^[a-z-]+:.*##' $(MAKEFILE_LIST) | sed -E 's/:[^#]*## /\t/' | expand -t 17
	@echo; echo 'docs/internals/testing.md describes the targets for single suites and longer searches.'

$(VENV)/.installed: pyproject.toml
	@test -x $(BIN)/python || { \
	  for python in $(PYTHON); do \
	    $$python -c '$(SUITABLE)' 2>/dev/null && exec $$python -m venv $(VENV); \
	  done; \
	  echo "error: no Python 3.11 or newer with venv is among: $(PYTHON);" \
	    "apt-get install python3-venv, or make install PYTHON=/path/to/python" >&2; exit 1; }
	$(BIN)/python -m pip install --quiet --no-compile --upgrade 'pip>=25.1' $$(grep -o 'uv==[0-9.]*' pyproject.toml)
	@# uv is several times faster, but it does not read pip's configuration, so pip is the fallback.
	$(BIN)/python -m uv pip install --quiet --python $(VENV) $(DEV) || $(BIN)/python -m pip install --quiet --no-compile $(DEV)
	@# Compile only the modules that are used, and not everything that was installed.
	@$(BIN)/python -c 'import streamlog.node.node, streamlog.cli.main as cli; cli.build()'
	@touch $@

# pip has tried this, too, but hides the notice when there is no compiler. Then it is tried each time.
$(VENV)/.compiled: $(C_SOURCES) hatch_build.py | $(VENV)/.installed
	@if $(BIN)/python hatch_build.py .; then touch $@; fi

install: $(VENV)/.installed $(VENV)/.compiled  ## Create the virtual environment in .venv, and compile the optional codec.

proto: install  ## Regenerate code, the API reference and test vectors after a change in proto/.
	@$(BIN)/python -c 'import sys; sys.exit(sys.version_info >= (3, 14))' || { echo "error: make proto needs" \
	  "Python 3.11 to 3.13; the generator for 3.14 writes code that protobuf 5 and 6 refuse" >&2; exit 1; }
	$(BIN)/python -m grpc_tools.protoc -Iproto --python_out=. --pyi_out=. \
	  $$(cd proto && find . -name '*.proto' | sed 's,^\./,,' | sort)
	$(BIN)/python -m contract.mapping
	$(BIN)/python -m contract.reference > docs/reference/grpc-api.md.new && mv docs/reference/grpc-api.md.new docs/reference/grpc-api.md
	$(BIN)/python -m contract.vectors

# Generate streamlog/protocols/kafka/messages from Kafka's schemas. Needs Maven.
kafka-protocol: install
	$(BIN)/python -m contract.kafka
	$(BIN)/python -m contract.pages

# Regenerate the reference pages, the alerts and the dashboard.
pages: install
	$(BIN)/python -m contract.pages

# Regenerate the blocking client's wrappers after a change of the asyncio client's public methods.
blocking-client: install
	$(BIN)/python -m contract.blocking_client

BUF := $(CURDIR)/var/buf/node_modules/.bin/buf
BUF_VERSION := 1.75.0
BASELINE := $(CURDIR)/proto/baseline.binpb
PROTO ?= proto

$(BUF):
	@mkdir -p var/buf
	@npm install --silent --prefix var/buf --no-save --no-package-lock @bufbuild/buf@$(BUF_VERSION)

# Lint proto/ and look for breaking changes. Needs npm.
buf: $(BUF)
	cd $(PROTO) && $(BUF) lint
	cd $(PROTO) && $(BUF) breaking --against $(BASELINE)
	cd $(PROTO) && $(BUF) breaking --against $(BASELINE) --config buf.stored.yaml

# After a release, record proto/ as the baseline that later changes must not break.
proto-baseline: $(BUF)
	cd proto && $(BUF) build --exclude-source-info -o $(BASELINE)

# Compile the TypeScript example, which notices most changes of proto/ that break an example. Needs npm.
typescript-example: install
	$(BIN)/python -c 'from contract import clients, toolchains; \
	  clients.build(next(each for each in toolchains.LANGUAGES if each.name == "node"))'

# List the tools that the clients in other languages lack. INSTALL=1 installs those that Debian has.
toolchains: install
	$(BIN)/python -m contract.toolchains $(if $(INSTALL),--install)

# Build the clients in all languages and run them against each other.
test-clients: install
	@$(BIN)/python -m contract.toolchains || true
	$(BIN)/pytest -p no:xdist $(REPORT) tests/clients

lint: install  ## Check formatting, lint rules, types and import layers.
	$(BIN)/ruff format --check .
	$(BIN)/ruff check .
	$(BIN)/mypy
	$(BIN)/lint-imports

# The three tiers of tests. tests/support/tiers.py has the rule that assigns each test to one.
REPORT = -rfEsR --reruns $(RERUNS) --durations=20
PYTEST = $(BIN)/pytest -n $(JOBS) --dist worksteal $(REPORT)
LONG = $(PYTEST) -m "long and not exhaustive"
# In a protocol's suite, QUICK=1 selects the long tier and SLOW=1 the exhaustive one.
SELECTION = $(if $(QUICK),-m "not exhaustive") $(if $(SLOW),-m exhaustive) $(if $(ONLY),-k "$(ONLY)")
# These need no port and no clock, so CI runs them in the background.
SIMULATED := $(patsubst %,tests/integration/test_%.py,simulation planted_bugs crash_states) tests/properties
# --ignore has no effect on a folder that is in `testpaths`.
NOT_SIMULATED := $(addprefix --deselect=,$(SIMULATED))

test: install  ## Run the quick tests, in under five minutes. Needs only Python and make.
	$(PYTEST) -m "not long and not exhaustive"

check: lint test  ## Run `lint` and `test`. Do this before each commit.

test-long: test-faults test-simulated test-protocols  ## Run the tests that CI adds: real processes, faults and simulated clusters.

test-faults: install
	$(LONG) $(NOT_SIMULATED)

test-simulated: install
	$(LONG) $(SIMULATED)

# These suites mostly wait, so two run at a time. Those that install the same broker share a lane.
test-protocols: install
	$(MAKE) --keep-going --jobs=2 --output-sync=recurse protocols-lane-1 protocols-lane-2 QUICK=1

protocols-lane-1:
	$(MAKE) --keep-going --jobs=1 test-amqp test-stomp test-jms test-servicebus test-nats compatibility

protocols-lane-2:
	$(MAKE) --keep-going --jobs=1 test-console test-sqs test-mqtt test-pubsub test-redis test-pairs

# The exhaustive tier has ten parts, and CI runs one of them for each commit. Single tests and outside
# suites are dealt out by their names. These targets install or build much, so each stays whole.
# The longest ones share their parts with the shortest outside suites.
PARTS := 0 1 2 3 4 5 6 7 8 9
SUITES_0 := exhaustive-sqs
SUITES_1 := test-lowest
SUITES_2 := test-amqp
SUITES_3 := test-mqtt
SUITES_4 := test-stomp test-nats
SUITES_5 := test-jms
SUITES_6 := test-pubsub test-redis
SUITES_7 := test-servicebus
SUITES_8 := test-clients
SUITES_9 := test-kafka
ifneq ($(filter-out $(PARTS),$(PART)),)
$(error PART must be one of $(PARTS), and not $(PART))
endif
EXHAUSTIVE = $(PYTEST) -m exhaustive $(if $(PART),--part=$(PART))

test-exhaustive: install  ## Run the slowest tests: more faults and seeds, other languages, a real Kafka. PART=0 runs a tenth.
	$(MAKE) --keep-going --jobs=2 --output-sync=target exhaustive-simulated exhaustive-real

# These use the CPU time that the tests on real processes leave while they wait.
exhaustive-simulated: install
	nice -n 19 $(EXHAUSTIVE) $(SIMULATED)

exhaustive-real: install
	$(MAKE) --keep-going --jobs=1 exhaustive-faults exhaustive-suites

exhaustive-faults: install
	$(EXHAUSTIVE) $(NOT_SIMULATED)

# Optimizing takes the compilers minutes, and no rate is recorded here.
exhaustive-suites: export CARGO_PROFILE_RELEASE_OPT_LEVEL = 0
exhaustive-suites: export CMAKE_BUILD_TYPE = None
exhaustive-suites: install
	$(MAKE) --keep-going --jobs=1 $(foreach part,$(or $(PART),$(PARTS)),$(SUITES_$(part))) compatibility SLOW=1

test-all: test test-long test-exhaustive  ## Run `test`, `test-long` and `test-exhaustive`.

# Run some tests with the oldest versions of dependencies that pyproject.toml allows.
# How help is laid out depends on typer's version; old packages warn of what has changed since.
# The other tests that are left out need further extras, or packages of the group dev.
test-lowest: install
	$(BIN)/uv venv --quiet --clear --python $(BIN)/python $(VENV)/lowest
	$(BIN)/uv pip install --quiet --python $(VENV)/lowest --resolution lowest-direct --editable '.[server,postgres]' \
	  $$($(BIN)/pip freeze | grep -E '^(pytest|hypothesis)')
	$(VENV)/lowest/bin/python -m pytest -W ignore::DeprecationWarning -W ignore::ResourceWarning \
	  -n $(JOBS) -rfER --reruns $(RERUNS) -k 'not test_a_server_names_the_source' \
	  tests/unit/streamlog/cli tests/unit/streamlog/client/connections tests/unit/streamlog/adapters \
	  tests/unit/streamlog/node/metrics --ignore=tests/unit/streamlog/cli/test_help.py \
	  --ignore=tests/unit/streamlog/cli/test_cli_documentation.py \
	  --ignore=tests/unit/streamlog/cli/test_escaping.py --ignore=tests/unit/streamlog/node/metrics/test_alerts.py \
	  --ignore=tests/unit/streamlog/adapters/test_websocket.py --ignore=tests/unit/streamlog/cli/test_record_counts.py

# Run some tests with Python 3.14 and the newest gRPC and protobuf. NEWEST_PYTHON names the interpreter.
test-newest: install
	$(BIN)/uv venv --quiet --clear --no-python-downloads --python $(NEWEST_PYTHON) $(VENV)/newest
	$(BIN)/uv pip install --quiet --python $(VENV)/newest --editable '.[server,console,sqs,arrow]' grpcio-tools \
	  $$($(BIN)/pip freeze | grep -E '^(pytest|hypothesis|httpx|confluent)')
	$(VENV)/newest/bin/python -m pytest -n $(JOBS) -rR --reruns $(RERUNS) -m "not exhaustive" \
	  tests/unit/streamlog/adapters tests/unit/streamlog/model tests/unit/streamlog/client/connections \
	  tests/integration/test_background_defects.py tests/integration/test_provider_roles.py \
	  tests/integration/test_one_node.py tests/integration/secure_client

# Read topics with Spark, Dask, Polars and pandas. Needs Java 17 and 1.5 GB of downloads.
test-engines: install
	test -x $(VENV)/engines/bin/python || $(BIN)/python -m venv --without-pip $(VENV)/engines
	$(BIN)/pip --python $(VENV)/engines/bin/python install --quiet --group engines --editable '.[server]'
	$(VENV)/engines/bin/python -m pytest -p no:xdist tests/engines

# Test the Kafka listener with Kafka's tools, a real Kafka and more clients. Needs Java 17, Maven, Go and npm.
test-kafka: install
	$(BIN)/pytest -p no:xdist $(REPORT) tests/kafka --ignore=tests/kafka/applications

# Test queues and the outbox with real processes. Needs PostgreSQL.
test-queues: install
	$(PYTEST) tests/queues

# Test the SQS gateway with Celery and the AWS CLI, or exhaustively with Celery on a FIFO queue. Needs awscli.
test-sqs: TIER = not exhaustive
exhaustive-sqs: TIER = exhaustive
test-sqs exhaustive-sqs: install
	test -x $(VENV)/sqs/bin/python || $(BIN)/uv venv --quiet --python $(BIN)/python $(VENV)/sqs
	$(BIN)/uv pip install --quiet --python $(VENV)/sqs --group sqs-clients --editable '.[server]'
	$(VENV)/sqs/bin/python -m pytest -p no:xdist $(REPORT) -m "$(TIER)" tests/sqs

# Run AMQP clients against a real RabbitMQ and against streamlog. QUICK=1 needs only micromamba.
# The rest also needs Java 17, Maven and npm. ONLY=streamlog selects tests, as pytest's -k does.
test-amqp: install
	test -x $(VENV)/amqp/bin/python || $(BIN)/uv venv --quiet --python $(BIN)/python $(VENV)/amqp
	$(BIN)/uv pip install --quiet --python $(VENV)/amqp --group amqp-clients $(if $(QUICK),,--group proton) --editable '.[server]'
	$(VENV)/amqp/bin/python -m pytest -p no:xdist $(REPORT) $(SELECTION) tests/amqp

# Run MQTT clients against a real Mosquitto and against streamlog, in a network with only loopback.
# Needs Debian 12, micromamba, npm and iproute2. QUICK and ONLY work as for test-amqp.
test-mqtt: install
	$(BIN)/python -m tests.mqtt.install
	$(BIN)/python -m tests.support.processes.isolated $(BIN)/pytest -p no:xdist $(REPORT) $(SELECTION) tests/mqtt

# Run STOMP clients against a real RabbitMQ and against streamlog, in a network with only loopback.
test-stomp: install
	$(BIN)/python -m tests.stomp.install $(if $(QUICK),--quick)
	$(BIN)/python -m tests.support.processes.isolated $(BIN)/pytest -p no:xdist $(REPORT) $(SELECTION) tests/stomp

# Run Qpid JMS and go-amqp against ActiveMQ Artemis and against streamlog, in a network with only
# loopback. Needs a JDK, Maven, Go and iproute2.
test-jms: install
	$(BIN)/python -m tests.jms.programs
	$(BIN)/python -m tests.support.processes.isolated $(BIN)/pytest -p no:xdist $(REPORT) $(SELECTION) tests/jms

# Run Google's client against the Pub/Sub gateway, in a network with only
# loopback. Needs iproute2.
test-pubsub: install
	test -x $(VENV)/pubsub/bin/python || $(BIN)/uv venv --quiet --python $(BIN)/python $(VENV)/pubsub
	$(BIN)/uv pip install --quiet --python $(VENV)/pubsub --group pubsub-clients --editable '.[server,pubsub]' \
	  $$($(BIN)/pip freeze --all | grep -E '^(pytest|hypothesis)')
	$(BIN)/python -m tests.support.processes.isolated $(VENV)/pubsub/bin/pytest -p no:xdist $(REPORT) $(SELECTION) tests/pubsub

# Run redis-py and redis-cli against Redis and against streamlog, in a network with
# only loopback. Needs micromamba and iproute2.
test-redis: install
	$(BIN)/python -m tests.redis.install
	$(BIN)/python -m tests.support.processes.isolated $(BIN)/pytest -p no:xdist $(REPORT) $(SELECTION) tests/redis

# Run nats-py against NATS and against streamlog, in a network with only loopback. Needs apt-get and iproute2.
test-nats: install
	$(BIN)/python -m tests.nats.install
	$(BIN)/python -m tests.support.processes.isolated $(BIN)/pytest -p no:xdist $(REPORT) $(SELECTION) tests/nats

# Run Microsoft's Service Bus client against streamlog, in a network with only loopback. Needs iproute2.
test-servicebus: install
	$(BIN)/python -m tests.support.processes.isolated $(BIN)/pytest -p no:xdist $(REPORT) $(SELECTION) tests/servicebus

# Send a message between every pair of protocols, in a network with only loopback. Needs npm and iproute2.
test-pairs: install
	$(BIN)/python -m tests.pairs.install
	$(BIN)/python -m tests.support.processes.isolated $(BIN)/pytest -p no:xdist $(REPORT) tests/pairs

compatibility: install  ## Run other projects' test suites against real clusters: SUITE=name, QUICK=1, ONLY=regex, ORIGINAL=1.
	$(BIN)/python -m tests.outside $(SUITE) $(if $(QUICK),--quick) $(if $(PART),--part=$(PART)) $(if $(ORIGINAL),--original) $(if $(ONLY),--only '$(value ONLY)')

# Test the console in a browser. Needs Chromium and nginx.
test-console: install
	$(BIN)/pytest -p no:xdist $(REPORT) tests/console

MERMAID_VERSION := 11.17.2

$(VENV)/.docs: pyproject.toml | $(VENV)/.installed
	$(BIN)/python -m pip install --quiet --group docs
	@touch $@

# The site serves its own copy of the script that draws diagrams. Without npm, it shows their source text.
var/mermaid/mermaid.min.js:
	@mkdir -p $(@D)
	@if command -v npm >/dev/null; then cd $(@D) && npm pack --silent mermaid@$(MERMAID_VERSION) >/dev/null && \
	  tar -xzf mermaid-*.tgz --strip-components=2 package/dist/mermaid.min.js && rm mermaid-*.tgz; \
	else echo "note: npm is not installed, so the manual shows its diagrams as text" >&2; fi

docs: install $(VENV)/.docs var/mermaid/mermaid.min.js  ## Build the manual as a web site in var/site.
	PATH="$(abspath $(BIN)):$$PATH" NO_MKDOCS_2_WARNING=1 $(BIN)/mkdocs build --strict
	@echo "To read it at http://127.0.0.1:8000, run: python3 -m http.server --bind 127.0.0.1 --directory var/site"

# Take the screenshots in docs/pictures. Needs Chromium, and takes five minutes.
pictures: install
	$(BIN)/python -m tests.console.pictures

wheels: install  ## Build the source archive and the wheels into dist/.
	deploy/wheels.sh $(BIN)

release: install  ## Build and check all files of a release in dist/VERSION. Publishes nothing.
	$(BIN)/python -m deploy.release

# Run the compiled codec's tests under gcc's address and undefined-behaviour sanitizers.
# In a copy: only a process that has loaded the sanitizers can import this build. CPython does not
# free everything at its end, so leaks are looked for by a test instead.
sanitize: install
	rm -rf var/sanitize && mkdir -p var/sanitize && cp -r streamlog tests pyproject.toml var/sanitize
	CC=gcc CFLAGS='-O1 -g -UNDEBUG -fsanitize=address,undefined -fno-sanitize-recover=all' \
	  $(BIN)/python hatch_build.py var/sanitize
	cd var/sanitize && export PYTHONMALLOC=malloc ASAN_OPTIONS=detect_leaks=0 \
	  LD_PRELOAD="$$(gcc -print-file-name=libasan.so) $$(gcc -print-file-name=libstdc++.so.6)" && \
	  $(abspath $(BIN))/python -m streamlog.cli.main version | grep 'codec: on' && \
	  $(abspath $(BIN))/python -m pytest --capture=sys -k compiled \
	  tests/properties/streamlog/*/test_compiled_*.py tests/unit/streamlog/client/{produce,consume}

demo: install  ## Load a year of flights into three nodes, kill a leader, and check that nothing is lost.
	$(BIN)/python -m examples.flights.demo

sim: install  ## Simulate clusters under faults: SEEDS=300 START=0, BUDGET_MIN=80, or one SEED=17 with its trace.
	$(BIN)/python -m jepsen_like.sim $(if $(SEED),--seed $(SEED) \
	  $(if $(WITHOUT),--without $(WITHOUT)) $(if $(SKIP),--skip $(SKIP)) \
	  $(if $(STRIKES),--strikes $(STRIKES)) $(if $(OPERATIONS),--operations $(OPERATIONS)) \
	  $(if $(LOAD_MS),--load-ms $(LOAD_MS)) $(if $(PRODUCERS),--producers $(PRODUCERS)) \
	  $(if $(CONSUMERS),--consumers $(CONSUMERS)) $(if $(GROUPS),--groups $(GROUPS)) \
	  $(if $(MEMBERS),--members $(MEMBERS)),--start $(or $(START),0) $(if $(CLOSED),--closed) $(if $(KAFKA),--kafka) $(if $(QUEUES),--queues) $(if $(COMPACTION),--compaction) $(if $(TIERED),--tiered) $(if $(MESSAGING),--messaging) $(if $(MQTT),--mqtt) $(if $(PROTOCOLS),--protocols) $(if $(TRANSACTIONS),--transactions) \
	  $(if $(BUDGET_MIN),--minutes $(BUDGET_MIN),--seeds $(or $(SEEDS),300)))

# Recover thousands of disk states that a power cut may leave: STATES=8000 SEED=1.
crash-states: install
	$(BIN)/python -m jepsen_like.crash_states $(if $(STATES),--states $(STATES)) $(if $(SEED),--seed $(SEED))

# Kill nodes, revoke permissions and change certificates on three real nodes: MINUTES=10 SEED=1.
storm: install
	$(BIN)/python -m jepsen_like.storm $(if $(MINUTES),--minutes $(MINUTES)) $(if $(SEED),--seed $(SEED))

# Run all protocols at once on three real nodes under faults: MINUTES=60 SEED=1.
soak: install
	$(BIN)/python -m tests.soak $(if $(MINUTES),--minutes $(MINUTES)) $(if $(SEED),--seed $(SEED))

# Feed mutated input to the decoders: MINUTES=60 SEED=1, and TARGET for a single decoder.
fuzz: install
	$(BIN)/python -m jepsen_like.fuzz $(if $(MINUTES),--minutes $(MINUTES)) \
	  $(if $(TARGET),--target $(TARGET)) $(if $(SEED),--seed $(SEED))

bench: install  ## Compare with Kafka, RabbitMQ and NATS: QUICK=1 (ten minutes), KAFKA=1, QUEUES=1, AMQP=1, MQTT=1, REDIS=1, NATS=1, CLEANER=1, TRANSACTIONS=1, SECURE=1, JSON=file.
	$(BIN)/python -m benchmarks $(if $(QUICK),--quick) $(if $(SECURE),--secure) $(if $(KAFKA),--kafka) $(if $(QUEUES),--queues) \
	  $(if $(AMQP),--amqp) $(if $(MQTT),--mqtt) $(if $(REDIS),--redis) $(if $(NATS),--nats) $(if $(CLEANER),--cleaner) $(if $(TRANSACTIONS),--transactions) $(if $(ROUNDS),--rounds $(ROUNDS)) $(if $(JSON),--json $(JSON))

bench-tiered: install  ## Read a tiered topic of GB=10 on nodes with DISK_GB=1. It needs root, or DISK_GB=0.
	$(BIN)/python -m benchmarks.tiered --gb $(or $(GB),10) --disk-gb $(or $(DISK_GB),1)

cluster: install  ## Run three nodes on loopback until Ctrl-C.
	$(BIN)/streamlog dev --nodes 3

clean:  ## Remove everything that the targets created.
	rm -rf $(VENV) var build dist .mypy_cache .ruff_cache .pytest_cache .hypothesis streamlog/*/_*.so
