# The manual as a website: `make docs`. In the repository, the same pages are read as they are.
site_name: Amberio
site_description: A spec-first verification harness, and the replicated object store that it verifies
docs_dir: ../docs
site_dir: ../build/docs
use_directory_urls: false # pages open from the disk, without a web server
strict: true
theme:
  name: material
  font: false # nothing is loaded from elsewhere
  features: [navigation.tabs, navigation.sections, navigation.top, content.code.copy]
  palette:
    - {media: "(prefers-color-scheme: light)", scheme: default, primary: brown, accent: amber}
    - {media: "(prefers-color-scheme: dark)", scheme: slate, primary: brown, accent: amber}
hooks: [mkdocs_links.py]
validation:
  nav: {omitted_files: warn}
  links: {not_found: warn, anchors: warn}
markdown_extensions:
  - sane_lists
  - pymdownx.highlight
  - pymdownx.superfences
  - toc: {permalink: true}
nav:
  - Home: index.md
  - Getting started:
      - tutorial/first-spec.md
      - tutorial/consensus.md
      - tutorial/application.md
      - tutorial/server.md
  - Concepts:
      - concepts/trace-checking.md
      - concepts/replication.md
      - concepts/origin-modes.md
      - concepts/evidence.md
  - Verify:
      - verify/systems.md
      - verify/search.md
      - verify/histories.md
      - verify/specs.md
      - verify/traces.md
      - verify/trace-modules.md
      - verify/applications.md
      - verify/stores.md
      - verify/tracegen.md
  - Cache:
      - operate/cache.md
      - operate/pins.md
      - operate/origins.md
      - operate/recovery.md
  - Run:
      - operate/deploy.md
      - operate/admin.md
      - operate/nodes-and-disks.md
      - operate/security.md
      - operate/runbooks.md
  - Use:
      - use/clients.md
      - use/buckets.md
      - use/tables.md
      - use/volumes.md
      - use/log-tier.md
  - Reference:
      - status.md
      - known-issues.md
      - changelog.md
      - reference/glossary.md
      - reference/manifests.md
      - reference/runs.md
      - reference/apis.md
      - reference/limits.md
      - reference/configuration.md
      - reference/errors.md
      - reference/metrics.md
      - reference/s3.md
      - reference/admin-api.md
      - reference/iam-actions.md
      - reference/condition-keys.md
  - Internals:
      - internals/architecture.md
      - internals/origins.md
      - internals/storage.md
      - internals/proof.md
      - internals/testing.md
      - internals/contributing.md
      - internals/performance.md
