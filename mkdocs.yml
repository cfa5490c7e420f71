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
  - Contents: index.md
  - 1. Plan:
      - 1-plan/choose.md
      - 1-plan/how-it-works.md
      - 1-plan/safety.md
  - 2. Set up:
      - 2-setup/install.md
      - 2-setup/tutorial.md
      - 2-setup/rented-servers.md
      - 2-setup/witness.md
      - 2-setup/fencing.md
      - 2-setup/agents.md
      - 2-setup/openha.md
  - 3. Run applications:
      - 3-run/applications.md
      - 3-run/recipes.md
      - 3-run/docker.md
      - 3-run/disks.md
      - 3-run/drbd.md
      - 3-run/copies.md
      - 3-run/restarts.md
      - 3-run/placement.md
  - 4. Operate:
      - 4-operate/monitoring.md
      - 4-operate/services.md
      - 4-operate/sync.md
      - 4-operate/cluster.md
      - 4-operate/upgrade.md
      - 4-operate/troubleshooting.md
  - 5. Reference:
      - 5-reference/service-file.md
      - 5-reference/alarms.md
      - 5-reference/rules.md
      - 5-reference/lease.md
      - 5-reference/embedded-agent.md
      - 5-reference/security.md
      - 5-reference/performance.md
      - 5-reference/limits.md
      - 5-reference/glossary.md
      - 5-reference/development.md
  - Manual pages:
      - hbmgr.1.md
      - svcmgr.1.md
      - svcmon.1.md
      - allservices.1.md
      - openha.1.md
      - hb.conf.5.md
      - svc.env.5.md
  - The project:
      - CHANGELOG.md
      - ARCHITECTURE.md
      - CONTRIBUTING.md
