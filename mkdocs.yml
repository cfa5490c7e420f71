# The guides as a web site. `make site` builds it; `.venv-site/bin/mkdocs serve` shows it, with the search.
site_name: opensvc_hb
site_dir: build/site
use_directory_urls: false
exclude_docs: man/
hooks:
  - packaging/site_hooks.py
plugins:
  - search
theme:
  name: readthedocs
  highlightjs: false # it would be loaded from another site
markdown_extensions:
  - sane_lists
  - toc:
      permalink: true

# Each of these warnings fails the build.
strict: true
validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

# Messages of earlier releases print these addresses. Each page only links to its subject.
not_in_nav: |
  /monitoring.md
  /notifications.md
  /operations.md
  /two-nodes.md
  /vote.md

nav:
  - Find your task: index.md
  - Set up:
      - Install: install.md
      - Two nodes: tutorial.md
      - A witness (etcd): witness.md
      - Fencing: fencing.md
      - A replicated disk: replicated-disk.md
      - Applications: applications.md
      - Ten stock applications: stock-applications.md
      - Docker: docker-engine.md
      - Disks: disks.md
      - Relations: relations.md
      - More nodes: more-nodes.md
  - Operate:
      - Troubleshooting: troubleshooting.md
      - The verdict: verdict.md
      - Planned work: planned-work.md
      - Monitored resources: restarts.md
      - Checks and failback: placement.md
      - Notifications: monitor-cluster.md
      - Ansible: ansible.md
      - Safety: safety.md
      - The lease: lease.md
  - Come from elsewhere:
      - keepalived and Pacemaker: coming-from.md
      - From OpenHA: migration.md
      - OpenSVC agents: agents.md
      - OpenHA's commands: openha.md
      - Differences: differences.md
  - Look up:
      - The service file: service-file.md
      - How it works: how-it-works.md
      - States: states.md
      - Alarms: alarms.md
      - Rules: rules.md
      - Exit codes: exit-codes.md
      - Performance: performance.md
      - Compatibility: compatibility.md
      - Security: security.md
      - Glossary: glossary.md
      - Changelog: CHANGELOG.md
  - Develop:
      - Architecture: ARCHITECTURE.md
      - Contributing: CONTRIBUTING.md
      - The simulator: simulator.md
