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
  - Tutorial: tutorial.md
  - Verify your own Raft: consensus.md
  - How-to:
      - Set up a server: quickstart.md
      - Come from MinIO: from-minio.md
      - Run three nodes: cluster.md
      - Connect an S3 client: clients.md
      - Manage access: access.md
      - Manage users and tenants: iam.md
      - Encrypt objects: encryption.md
      - Host a website: website.md
      - Query an object: select.md
      - Use gRPC: grpc.md
      - Monitor: monitoring.md
      - Use the console: console.md
      - Administer a cluster: admin.md
      - Add and remove nodes: membership.md
      - Erasure coding: erasure-coding.md
      - Connect nodes: nodes.md
      - Restart and reload: restarts.md
      - Upgrade: upgrade.md
      - Use an archive: archive.md
      - Back up and restore: backup.md
      - Lock objects: object-lock.md
      - Expire and transition: lifecycle.md
      - Send notifications: notifications.md
      - Replicate a bucket: replication.md
      - Log requests: access-logs.md
      - Serve Iceberg tables: iceberg.md
      - Control access to tables: iceberg-access.md
      - Share tables: delta-sharing.md
      - Serve block volumes: volumes.md
      - Let a log decide: log-tier.md
      - Formats of the log tier: log-formats.md
      - Test any S3 store: certificate.md
      - Test any block device: block-devices.md
      - Test your own system: systems.md
      - Check a history: histories.md
      - Write traces: emitters.md
      - Gate merges: gating.md
      - Contribute: contributing.md
  - Reference:
      - Configuration: configuration.md
      - IAM and STS actions: iam-actions.md
      - S3 operations: s3.md
      - Smaller differences from S3: s3-notes.md
      - Native and internal APIs: native-api.md
      - Admin API: admin-api.md
      - Commands: commands.md
      - Manifests: manifests.md
      - Errors and exit codes: errors.md
      - Metrics: metrics.md
      - Limits: overload.md
      - Glossary: glossary.md
      - Security: security.md
      - Changelog: changelog.md
  - Explanation:
      - Architecture: architecture.md
      - Performance: performance.md
      - What is proved: evidence.md
      - Decisions: decisions.md
      - Storage engines: engines.md
      - Bit rot: bit-rot.md
