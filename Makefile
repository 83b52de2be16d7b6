# One entry point for everything. `make help` lists the targets.
SHELL := /bin/bash
.DEFAULT_GOAL := help
# The first that runs is taken: a shim of pyenv may stand for an interpreter that is not there.
# 3.14 comes late because `make proto` can not run on it.
PYTHON ?= python3.13 python3.12 python3.11 python3.14 python3
NEWEST_PYTHON ?= 3.14
SUITABLE := import ensurepip, sys; sys.exit(sys.version_info < (3, 11))
VENV := .venv
BIN := $(VENV)/bin
CODEC := streamlog/client/_codec.c
JOBS ?= 2
# How often a test that failed is tried again; each that needed it is named at the end.
RERUNS ?= 0

.PHONY: help install proto kafka-protocol proto-baseline buf toolchains test-clients test-lowest test-newest demo test test-long lint check sim \
  test-all test-faults test-simulated test-exhaustive test-engines test-kafka test-queues test-sqs test-console docs pictures wheels sanitize crash-states storm fuzz bench cluster clean

help:  ## This list.
	@grep -hE '^[a-z-]+:.*##' $(MAKEFILE_LIST) | sed -E 's/:[^#]*## /\t/' | expand -t 17

$(VENV)/.installed: pyproject.toml
	@test -x $(BIN)/python || { \
	  for python in $(PYTHON); do \
	    $$python -c '$(SUITABLE)' 2>/dev/null && exec $$python -m venv $(VENV); \
	  done; \
	  echo "error: no Python 3.11 or newer with venv is among: $(PYTHON);" \
	    "apt-get install python3-venv, or make install PYTHON=/path/to/python" >&2; exit 1; }
	$(BIN)/python -m pip install --quiet --upgrade 'pip>=25.1'
	$(BIN)/python -m pip install --quiet --group dev --editable '.[server,console,sqs]'
	@touch $@

# pip has tried this, too, but hides the notice when there is no compiler. Then it is tried each time.
$(VENV)/.compiled: $(CODEC) hatch_build.py | $(VENV)/.installed
	@if $(BIN)/python hatch_build.py $(CODEC); then touch $@; fi

install: $(VENV)/.installed $(VENV)/.compiled  ## Make the virtual environment, and compile the codec.

proto: install  ## Generate Python, the API reference and test vectors from proto/ and contract/mapping_table.py.
	@$(BIN)/python -c 'import sys; sys.exit(sys.version_info >= (3, 14))' || { echo "error: make proto needs" \
	  "Python 3.11 to 3.13; the generator for 3.14 writes code that protobuf 5 and 6 refuse" >&2; exit 1; }
	$(BIN)/python -m grpc_tools.protoc -Iproto --python_out=. --pyi_out=. \
	  $$(cd proto && find . -name '*.proto' | sed 's,^\./,,' | sort)
	$(BIN)/python -m contract.mapping
	$(BIN)/python -m contract.reference > docs/reference/grpc-api.md.new && mv docs/reference/grpc-api.md.new docs/reference/grpc-api.md
	$(BIN)/python -m contract.vectors

kafka-protocol: install  ## Generate streamlog/protocols/kafka/messages from Kafka's schemas; needs Maven.
	$(BIN)/python -m contract.kafka
	$(BIN)/python -m streamlog.protocols.kafka.documentation > docs/reference/kafka-apis.md

BUF := $(CURDIR)/var/buf/node_modules/.bin/buf
BUF_VERSION := 1.75.0
BASELINE := $(CURDIR)/proto/baseline.binpb
PROTO ?= proto

$(BUF):
	@mkdir -p var/buf
	@npm install --silent --prefix var/buf --no-save --no-package-lock @bufbuild/buf@$(BUF_VERSION)

buf: $(BUF)  ## Lint proto/ and look for breaking changes; needs npm.
	cd $(PROTO) && $(BUF) lint
	cd $(PROTO) && $(BUF) breaking --against $(BASELINE)
	cd $(PROTO) && $(BUF) breaking --against $(BASELINE) --config buf.stored.yaml

proto-baseline: $(BUF)  ## After a release: what it has in proto/ must not break from now on.
	cd proto && $(BUF) build --exclude-source-info -o $(BASELINE)

toolchains: install  ## What is missing to build the clients in other languages; INSTALL=1: get what Debian has.
	$(BIN)/python -m contract.toolchains $(if $(INSTALL),--install)

test-clients: install  ## Build the clients in all languages and run them against each other.
	@$(BIN)/python -m contract.toolchains || true
	$(BIN)/pytest -p no:xdist -rsR --reruns $(RERUNS) tests/clients

lint: install  ## Format, lint, types and layers.
	$(BIN)/ruff format --check .
	$(BIN)/ruff check .
	$(BIN)/mypy
	$(BIN)/lint-imports

check: lint  ## Lint and the fast tests; a few minutes.
	$(BIN)/pytest -q -n $(JOBS) --dist worksteal -m "not long and not exhaustive" tests/unit tests/architecture tests/scenarios \
	  tests/compatibility/test_surface.py

test: lint  ## Lint, and the tests that show that it works; some twenty minutes on two cores.
	$(BIN)/pytest -n $(JOBS) --dist worksteal -m "not long and not exhaustive" -rR --reruns $(RERUNS) --durations=30

LONG = $(BIN)/pytest -n $(JOBS) --dist worksteal -m "long and not exhaustive" -rR --reruns $(RERUNS) --durations=30
SIMULATED := $(patsubst %,tests/integration/test_%.py,simulation planted_bugs crash_states)

test-long: test-faults test-simulated  ## The next two.

test-faults: install  ## Faults on real clusters, and other tests that take long.
	$(LONG) $(addprefix --ignore=,$(SIMULATED))

test-simulated: install  ## 80 simulated seeds, planted bugs, crash states.
	$(LONG) $(SIMULATED)

# Optimizing takes the compilers minutes, and no rate is recorded here.
test-all: export CARGO_PROFILE_RELEASE_OPT_LEVEL = 0
test-all: export CMAKE_BUILD_TYPE = None
test-all: test test-long test-console test-lowest test-clients test-queues test-sqs test-kafka  ## CI's tests, and the suites that need other programs or packages.

test-exhaustive: install  ## What CI has no time for: 220 more seeds, the other planted bugs, raftos.
	$(BIN)/pytest -n $(JOBS) --dist worksteal -m exhaustive -rR --reruns $(RERUNS)

# How help is laid out depends on typer's version; old packages warn of what has changed since.
# The tests of escaping and alerts need packages of the group dev.
test-lowest: install  ## Tests with the oldest versions of other packages that pyproject.toml allows.
	$(BIN)/uv venv --quiet --clear --python $(BIN)/python $(VENV)/lowest
	$(BIN)/uv pip install --quiet --python $(VENV)/lowest --resolution lowest-direct --editable '.[server,postgres]' \
	  $$($(BIN)/pip freeze | grep -E '^(pytest|hypothesis)')
	$(VENV)/lowest/bin/python -m pytest -W ignore::DeprecationWarning -n $(JOBS) -rR --reruns $(RERUNS) \
	  tests/unit/streamlog/cli tests/unit/streamlog/client/connections tests/unit/streamlog/adapters \
	  tests/unit/streamlog/node/metrics --ignore=tests/unit/streamlog/cli/test_help.py \
	  --ignore=tests/unit/streamlog/cli/test_cli_documentation.py \
	  --ignore=tests/unit/streamlog/cli/test_escaping.py --ignore=tests/unit/streamlog/node/metrics/test_alerts.py

test-newest: install  ## Some tests with Python 3.14 and the newest gRPC and protobuf; NEWEST_PYTHON=/path/to/python.
	$(BIN)/uv venv --quiet --clear --no-python-downloads --python $(NEWEST_PYTHON) $(VENV)/newest
	$(BIN)/uv pip install --quiet --python $(VENV)/newest --editable '.[server,console,sqs,arrow]' grpcio-tools \
	  $$($(BIN)/pip freeze | grep -E '^(pytest|hypothesis|httpx|confluent)')
	$(VENV)/newest/bin/python -m pytest -n $(JOBS) -rR --reruns $(RERUNS) -m "not long and not exhaustive" \
	  tests/unit/streamlog/adapters tests/unit/streamlog/model tests/unit/streamlog/client/connections \
	  tests/integration/test_background_defects.py tests/integration/test_provider_roles.py \
	  tests/integration/test_one_node.py tests/integration/secure_client

test-engines: install  ## Read with real Spark, Dask, Polars and pandas; needs Java 17 and 1.5 GB.
	test -x $(VENV)/engines/bin/python || $(BIN)/python -m venv --without-pip $(VENV)/engines
	$(BIN)/pip --python $(VENV)/engines/bin/python install --quiet --group engines --editable '.[server]'
	$(VENV)/engines/bin/python -m pytest -p no:xdist tests/engines

test-kafka: install  ## Kafka's tools, a real Kafka, franz-go's tests and four more clients judge the Kafka listener; needs Java 17, Maven, Go, npm.
	$(BIN)/pytest -p no:xdist -rR --reruns $(RERUNS) tests/kafka

test-queues: install  ## Queues and the outbox with real processes; needs PostgreSQL (apt-get install postgresql).
	$(BIN)/pytest -p no:xdist -rR --reruns $(RERUNS) tests/queues

test-sqs: install  ## moto's suites, Celery and the AWS CLI judge the SQS gateway; needs awscli and iproute2.
	test -x $(VENV)/sqs/bin/python || $(BIN)/python -m venv --without-pip $(VENV)/sqs
	$(BIN)/pip --python $(VENV)/sqs/bin/python install --quiet --group sqs-clients --editable '.[server]'
	test -f var/sqs/moto-5.2.7.tar.gz || $(BIN)/pip download --quiet --no-deps --no-binary moto --dest var/sqs moto==5.2.7
	$(VENV)/sqs/bin/python -m pytest -p no:xdist -rR --reruns $(RERUNS) tests/sqs

test-console: install  ## A browser walks through the console; needs Chromium (apt-get install chromium).
	$(BIN)/pytest -p no:xdist -rR --reruns $(RERUNS) tests/console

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

pictures: install  ## The pictures of the console in docs/pictures; needs Chromium, and five minutes of traffic.
	$(BIN)/python -m tests.console.pictures

wheels: install  ## Sources and wheels into dist/: compiled as far as this machine can, and a pure one.
	deploy/wheels.sh $(BIN)

# In a copy: only a process that has loaded the sanitizers can import this build. CPython does not
# free everything at its end, so leaks are looked for by a test instead.
sanitize: install  ## The compiled codec's tests under gcc's address and undefined-behaviour sanitizers.
	rm -rf var/sanitize && mkdir -p var/sanitize && cp -r streamlog tests pyproject.toml var/sanitize
	CC=gcc CFLAGS='-O1 -g -UNDEBUG -fsanitize=address,undefined -fno-sanitize-recover=all' \
	  $(BIN)/python hatch_build.py var/sanitize/$(CODEC)
	cd var/sanitize && export PYTHONMALLOC=malloc ASAN_OPTIONS=detect_leaks=0 \
	  LD_PRELOAD="$$(gcc -print-file-name=libasan.so) $$(gcc -print-file-name=libstdc++.so.6)" && \
	  $(abspath $(BIN))/python -m streamlog.cli.main version | grep 'codec: on' && \
	  $(abspath $(BIN))/python -m pytest --capture=sys -k compiled \
	  tests/properties/streamlog/client/test_compiled_*.py tests/unit/streamlog/client/{produce,consume}

demo: install  ## Three nodes, a year of flights, one killed leader; proves that nothing is lost.
	$(BIN)/python -m examples.flights.demo

sim: install  ## Simulate: SEEDS=300 START=0, or BUDGET_MIN=80, or one SEED=17 twice with its trace.
	$(BIN)/python -m jepsen_like.sim $(if $(SEED),--seed $(SEED) \
	  $(if $(WITHOUT),--without $(WITHOUT)) $(if $(SKIP),--skip $(SKIP)) \
	  $(if $(STRIKES),--strikes $(STRIKES)) $(if $(OPERATIONS),--operations $(OPERATIONS)) \
	  $(if $(LOAD_MS),--load-ms $(LOAD_MS)) $(if $(PRODUCERS),--producers $(PRODUCERS)) \
	  $(if $(CONSUMERS),--consumers $(CONSUMERS)) $(if $(GROUPS),--groups $(GROUPS)) \
	  $(if $(MEMBERS),--members $(MEMBERS)),--start $(or $(START),0) $(if $(CLOSED),--closed) $(if $(KAFKA),--kafka) $(if $(QUEUES),--queues) \
	  $(if $(BUDGET_MIN),--minutes $(BUDGET_MIN),--seeds $(or $(SEEDS),300)))

crash-states: install  ## What power cuts leave of a disk, thousands of states: STATES=8000 SEED=1.
	$(BIN)/python -m jepsen_like.crash_states $(if $(STATES),--states $(STATES)) $(if $(SEED),--seed $(SEED))

storm: install  ## Kills, revocations and certificate changes on three real nodes: MINUTES=10 SEED=1.
	$(BIN)/python -m jepsen_like.storm $(if $(MINUTES),--minutes $(MINUTES)) $(if $(SEED),--seed $(SEED))

fuzz: install  ## Feed the decoders mutated input: MINUTES=60, TARGET= for one of them, SEED=1.
	$(BIN)/python -m jepsen_like.fuzz $(if $(MINUTES),--minutes $(MINUTES)) \
	  $(if $(TARGET),--target $(TARGET)) $(if $(SEED),--seed $(SEED))

bench: install  ## Beside Kafka and NATS on this machine; QUICK=1 for five minutes, SECURE=1 with TLS and logins, KAFKA=1 Kafka's clients alone, QUEUES=1 queues alone.
	$(BIN)/python -m benchmarks $(if $(QUICK),--quick) $(if $(SECURE),--secure) $(if $(KAFKA),--kafka) $(if $(QUEUES),--queues)

cluster: install  ## Three nodes on loopback until Ctrl-C.
	$(BIN)/streamlog dev --nodes 3

clean:  ## Remove what the targets above made.
	rm -rf $(VENV) var build dist .mypy_cache .ruff_cache .pytest_cache .hypothesis $(CODEC:.c=.*.so)
