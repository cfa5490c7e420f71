# Every target with a "##" comment is shown by `make help`.
SHELL := /bin/bash
.DEFAULT_GOAL := help
.DELETE_ON_ERROR:
.NOTPARALLEL:
# where it is set, each process of the tests compiles every module at its start
unexport PYTHONDONTWRITEBYTECODE

VENV := .venv
BIN := $(VENV)/bin
# The Python of .python-version, else the newest one. Another: make venv PYTHON=...
PYTHON = $(shell packaging/find-python)
NO_PYTHON := This needs Python 3.11 or newer with venv. As root: apt install python3-venv, or dnf install python3.12

PYTEST := $(BIN)/pytest --timeout 300
PYTEST_WITH_AGENT = AGENT=$(abspath $(AGENT)) $(PYTEST)
AGENT_COMMANDS := tests/lab/installation/test_agent_commands.py
RUN_STAGES := $(BIN)/python tests/run_stages.py
# tests/stages.ini declares the stages. Three run at once, in this order.
# The lab ends first, and packaging follows: beside the lab, a build gets too little processor time.
QUICK_STAGES := lab suite decisions lint
SLOW_STAGES := lab-slow suite-slow decisions-slow packaging
TIMES := 20
MINUTES := 120
TAKEOVERS := tests/lab/failover/test_takeover.py tests/lab/lease/test_lease_takeover.py tests/lab/lease/test_lease_guardian.py
PROSE := README.md ARCHITECTURE.md CONTRIBUTING.md CHANGELOG.md docs conf.d debian packaging opensvc_hb drivers tests

.PHONY: help setup setup-slow setup-all venv demo lint test test-slow test-release test-rotation test-all test-results \
	test-quick test-takeovers monkey test-agents test-agent-commands test-agent-installation test-agent-recovery \
	vm-clean sim bench docs site deb rpm repo clean

help: ## show this list
	@awk -F ':.*## ' '/^[a-z-]+:.*## / {printf "  %-16s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

setup: ## install the Debian packages that `make test` needs (as root; only what is missing)
	@packaging/install-system-packages packaging/system-packages.txt

setup-slow: setup
	@packaging/install-system-packages packaging/build-packages.txt packaging/system-packages-slow.txt

setup-all: setup-slow
	@packaging/install-system-packages packaging/system-packages-all.txt packaging/build-packages-repo.txt

venv: setup $(BIN)/.tools ## make the development environment, .venv (PYTHON=... chooses another interpreter)

$(BIN)/.tools: .python-version packaging/tools.txt setup.cfg pyproject.toml
	@python=$$(command -v "$(PYTHON)") || { echo "$(NO_PYTHON)" >&2; exit 1; }; \
		[ "$$($(BIN)/python --version 2>&1)" = "$$("$$python" --version)" ] || \
		{ echo "making $(VENV) with $$python"; "$$python" -m venv --clear $(VENV); }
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
	$(BIN)/mypy
	$(BIN)/lint-imports
	$(BIN)/codespell $(PROSE)

# Status 3: no stage has failed, but the table shows one that this machine cannot run in full. CI must run the lab.
define run_for_each_change
@$(RUN_STAGES) --again --at-once 3 --only-these $(1) || [ $$? = 3 ]
@[ "$$CI" != true ] || packaging/can-run-lab
endef

test: venv ## lint, the quick tests, and real nodes for the main promises (root for the nodes; about 6 minutes)
	$(call run_for_each_change,$(QUICK_STAGES))

test-slow: venv setup-slow ## the slow tests, more real nodes, and the packages (root; STAGE='a b': only these)
	$(call run_for_each_change,$(or $(STAGE),$(SLOW_STAGES)))

test-release: venv $(if $(PLAN),,setup-all) ## the release gate, on one commit (root; 150 minutes; AGENTS=DIR with the real agents in 1.8 and 2.1; PLAN=1: run nothing)
	@$(RUN_STAGES) --gate --only-these $(if $(PLAN),--plan)

test-rotation: venv $(if $(PLAN),,setup-all) ## the stages outside the gate that have waited longest (root; MINUTES=120; PLAN=1: run nothing)
	@$(RUN_STAGES) --rotation $(MINUTES) --again --only-these $(if $(PLAN),--plan)

test-all: venv setup-all ## each stage that has not passed for its files (root; hours; STAGE='a b': only these; AGAIN=1: passed ones too)
	@$(RUN_STAGES) $(if $(AGAIN),--again) $(STAGE)

test-results: venv ## the table of all stages for this tree; runs nothing
	@$(RUN_STAGES) --table

test-quick: venv ## the quick tests, as a plain `pytest` chooses them, on all processors (no root; about 3 minutes)
	$(PYTEST) -n auto --dist loadgroup

test-takeovers: venv setup-slow ## the lab's takeover and guardian tests, 20 times over (root; TIMES=...)
	LAB_TIMES=$(TIMES) $(PYTEST) -n 4 $(TAKEOVERS)

monkey: venv setup-slow ## random use of two real nodes, judged from outside (root; ROUNDS=10, SEED=, STEPS=25)
	@seed=$(or $(SEED),$$RANDOM); echo "SEED=$$seed ROUNDS=$(or $(ROUNDS),10) STEPS=$(or $(STEPS),25)"; \
	LAB_SEED=$$seed LAB_ROUNDS=$(or $(ROUNDS),10) LAB_STEPS=$(or $(STEPS),25) \
		$(PYTEST) -n 2 -p no:randomly --show-capture=no tests/lab/operators/test_random_use.py

test-agents: test-agent-commands test-agent-installation test-agent-recovery ## a service inside an OpenSVC agent (root); AGENT=DIR: a real one, with all that its package installs

test-agent-commands: venv setup-slow
	$(PYTEST_WITH_AGENT) $(AGENT_COMMANDS) tests/lab/sweep

test-agent-installation: venv setup-slow
	$(PYTEST_WITH_AGENT) tests/lab/installation/test_installed_agent.py $(if $(AGENT),$(wildcard tests/lab/installation/real_agent_*.py))

test-agent-recovery: venv setup-slow
	$(if $(AGENT),$(PYTEST_WITH_AGENT) -m any_agent --ignore $(AGENT_COMMANDS) tests/lab)

vm-clean: ## remove the image of the VM tier's machines and the kept clusters (up to 25 GB), and the lab's stock Debian
	rm -rf /var/tmp/opensvc-hb-vm /var/tmp/opensvc-hb-stock*

sim: venv ## simulated clusters with every kind of fault, on fresh seeds (SEED=, STEPS=2000000)
	$(BIN)/python -m tests.sim.many_seeds $(if $(SEED),--seed $(SEED)) $(if $(STEPS),--steps $(STEPS))

bench: venv setup-slow ## measure and write the tables of docs/5-reference/performance.md (root; an hour; PART=, FULL=1, AGENT=DIR)
	@tests/bench/install-peers
	$(BIN)/python tests/bench/bench.py --document $(PART) $(if $(FULL),--full) $(addprefix --agent ,$(AGENT))

docs: venv ## write what follows from the code: rules, alarms, safety, limits, svc.env(5), the version in all packages
	$(BIN)/python packaging/write-version
	$(BIN)/python packaging/draw-rules > docs/5-reference/rules.md
	$(BIN)/python packaging/write-alarms
	$(BIN)/python packaging/write-safety > docs/1-plan/safety.md
	$(BIN)/python packaging/write-limits > docs/5-reference/limits.md
	$(BIN)/python packaging/write-keywords-page > docs/man/svc.env.5
	$(BIN)/python packaging/write-keywords-page --markdown > docs/5-reference/service-file.md

site: .venv-site/.tools ## build the guides as a web site into build/site; a broken link fails
	@command -v mandoc >/dev/null || packaging/install-system-packages packaging/site-packages.txt
	.venv-site/bin/mkdocs build

.venv-site/.tools: packaging/site-tools.txt
	@packaging/find-python >/dev/null || packaging/install-system-packages packaging/site-packages.txt
	@python=$$(packaging/find-python) || { echo "make site needs Python's venv: install python3-venv"; exit 1; }; \
		"$$python" -m venv .venv-site
	@.venv-site/bin/pip install --quiet --disable-pip-version-check --requirement packaging/site-tools.txt
	@touch $@

deb: ## build the Debian packages into build/ (as root it installs what building needs)
	@[ "$$(id -u)" != 0 ] || packaging/install-system-packages packaging/build-packages.txt
	@packaging/build-deb

rpm: ## build the RPM packages for RHEL 9 and 10 into build/ (RHEL=10: for one of them)
	@[ "$$(id -u)" != 0 ] || packaging/install-system-packages packaging/build-packages-rpm.txt
	@packaging/build-rpm

repo: ## build a signed repository for apt and dnf into build/repo (KEY=FINGERPRINT URL=ADDRESS; PACKAGES='DIR...': built ones; INTO=DIR)
	@[ "$$(id -u)" != 0 ] || packaging/install-system-packages packaging/build-packages-repo.txt \
		$(if $(PACKAGES),,packaging/build-packages.txt packaging/build-packages-rpm.txt)
	@packaging/build-repo "$(KEY)" "$(URL)" "$(or $(INTO),build/repo)" $(PACKAGES)

clean: ## remove what was built, environments included
	rm -rf build dist *.egg-info .venv .venv-* .mypy_cache .ruff_cache .pytest_cache .hypothesis .import_linter_cache
