# What a newcomer types. Everything is installed into .venv; `make demo` and `make test` need no root, Java or Docker.
SHELL := bash
.ONESHELL:
.SHELLFLAGS := -eu -o pipefail -c
.DEFAULT_GOAL := help

PYTHON ?= python3
BIN := .venv/bin
# One job for each core, but at most eight: each job starts nodes and Java processes of its own.
JOBS ?= $(shell cores=$$(nproc 2> /dev/null || echo 2); echo $$((cores < 8 ? cores : 8)))
CLIENT ?= *
SHARD ?= 1/1
MINUTES ?= $(if $(SINCE),5,60)
PYTEST = $(BIN)/pytest --numprocesses $(JOBS) --dist loadfile --no-loadscope-reorder \
  $(if $(AREA),--area $(AREA)) $(if $(REPORTS),--junitxml "$(REPORTS)/$@.xml")

.PHONY: help setup demo test gate test-newcomer test-gate test-deep search corpus lint atheris fuzz model proof mutants sim reach sim-long sim-mutants weaken clients engines pyiceberg-suite upgrade-test outage-test volumes log-tier guest figures bench bench-peers bench-uplink containers week image dist docs reference fixtures formats lock clean

# These stamps make a second `make` cost nothing. The first stands for the packages of `pip install .`, and the second
# for those that the tests need as well.
.venv/.runtime: ci/requirements.lock pyproject.toml
	@ci/setup "$(PYTHON)"
	touch $@

.venv/.ready: .venv/.runtime
	@ci/setup "$(PYTHON)" dev
	touch $@

##@ Every day

demo: .venv/.runtime  ## break a three-node cluster on purpose and have TLC check what happened
	$(BIN)/tracegen demo

test: .venv/.ready  ## run the quick tests of every package; JOBS=4: on four cores
	@$(PYTEST) --suite test --by-folder --override-ini console_output_style=classic $(TEST_OPTIONS)

lint: .venv/.ready  ## check style, imports and types
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(BIN)/lint-imports --no-cache
	$(BIN)/mypy --num-workers $(JOBS)

gate: .venv/.ready  ## run all that a merge must pass (needs root); AREA=origins: one area of ci/areas.toml
	$(BIN)/python -m ci.gate --reports "$(or $(REPORTS),build/gate)" --area "$(AREA)"

docs: .venv/.ready  ## build the manual as a website, in build/docs
	ci/uv pip install --quiet --python $(BIN)/python --constraint ci/requirements.lock "mkdocs-material>=9.5,<10"
	$(BIN)/mkdocs build --strict --config-file ci/mkdocs.yml

##@ Set up and maintain

help:  ## list these targets
	@sed -nE 's/^##@ (.*)/\n\1/p; s/^([a-z-]+):.*## /  \1\t/p' Makefile | tail -n +2 | expand -t 19

setup: .venv/.ready  ## install all pinned dependencies and our three commands into .venv

reference: .venv/.ready  ## write the reference pages, and the schema of traces, from the tables in the code
	$(BIN)/python -m ci.reference

corpus: .venv/.ready  ## choose the gate's simulated runs again, by coverage for each CPU-second (ci/corpus.toml)
	$(BIN)/python -m ci.corpus --jobs $(JOBS)

lock: .venv/.runtime  ## pin the newest dependencies, with hashes
	pin=(ci/uv pip compile --quiet --upgrade --universal --python-version 3.11 --generate-hashes --no-header)
	"$${pin[@]}" --extra dev --output-file ci/requirements.lock pyproject.toml
	for clients in ci/clients/*.in; do
	  "$${pin[@]}" --output-file "$${clients%.in}.lock" "$$clients"
	done

clean:  ## remove generated files, except runs/
	rm -rf .venv .venv-clients build *.egg-info .pytest_cache .mypy_cache .ruff_cache .hypothesis

##@ Larger suites

test-newcomer: .venv/.ready  ## run `make demo` and `make test` as an ordinary user without a compiler (needs root)
	$(BIN)/python -m ci.newcomer $(OPTIONS)

test-gate: .venv/.ready  ## the slower tests of the gate: incidents, the corpus of seeds, models, real nodes, clients
	$(PYTEST) --suite gate --durations 10 --numprocesses $$(($(JOBS) * 3 / 2))  # these tests wait for nodes a third of the time

test-deep: atheris  ## every test at full size (hours; needs root); resumes where it was stopped; SHARD=2/8: a part
	$(PYTEST) --suite deep --durations 10 --shard $(SHARD) --journal build/test-deep

model: .venv/.ready  ## check every bounded model, the long ones too, and refute every spec mutant (an hour or more)
	$(BIN)/pytest --numprocesses $(JOBS) -vv spec/tests

proof: .venv/.runtime  ## have an installed TLAPS check the proofs, and record that; OPTIONS=--help: the options
	@$(BIN)/python -m ci.proof $(OPTIONS)

##@ Search for bugs

search: .venv/.ready  ## try new short runs for MINUTES=60, and write a test for each failure; SINCE=main: aim at your change, for MINUTES=5
	$(BIN)/tracegen search --minutes $(MINUTES) --jobs $(JOBS) $(if $(SEED),--seed $(SEED)) $(if $(SINCE),--since "$(SINCE)") \
	  --tests integration/simulation/found $(OPTIONS)

sim: .venv/.ready  ## simulate 2,000 clusters with a mix of faults each, 200 whose members change, 500 stores, and incidents (40 minutes)
	$(BIN)/tracegen sim --seeds 1..2000 --jobs $(JOBS)
	$(BIN)/tracegen sim --profile membership --seeds 1000000..1000199 --jobs $(JOBS)
	$(BIN)/tracegen sim --profile erasure --seeds 2000000..2000199 --jobs $(JOBS)
	$(BIN)/tracegen sim --target store --seeds 1..500
	$(BIN)/tracegen sim --target incidents --seeds 1..20

sim-long: .venv/.ready  ## simulate 10,000 clusters, all of which must pass
	$(BIN)/tracegen sim --seeds 1..10000 --jobs $(JOBS)

fuzz: atheris  ## feed each parser of untrusted input a million inputs, guided by coverage where atheris has a wheel
	nice -n 15 $(BIN)/python -m ci.fuzz

atheris: .venv/.ready
	ci/uv pip install --quiet --python $(BIN)/python --only-binary :all: "atheris>=3" || echo "atheris cannot be installed here"

##@ Measure the harness

mutants: .venv/.ready  ## show that the checker catches every deliberate bug, without false positives
	$(BIN)/tracegen mutants --seeds 1..50

sim-mutants: .venv/.ready  ## how soon the simulator finds each deliberate bug: a table
	$(BIN)/tracegen mutants --backend sim --target cluster --blind --jobs $(JOBS)

reach: .venv/.ready  ## search for MINUTES=60, and report the features, operations and statements that no run reached
	$(BIN)/python -m ci.reach --minutes $(MINUTES) --jobs $(JOBS)

weaken: .venv/.ready  ## weaken each condition of the spec in turn: a trace or a model must notice (10 minutes of CPU)
	$(BIN)/python -m integration.traces.corpus $(JOBS)

##@ Real clients and containers

clients: .venv/.ready  ## S3 clients (CLIENT=boto3: one): 2,000 files, 1 GiB; one node, and three with one killed
	CLIENT_JOBS=full $(BIN)/pytest -m clients -s integration/clients/test_$(CLIENT).py

engines: .venv/.ready  ## engines that store their data in S3 (SlateDB, ZeroFS, Icechunk, delta-rs, Lance, Databend), with large jobs
	CLIENT_JOBS=full $(BIN)/pytest -m clients -s integration/lakehouse/test_engines.py

outage-test: .venv/.ready  ## five real jobs on pinned data, while the uplink and one of three containers are down
	$(BIN)/pytest integration/outage

upgrade-test: .venv/.ready  ## upgrade, roll back and finalize three containers under faults; FROM=a revision, directory or wheel
	$(BIN)/tracegen run integration/upgrade/rolling.toml --backend docker $(if $(FROM),--set "previous=$(FROM)")

week: .venv/.ready  ## an operator's week on containers, under load, in MINUTES=60; STEPS=a,b: only some; needs root
	$(BIN)/python -m integration.week --minutes $(MINUTES) --only "$(STEPS)"

containers: .venv/.ready  ## fifty runs in containers: check for leftovers; measure runs per hour and startup time
	CONTAINER_RUNS=50 $(BIN)/pytest -s tracegen/amberio/tests/test_docker_left.py

##@ Experimental components

volumes: .venv/.ready  ## block volumes: 1,000 simulated clusters, every mutant, all of iscsi-test-cu (30 minutes)
	$(BIN)/tracegen sim --target volumes --seeds 1..1000
	$(BIN)/tracegen mutants --backend sim --target volumes
	CLIENT_JOBS=full $(BIN)/pytest -m clients integration/block/test_closed.py

guest: .venv/.ready  ## Linux in QEMU on volumes: a database loses power, and NVMe loses a node (Debian only)
	$(BIN)/pytest integration/block/in_guest.py

log-tier: .venv/.ready  ## the log-authoritative tier: its models, 500 simulated runs, every mutant (30 minutes)
	$(BIN)/checker model --spec logtiering
	$(BIN)/tracegen sim --target log-tier --seeds 1..500
	$(BIN)/tracegen mutants --backend sim --target log-tier

pyiceberg-suite: .venv/.ready  ## pyiceberg's own catalog tests, against a node
	$(BIN)/python -m integration.lakehouse.pyiceberg_suite

##@ Benchmarks

figures: .venv/.ready build/peers  ## measure the times in docs/internals/performance.md, on an idle machine (20 minutes)
	export PATH="$$PATH:$$PWD/build/peers/bin" AMBERIO_INSTALL=yes
	ci/debian-packages wrk
	$(BIN)/python -m ci.bench.server --seconds 1 --rounds 3 --chart build/performance.svg \
	  $(addprefix --store ,minio one workers minio-3 three)
	$(BIN)/python -m ci.bench.cache.peers --rows 'GET|Parquet' --columns 'nodes?$$|rclone|Seaweed'
	$(BIN)/python -m ci.bench.checking.checker --events 10000 --events 100000
	$(BIN)/python -m ci.bench.checking.plain_tlc --repeat 1
	$(BIN)/python -m ci.bench.cache.uplink --mbits 20 --jobs sync --seconds 10

build/peers:
	micromamba create --quiet --yes --prefix "$$PWD/$@" --channel conda-forge minio-server seaweedfs garage

bench: .venv/.ready  ## run every benchmark in turn (hours; needs wrk); `python -m ci.bench NAME` runs one
	$(BIN)/python -m ci.bench

bench-peers: .venv/.ready build/peers  ## S3 side by side with MinIO, SeaweedFS, Ceph RGW and Garage, from apt and micromamba (30 minutes)
	ci/debian-packages wrk radosgw ceph-mon ceph-osd || true
	export PATH="$$PATH:$$PWD/build/peers/bin"
	$(BIN)/python -m ci.bench.server --chart build/performance.svg

bench-uplink: .venv/.ready  ## real clients through the cache at 2, 20 and 200 Mbit/s, beside direct access and rclone (10 minutes)
	$(BIN)/python -m ci.bench.cache.uplink $(OPTIONS)

##@ Release

image: .venv/.ready  ## build the image, amberio and amberio:VERSION, with Docker (a minute or two)
	$(BIN)/python -m tracegen.amberio.cluster.images.build amberio

dist: docs image  ## build a release in build/dist: source archive, wheel, image, manual, and their SHA256SUMS
	version=$$($(BIN)/amberio --version | cut -d ' ' -f 2)
	rm -rf build/dist
	ci/uv build --quiet --no-build-isolation --python $(BIN)/python --out-dir build/dist  # the wheel, from the archive
	cd build/dist
	docker save "amberio:$$version" amberio:latest | gzip --fast > "amberio-$$version-image.tar.gz"
	tar --create --gzip --file "amberio-$$version-manual.tar.gz" --directory .. --transform "s/^docs/amberio-$$version-manual/" docs
	sha256sum amberio-* | tee SHA256SUMS

fixtures: .venv/.ready  ## have a commit's own code record its data and interfaces, COMMIT=main, which later ones must keep
	$(BIN)/python -m integration.stability.record "$(COMMIT)"

formats: .venv/.ready  ## freeze the layouts behind new format numbers, and list their digests
	$(BIN)/python -m integration.stability.formats
	$(BIN)/python -m integration.stability.digests
