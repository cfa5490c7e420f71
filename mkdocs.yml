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
extra_css:
  - site.css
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

nav:
  - Find your task: index.md
  - Tutorial:
      - tutorial.md
  - "Recipes: set up":
      - install.md
      - rented-servers.md
      - witness.md
      - replicated-disk.md
      - fencing.md
      - ansible.md
  - "Recipes: run applications":
      - applications.md
      - stacks.md
      - stock-applications.md
      - dnsmasq.md
      - jobs.md
      - disks.md
      - docker-engine.md
      - restarts.md
      - hangs.md
      - placement.md
  - "Recipes: operate":
      - troubleshooting.md
      - stop.md
      - move.md
      - patch-day.md
      - sync.md
      - change-service.md
      - major-upgrade.md
      - change-cluster.md
      - more-nodes.md
      - messages.md
      - monitor-cluster.md
      - history.md
      - upgrade.md
      - uninstall.md
  - "Recipes: migrate":
      - coming-from.md
      - migration.md
      - openha-docker.md
      - agents.md
  - Explanations:
      - how-it-works.md
      - lease.md
      - safety.md
      - findings.md
  - "Reference: commands":
      - hbmgr.1.md
      - svcmgr.1.md
      - svcmon.1.md
      - allservices.1.md
      - planned-moves.md
      - exit-codes.md
  - "Reference: files":
      - service-file.md
      - svc.env.5.md
      - cluster-files.md
      - etcd.md
      - drbd.md
      - routed-networks.md
      - hb.conf.5.md
  - "Reference: services":
      - containers.md
      - docker-host.md
      - storage.md
      - copies.md
      - data.md
      - ownership.md
      - resource-monitor.md
      - placement-rules.md
      - relations.md
  - "Reference: status":
      - states.md
      - alarms.md
      - node-checks.md
  - "Reference: takeovers":
      - rules.md
      - lease-cases.md
      - fence-devices.md
      - connections.md
      - release-proof.md
  - "Reference: other programs":
      - agent-commands.md
      - openha.md
      - openha.1.md
      - differences.md
  - "Reference: the product":
      - limits.md
      - systems.md
      - security.md
      - performance.md
      - compatibility.md
      - glossary.md
      - CHANGELOG.md
  - "Reference: development":
      - ARCHITECTURE.md
      - CONTRIBUTING.md
      - drivers.md
      - simulator.md
