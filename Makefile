# Every target with a "##" comment is shown by `make help`.
SHELL := /bin/bash
.DEFAULT_GOAL := help
.DELETE_ON_ERROR:
.NOTPARALLEL:
# where it is set, each process of the tests compiles every module at its start
unexport PYTHONDONTWRITEBYTECODE

VENV := .venv
BIN := $(VENV)/bin
# The development environment has the interpreter that runs our packages. A system's own is built for speed, too:
# it starts a daemon a third sooner than one of pyenv. Another: make venv PYTHON=...
PYTHON = $(shell packaging/find-python system)
DEBIAN_PYTHON := /usr/bin/python3
OLDEST_VERSION := 3.9

QUICK_TESTS := tests/unit tests/property tests/golden tests/sim tests/bench
PYTEST := $(BIN)/pytest --timeout 300
FAST := not slow and not patient and not nightly
# in the same order each time, with the same random numbers: what fails in CI fails here, too
SUITE_PART ?= -m 'not nightly' --randomly-seed=1
# what deals with Python's own library: its names are checked by mypy, and each module is imported
LIBRARY_PART ?= -m '$(FAST)' $(addprefix tests/unit/,project/test_imports.py cli/hbmgr/test_hbmgr_arguments.py \
	linux/test_linux_*.py links/test_links_threads.py links/test_links_codec.py daemon/test_daemon_control.py \
	daemon/test_daemon_journal.py daemon/test_daemon_store.py agent/test_agent_in_runner.py \
	links/test_links_etcd_authorities.py)
TIMES := 20
TAKEOVERS := tests/lab/failover/test_takeover.py tests/lab/lease/test_lease_takeover.py tests/lab/lease/test_lease_guardian.py
PROSE := README.md ARCHITECTURE.md CONTRIBUTING.md CHANGELOG.md docs conf.d debian packaging opensvc_hb drivers tests

.PHONY: help setup setup-all venv demo lint test test-all test-quick test-suite test-oldest test-newest test-debian \
	test-packaging test-lab test-takeovers monkey test-agents can-run-vms vm-test vm-clean sim bench docs site deb rpm clean

help: ## show this list
	@awk -F ':.*## ' '/^[a-z-]+:.*## / {printf "  %-16s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

setup: ## install the Debian packages that building and testing need (as root; only what is missing)
	@packaging/install-system-packages packaging/build-packages.txt packaging/system-packages.txt

setup-all: setup
	@packaging/install-system-packages packaging/system-packages-all.txt

venv: setup $(BIN)/.tools ## make the development environment, .venv (PYTHON=... chooses another interpreter)

$(BIN)/.tools: packaging/tools.txt setup.cfg pyproject.toml
	@[ -x $(BIN)/python ] || { echo "making $(VENV) with $(PYTHON)"; "$(PYTHON)" -m venv $(VENV); }
	@$(BIN)/pip install --quiet --disable-pip-version-check --no-compile --requirement packaging/tools.txt
	@$(BIN)/pip install --quiet --disable-pip-version-check --no-compile --no-build-isolation \
		--config-settings editable_mode=compat --editable '.[test]'
	@$(BIN)/python -m compileall -q -j 0 opensvc_hb # else each of the lab's first nodes would
	@touch $@

demo: ## two nodes, one service, one node killed: watch the takeover (hbmgr demo)
	@packaging/run-demo

lint: venv ## ruff, mypy --strict, import contracts, spelling
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(BIN)/mypy --python-version $(OLDEST_VERSION)
	$(BIN)/lint-imports
	$(BIN)/codespell $(PROSE)

# The lab goes first: it waits much, and the others take what it leaves of the processors.
test: ## what each change must pass, as CI runs it (root for the lab; 10 minutes)
	@packaging/run-stages 'setup venv'
	@packaging/run-stages test-lab test-suite 'lint test-packaging test-oldest test-newest'

# Here the lab fills the processors itself: the lanes beside it would starve. After a failure the other stages go on.
test-all: export SUITE_PART =
test-all: export LIBRARY_PART = -n 2 tests/unit
test-all: ## the same and all that `make test` leaves out (root; two to three hours)
	@packaging/run-stages 'can-run-vms venv'
	@status=0; \
	packaging/run-stages test-lab || status=1; \
	packaging/run-stages lint test-suite 'test-packaging test-oldest test-newest test-debian' || status=1; \
	packaging/run-stages vm-test || status=1; \
	[ $$status = 0 ] || echo "!!!! FAILED: see the stages above !!!!"; exit $$status

test-quick: venv ## unit, property and golden tests but the slow ones: no root, under a minute
	$(PYTEST) -n 3 --dist loadfile -m '$(FAST)' $(QUICK_TESTS)

test-suite: venv
	@echo "with $$($(BIN)/python --version) ($(VENV))"
	@$(PYTEST) --collect-only $(QUICK_TESTS) >/dev/null || true # compiles the tests once, and not in each worker
	packaging/run-tests $(PYTEST) -n 3 --dist loadgroup $(SUITE_PART) $(QUICK_TESTS)

test-oldest: setup
	@if oldest=$$(packaging/find-python $(OLDEST_VERSION)); then \
		packaging/test-on-python "$$oldest" $(LIBRARY_PART); \
	else echo; echo "!!!! NOT TESTED: there is no Python $(OLDEST_VERSION) here, the oldest supported !!!!"; fi

test-newest: setup
	@packaging/test-on-python "$$(packaging/find-python newest)" $(LIBRARY_PART)

test-debian: setup-all
	@if [ -x $(DEBIAN_PYTHON) ] && command -v dpkg-buildpackage >/dev/null; then \
		packaging/test-on-debian -m 'not slow' $(QUICK_TESTS); \
	else echo; echo "!!!! NOT TESTED: no Debian here, so not with Debian's Python and its packages !!!!"; \
		[ "$$CI" != true ]; fi

test-packaging: venv ## build the wheel, the Debian and the RPM packages, look inside, run what they install
	packaging/run-tests $(PYTEST) $(SUITE_PART) tests/packaging

test-lab: venv ## two real nodes in namespaces of this machine (root)
	@if packaging/can-run-lab; then packaging/run-tests $(PYTEST) -n 6 --dist worksteal $(SUITE_PART) tests/lab; \
	else echo "!!!! NOT TESTED: the lab, for the reason above !!!!"; [ "$$CI" != true ]; fi

test-takeovers: venv ## the lab's takeover and guardian tests, 20 times over (root; 40 minutes; TIMES=...)
	LAB_TIMES=$(TIMES) $(PYTEST) -n 4 $(TAKEOVERS)

monkey: venv ## random use of two real nodes, judged from outside (root; a minute for each of ROUNDS=10; SEED=, STEPS=25)
	@seed=$(or $(SEED),$$RANDOM); echo "SEED=$$seed ROUNDS=$(or $(ROUNDS),10) STEPS=$(or $(STEPS),25)"; \
	LAB_SEED=$$seed LAB_ROUNDS=$(or $(ROUNDS),10) LAB_STEPS=$(or $(STEPS),25) \
		$(PYTEST) -n 2 -p no:randomly --show-capture=no tests/lab/operators/test_random_use.py

test-agents: venv ## a service inside an OpenSVC agent (root); AGENT=DIR: a real one, with all that its package installs
	AGENT=$(if $(AGENT),$(abspath $(AGENT))) $(PYTEST) tests/lab/installation/test_installed_agent.py

can-run-vms: setup-all
	@packaging/can-run-vms || echo "!!!! all else is tested, then this run ends as failed !!!!"

# A pair of machines needs two processors. With fewer, their heartbeats leave no time for anything else.
vm-test: venv setup-all ## two machines with kernels of their own, a shared disk, a plug to pull (root; 80 minutes)
	@packaging/can-run-vms
	$(BIN)/python tests/vm/image.py
	$(PYTEST) --timeout 2400 -n $$(($$(nproc) >= 4 ? 2 : 0)) --maxschedchunk 1 -p no:randomly tests/vm

vm-clean: ## remove the image of the VM tier's machines (1.3 GB), and the lab's stock Debian
	rm -rf /var/tmp/opensvc-hb-vm /var/tmp/opensvc-hb-stock*

sim: venv ## 2,000,000 steps of simulated clusters with every kind of fault, on all processors
	$(BIN)/python -m opensvc_hb.sim

bench: venv ## every figure of docs/performance.md, next to Pacemaker (root; half an hour; FULL=1: more samples)
	@tests/bench/install-peers
	$(BIN)/python tests/bench/bench.py $(if $(FULL),--full)

docs: venv ## write what follows from the code: rules.md, safety.md, svc.env(5), the version in all packages
	$(BIN)/python packaging/write-version
	$(BIN)/python packaging/draw-rules > docs/rules.md
	$(BIN)/python packaging/write-safety > docs/safety.md
	$(BIN)/python packaging/write-keywords-page > docs/man/svc.env.5
	$(BIN)/python packaging/write-keywords-page --markdown > docs/service-file.md

site: .venv-site/.tools ## build the guides as a web site into build/site; a broken link fails
	.venv-site/bin/mkdocs build

.venv-site/.tools: packaging/site-tools.txt
	@packaging/find-python system >/dev/null || packaging/install-system-packages packaging/site-packages.txt
	@python=$$(packaging/find-python system) || { echo "make site needs Python's venv: install python3-venv"; exit 1; }; \
		"$$python" -m venv .venv-site
	@.venv-site/bin/pip install --quiet --disable-pip-version-check --requirement packaging/site-tools.txt
	@touch $@

deb: ## build the Debian packages into build/ (as root it installs what building needs)
	@[ "$$(id -u)" != 0 ] || packaging/install-system-packages packaging/build-packages.txt
	@packaging/build-deb

rpm: ## build the RPM packages for RHEL 9 and 10 into build/ (RHEL=10: for one of them)
	@[ "$$(id -u)" != 0 ] || packaging/install-system-packages packaging/build-packages-rpm.txt
	@packaging/build-rpm

clean: ## remove what was built, environments included
	rm -rf build dist *.egg-info .venv .venv-* .mypy_cache .ruff_cache .pytest_cache .hypothesis .import_linter_cache
