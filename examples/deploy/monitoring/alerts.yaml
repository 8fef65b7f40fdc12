# Alert rules for Prometheus; alerts-test.yaml tests each. They expect the nodes' job to be named amberio.
# critical: requests fail, or data is at risk. warning: it can wait for working hours.
# runbook_url is a path in the repository; docs/operate/admin.md#metrics-and-alerts shows how to point it at your copy of the manual.
groups:
  - name: amberio
    rules:
      - alert: AmberioClusterDown
        expr: max by (job) (up{job="amberio"}) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: No node answers.
          description: Start the nodes, or recover the site from its origin.
          runbook_url: docs/operate/runbooks.md#amberioclusterdown

      - alert: AmberioNodeDown
        expr: up{job="amberio"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer."
          description: Start it, or read its log. With one more node down, slots may lose their quorum.
          runbook_url: docs/operate/runbooks.md#amberionodedown

      - alert: AmberioNoQuorum
        expr: amberio_slots_without_quorum > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot serve some slots."
          description: Its /_ready names the nodes that it does not reach. Bring them back.
          runbook_url: docs/operate/runbooks.md#amberionoquorum

      - alert: AmberioCopiesMissing
        expr: amberio_objects_short_of_copies > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has found objects with too few verified copies."
          description: Start or replace the nodes that are down, and run `amberio cluster heal`, which counts again.
          runbook_url: docs/operate/runbooks.md#amberiocopiesmissing

      - alert: AmberioStripesDamaged
        expr: amberio_stripes_damaged > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has found stripes that lack shards, and has not repaired them."
          description: Start or replace the nodes and disks that are down or full; `amberio durability` shows what is at risk.
          runbook_url: docs/operate/runbooks.md#amberiostripesdamaged

      - alert: AmberioNodeNotServing
        expr: amberio_check_failing{check="serving"} == 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has been out of service for 30 minutes."
          description: Its /_ready says why. If it was drained for maintenance, undrain it.
          runbook_url: docs/operate/runbooks.md#amberionodenotserving

      - alert: AmberioCertificateExpiring
        expr: amberio_certificate_expiry_time_seconds - time() < 14 * 24 * 3600
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.section }} at {{ $labels.instance }} expires within two weeks, or has expired."
          description: Renew it, and reload the node.
          runbook_url: docs/operate/runbooks.md#amberiocertificateexpiring

      - alert: AmberioNodeRestarting
        expr: changes(process_start_time_seconds{job="amberio"}[30m]) > 3
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps restarting."
          description: Read the end of its log, and check its memory limit.
          runbook_url: docs/operate/runbooks.md#amberionoderestarting

      - alert: AmberioServerErrors
        expr: >-
          sum by (job, instance) (rate(amberio_http_request_seconds_count{operation!~"healthz|metrics",status=~"50[03]"}[5m]))
          / sum by (job, instance) (rate(amberio_http_request_seconds_count{operation!~"healthz|metrics"}[5m])) > 0.05
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} fails more than 5% of its requests."
          description: The S3 dashboard has the error codes. SlowDown means overload.
          runbook_url: docs/operate/runbooks.md#amberioservererrors

      - alert: AmberioEventLoopSlow
        expr: rate(amberio_loop_delay_seconds_sum[5m]) / rate(amberio_loop_delay_seconds_count[5m]) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is short of CPU."
          description: Give it HTTP workers and free cores, or spread the clients over more nodes.
          runbook_url: docs/operate/runbooks.md#amberioeventloopslow

      - alert: AmberioWorkersFail
        expr: increase(amberio_http_worker_restarts_total[30m]) > 2
        labels: {severity: warning}
        annotations:
          summary: "HTTP workers of {{ $labels.instance }} keep ending."
          description: The node's log has their exit codes; -9 may be the kernel's, for lack of memory.
          runbook_url: docs/operate/runbooks.md#amberioworkersfail

      - alert: AmberioFewFilesLeft
        expr: process_open_fds{job="amberio"} / process_max_fds > 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is running out of file descriptors."
          description: Raise its ulimit -n, or lower limits.connections_max.
          runbook_url: docs/operate/runbooks.md#amberiofewfilesleft

      - alert: AmberioClockSkew
        expr: abs(amberio_clock_behind_seconds) > 30
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.instance }} is wrong."
          description: Fix its time service. At 15 minutes, it refuses all signed requests.
          runbook_url: docs/operate/runbooks.md#amberioclockskew

      - alert: AmberioBackgroundTaskFailing
        expr: >-
          increase(amberio_background_errors_total[2h]) > 1
          and increase(amberio_background_passes_total[2h]) == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The task {{ $labels.task }} only fails on {{ $labels.instance }}."
          description: The log has the reason, under the name of the task.
          runbook_url: docs/operate/runbooks.md#amberiobackgroundtaskfailing

      - alert: AmberioDiskFailed
        expr: amberio_disk_up == 0
        labels: {severity: critical}
        annotations:
          summary: "Disk {{ $labels.disk }} of {{ $labels.instance }} has failed."
          description: Replace it.
          runbook_url: docs/operate/runbooks.md#amberiodiskfailed

      - alert: AmberioDiskFull
        expr: amberio_disk_full == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Disk {{ $labels.disk }} of {{ $labels.instance }} takes no writes."
          description: Delete objects, or enlarge its file system.
          runbook_url: docs/operate/runbooks.md#amberiodiskfull

      - alert: AmberioDiskFilling
        expr: >-
          amberio_disk_free_bytes / amberio_disk_size_bytes < 0.2
          and predict_linear(amberio_disk_free_bytes[6h], 24 * 3600) < 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Disk {{ $labels.disk }} of {{ $labels.instance }} will be full within a day."
          description: Delete objects, enlarge its file system, or lower cache.size_bytes.
          runbook_url: docs/operate/runbooks.md#amberiodiskfilling

      - alert: AmberioDiskSlow
        expr: rate(amberio_commit_seconds_sum[5m]) / rate(amberio_commit_seconds_count[5m]) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Commits take more than 100 ms on {{ $labels.instance }}."
          description: Look for a failing disk, or for another program that uses it.
          runbook_url: docs/operate/runbooks.md#amberiodiskslow

      - alert: AmberioCorruptionFound
        expr: increase(amberio_parts_corrupt_total[1h]) > 0 or increase(amberio_corrupt_rows_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has read corrupt data from a disk."
          description: It repairs that from other replicas. If it happens again, replace the disk.
          runbook_url: docs/operate/runbooks.md#amberiocorruptionfound

      - alert: AmberioDataNotRecovered
        expr: amberio_registers_lost > 0
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot recover corrupt objects."
          description: Bring all other replicas back, or write the objects again.
          runbook_url: docs/operate/runbooks.md#amberiodatanotrecovered

      - alert: AmberioShippingDown
        expr: amberio_shipping_up == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not reach the origin."
          description: "`amberio origin lag` shows the error. Write-through fails, and write-back falls behind."
          runbook_url: docs/operate/runbooks.md#amberioshippingdown

      - alert: AmberioOriginUnreachable
        expr: amberio_origin_up == 0 and increase(amberio_origin_requests_total[4m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not reach the origin of {{ $labels.bucket }}."
          description: "`amberio origin status` has the error. Uncached reads and lists fail."
          runbook_url: docs/operate/runbooks.md#amberiooriginunreachable

      - alert: AmberioPinNotReady
        expr: max without (instance) (amberio_pins_not_ready) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "A pin of {{ $labels.bucket }} is not ready for an outage."
          description: "`amberio origin status` says what is missing, and why."
          runbook_url: docs/operate/runbooks.md#amberiopinnotready

      - alert: AmberioTargetLagging
        expr: max without (instance) (amberio_undelivered_oldest_seconds) > 900
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Notifications or replicas wait more than 15 minutes for the target {{ $labels.target }}."
          description: The nodes' logs have the error. At s3.rules.backlog_max, writes to the bucket are refused.
          runbook_url: docs/operate/runbooks.md#amberiotargetlagging

      - alert: AmberioOriginLagging
        expr: amberio_unshipped_oldest_seconds > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Writes on {{ $labels.instance }} wait more than 5 minutes for the origin."
          description: A full backlog stops writes. Check the bandwidth and the bucket's upload limit.
          runbook_url: docs/operate/runbooks.md#amberiooriginlagging

      - alert: AmberioOriginRefusesObjects
        expr: amberio_quarantined > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has objects that are not in the origin."
          description: Its /_admin/v1/origins/shipping names them, with the reason.
          runbook_url: docs/operate/runbooks.md#amberiooriginrefusesobjects

      - alert: AmberioRecoveryWouldFail
        expr: max(amberio_recovery_problems) > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: The site could not be recovered from its origin.
          description: amberio cluster status has what the last dry run found.
          runbook_url: docs/operate/runbooks.md#amberiorecoverywouldfail

      - alert: AmberioRecoveryNotVerified
        expr: time() - max(amberio_recovery_verified_timestamp_seconds) > 86400
        labels: {severity: warning}
        annotations:
          summary: No dry run of a recovery has finished for a day.
          description: Run amberio recover --dry-run, and check recovery.verify_every_s.
          runbook_url: docs/operate/runbooks.md#amberiorecoverynotverified

      - alert: AmberioStateNotSaved
        expr: max(amberio_checkpoint_failing) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Changes of settings, tables or volumes do not reach the origin.
          description: amberio cluster status has the reason, and what would be lost.
          runbook_url: docs/operate/runbooks.md#amberiostatenotsaved

      - alert: AmberioMasterKeyMissing
        expr: amberio_master_keys_missing > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} lacks a master key that the cluster uses."
          description: Its log names the key. Add it to encryption.keys, and reload.
          runbook_url: docs/operate/runbooks.md#amberiomasterkeymissing

      - alert: AmberioLogNotShipped
        expr: amberio_storage_s3_shipping_lag_seconds > 600
        labels: {severity: warning}
        annotations:
          summary: "Entries of the log have waited for over ten minutes to be shipped, as {{ $labels.instance }} sees it."
          description: Writes stop when the log is full. See amberio log status, and the shipper's log.
          runbook_url: docs/operate/runbooks.md#amberiolognotshipped

      - alert: AmberioLogNotRestorable
        expr: amberio_storage_restore_drill_problems > 0
        labels: {severity: critical}
        annotations:
          summary: "The restore drill of {{ $labels.instance }} has found the log's origin incomplete."
          description: amberio log drill names what is missing or corrupt.
          runbook_url: docs/operate/runbooks.md#amberiolognotrestorable

      - alert: AmberioTraceRefused
        expr: amberio_verification_refusals > 0
        labels: {severity: critical}
        annotations:
          summary: The cluster has done something that its specification does not allow.
          description: "amberio cluster status names the evidence on {{ $labels.instance }}; keep a copy."
          runbook_url: docs/operate/runbooks.md#amberiotracerefused

      - alert: AmberioNotVerified
        expr: amberio_unverified_seconds > 5400
        labels: {severity: warning}
        annotations:
          summary: "The trace of {{ $labels.instance }} has not been verified for an hour and a half."
          description: amberio verify gives the reason, such as a node that is down.
          runbook_url: docs/operate/runbooks.md#amberionotverified

      - alert: AmberioVerificationBeganAgain
        expr: increase(amberio_verification_restarts_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has given up unverified traces, and no longer checks older paths."
          description: Expect it after a change of members or disks. Otherwise, see its log.
          runbook_url: docs/operate/runbooks.md#amberioverificationbeganagain

      - alert: AmberioUpgradeUnfinished
        expr: amberio_cluster_version_supported > amberio_cluster_version and time() - process_start_time_seconds > 7 * 86400
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has run a new release for a week, and the upgrade is not finalized."
          description: Run amberio cluster finalize, or go back to the previous release.
          runbook_url: docs/operate/runbooks.md#amberioupgradeunfinished

      - alert: AmberioSearchFailed
        expr: tracegen_runs_total{result="refused"} > 0
        labels: {severity: warning}
        annotations:
          summary: "The search at {{ $labels.instance }} has found a run that is refused."
          description: The run is kept in its --runs directory, and checker verify explains it.
          runbook_url: docs/operate/runbooks.md#amberiosearchfailed
