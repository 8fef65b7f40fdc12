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
  features: [navigation.sections, navigation.top, content.code.copy]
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
  - Status: status.md
  - Tutorial: tutorial/first-spec.md
  - Verify your own Raft: tutorial/consensus.md
  - How-to:
      - Set up a server: tutorial/quickstart.md
      - Come from MinIO: tutorial/from-minio.md
      - Run three nodes: tutorial/cluster.md
      - Verify three nodes: tutorial/verify-a-cluster.md
      - Install and deploy: operate/deploy.md
      - Connect an S3 client: use/clients.md
      - Manage access: operate/access.md
      - Manage users and tenants: operate/iam.md
      - Encrypt objects: operate/encryption.md
      - Host a website: use/website.md
      - Query an object: use/select.md
      - Use gRPC: use/grpc.md
      - Monitor: operate/monitoring.md
      - Respond to an alert: operate/runbooks.md
      - Let a cluster verify itself: verify/continuous.md
      - Use the console: operate/console.md
      - Administer a cluster: operate/admin.md
      - Add and remove nodes: operate/membership.md
      - Erasure coding: operate/erasure-coding.md
      - Connect nodes: operate/nodes.md
      - Use more cores: operate/workers.md
      - Restart and reload: operate/restarts.md
      - Upgrades: operate/upgrades.md
      - Disks: operate/disks.md
      - Cache a cloud bucket: operate/cache.md
      - Use an origin: operate/origins.md
      - Back up and restore: operate/backup.md
      - Recover a lost site: operate/recovery.md
      - Lock objects: use/object-lock.md
      - Expire and transition: use/lifecycle.md
      - Send notifications: use/notifications.md
      - Replicate a bucket: use/replication.md
      - Log requests: use/access-logs.md
      - Serve Iceberg tables: use/iceberg.md
      - Control access to tables: use/iceberg-access.md
      - Share tables: use/delta-sharing.md
      - Serve block volumes: use/volumes.md
      - Let a log decide: operate/log-tier.md
      - Formats of the log tier: reference/log-formats.md
      - Test any S3 store: verify/s3-conformance.md
      - Test any block device: verify/block-devices.md
      - Test your own system: verify/systems.md
      - Check a history: verify/histories.md
      - Your specs, and which TLC: verify/tlc.md
      - From a test suite: verify/pytest.md
      - Write traces: verify/emitters.md
      - Gate merges: verify/gating.md
      - Contribute: internals/contributing.md
      - Tests and the merge gate: internals/testing.md
  - Reference:
      - Configuration: reference/configuration.md
      - IAM and STS actions: reference/iam-actions.md
      - Condition keys: reference/condition-keys.md
      - S3 operations: reference/s3.md
      - Smaller differences from S3: reference/s3-notes.md
      - Native and internal APIs: reference/native-api.md
      - Admin API: reference/admin-api.md
      - Commands: reference/commands.md
      - Manifests: reference/manifests.md
      - The verdict: reference/verdict.md
      - Stability: reference/stability.md
      - Errors and exit codes: reference/errors.md
      - Metrics: reference/metrics.md
      - Limits: reference/overload.md
      - Glossary: reference/glossary.md
      - Security: operate/security.md
      - Changelog: changelog.md
  - Explanation:
      - Architecture: internals/architecture.md
      - Performance: internals/performance.md
      - The reference model: verify/model.md
      - A week in an hour: verify/week.md
      - What is proved: verify/evidence.md
      - Decisions: internals/decisions.md
      - Storage engines: internals/engines.md
      - How origins work: internals/origins.md
      - Bit rot: internals/bit-rot.md
