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
      - Your first verdict and spec: tutorial/first-spec.md
      - Verify your own protocol: tutorial/consensus.md
      - Find bugs in a Raft library: tutorial/search.md
      - Find a bug in an application on S3: tutorial/application.md
      - Start a server: tutorial/quickstart.md
      - Run three nodes: tutorial/cluster.md
      - Verify three nodes: tutorial/verify-a-cluster.md
      - Coming from MinIO: tutorial/from-minio.md
  - Concepts:
      - How a trace is checked: concepts/trace-checking.md
      - How a write is replicated: concepts/replication.md
      - The modes of an origin: concepts/origin-modes.md
      - What survives which failure: concepts/failures.md
      - What is proved, and what is not: verify/evidence.md
  - How-to guides:
      - Test a system:
          - Test your own system under faults: verify/systems.md
          - Search a system for bugs: verify/search.md
          - Check a history without a spec: verify/histories.md
          - Write traces from your program: verify/emitters.md
          - Check an unmodified system: verify/unmodified-systems.md
          - Debug a refusal: verify/debugging.md
          - Run an existing trace module: verify/trace-modules.md
          - Audit a manifest or a trace module: verify/audit.md
          - Model-check a spec: verify/tlc.md
          - Test an application on S3: verify/applications.md
          - Test an S3 store: verify/s3-conformance.md
          - Test a block device: verify/block-devices.md
          - Test Amberio under faults: verify/tracegen.md
          - Check from your test suite: verify/pytest.md
          - Drive your code from a spec: verify/behaviours.md
          - Gate merges: verify/gating.md
      - Cache and protect data:
          - Cache a cloud bucket: operate/cache.md
          - Pin data for outages: operate/pins.md
          - Providers: operate/providers.md
          - Keep a cache fresh with events: operate/cache-events.md
          - Write through or back to an origin: operate/origins.md
          - Recover a lost site: operate/recovery.md
          - Back up and restore: operate/backup.md
          - Replicate to another cluster: use/replication.md
          - Keep a bucket's past in a log: operate/log-tier.md
      - Run a cluster:
          - Install and deploy: operate/deploy.md
          - Use the amberio command: operate/admin.md
          - Use the console: operate/console.md
          - Monitor a cluster: operate/monitoring.md
          - Respond to an alert: operate/runbooks.md
          - Restart and reload: operate/restarts.md
          - Upgrade: operate/upgrades.md
          - Add, remove and replace nodes: operate/membership.md
          - Add, drain and replace disks: operate/disks.md
          - Save space with erasure coding: operate/erasure-coding.md
          - Use more cores: operate/workers.md
          - Let a cluster verify itself: verify/continuous.md
      - Secure a cluster:
          - Understand the security model: operate/security.md
          - Manage access keys and permissions: operate/access.md
          - Manage users, roles and tenants: operate/iam.md
          - Encrypt objects: operate/encryption.md
          - Protect connections between nodes: operate/nodes.md
      - Work with objects:
          - Connect an S3 client: use/clients.md
          - Protect objects from deletion: use/object-lock.md
          - Expire or move old objects: use/lifecycle.md
          - Send notifications: use/notifications.md
          - Log requests: use/access-logs.md
          - Host a website: use/website.md
          - Query an object with SQL: use/select.md
          - Use gRPC: use/grpc.md
      - Serve tables and volumes:
          - Serve Iceberg tables: use/iceberg.md
          - Control access to tables: use/iceberg-access.md
          - Share tables: use/delta-sharing.md
          - Serve block volumes: use/volumes.md
  - Reference:
      - General:
          - Glossary: reference/glossary.md
          - Commands: reference/commands.md
          - Errors and exit codes: reference/errors.md
          - Text files: reference/text-files.md
          - Status of each feature: status.md
          - Known issues: known-issues.md
          - What stays stable: reference/stability.md
          - Changelog: changelog.md
      - The harness:
          - Manifests: reference/manifests.md
          - Reading logs: reference/logs.md
          - The verdict: reference/verdict.md
          - Runs: reference/runs.md
      - The server:
          - Configuration: reference/configuration.md
          - S3 operations: reference/s3.md
          - Differences from Amazon S3: reference/s3-notes.md
          - IAM and STS actions: reference/iam-actions.md
          - Condition keys: reference/condition-keys.md
          - Native and internal APIs: reference/native-api.md
          - Admin API: reference/admin-api.md
          - Metrics: reference/metrics.md
          - Limits on clients: reference/overload.md
          - Formats of the log tier: reference/log-formats.md
  - Internals:
      - The design:
          - Architecture: internals/architecture.md
          - Design decisions: internals/decisions.md
          - The proof: internals/proof.md
          - How origins work: internals/origins.md
          - How recovery works: internals/recovery.md
          - Storage engines: internals/engines.md
          - Bit rot: internals/bit-rot.md
          - Performance: internals/performance.md
      - Development and testing:
          - Contributing: internals/contributing.md
          - Tests and the merge gate: internals/testing.md
          - How the harness works: internals/harness.md
          - The reference model: verify/model.md
          - An operator's week in an hour: verify/week.md
          - The limits of each check: internals/check-limits.md
