# promtool test rules alerts-test.yaml
# Each case has a sample a minute: an hour in which no alert may fire, then an hour with one fault.
rule_files: [alerts.yaml]
tests:
  - interval: 1m
    input_series:
      - {series: 'up{job="amberio",instance="n1"}', values: 1x59 0x60}
      - {series: 'up{job="amberio",instance="n2"}', values: 1x120}
    promql_expr_test:
      - &quiet {expr: &firing 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 59m, exp_samples: []}
      - {expr: *firing, eval_time: 2h, exp_samples: [{labels: '{alertname="AmberioNodeDown"}', value: 1}]}

  - interval: 1m
    input_series:
      - {series: 'up{job="amberio"}', values: 1x59 0x60}
    promql_expr_test:
      - *quiet
      - expr: *firing
        eval_time: 2h
        exp_samples: [{labels: '{alertname="AmberioClusterDown"}', value: 1}, {labels: '{alertname="AmberioNodeDown"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'amberio_slots_without_quorum', values: 0x59 5x60}
    promql_expr_test:
      - *quiet
      - {expr: *firing, eval_time: 2h, exp_samples: [{labels: '{alertname="AmberioNoQuorum"}', value: 1}]}

  - interval: 1m
    input_series:
      - {series: 'amberio_objects_short_of_copies', values: 0x59 5x60}
    promql_expr_test:
      - *quiet
      - {expr: *firing, eval_time: 2h, exp_samples: [{labels: '{alertname="AmberioCopiesMissing"}', value: 1}]}

  - interval: 1m
    input_series:
      - {series: 'amberio_stripes_damaged', values: 0x59 5x60}
    promql_expr_test:
      - *quiet
      - {expr: *firing, eval_time: 2h, exp_samples: [{labels: '{alertname="AmberioStripesDamaged"}', value: 1}]}

  - interval: 1m
    input_series:
      - {series: 'amberio_check_failing{check="serving"}', values: 0x59 1x60}
    promql_expr_test:
      - *quiet
      - {expr: *firing, eval_time: 2h, exp_samples: [{labels: '{alertname="AmberioNodeNotServing"}', value: 1}]}

  - interval: 1m
    input_series:
      - {series: 'process_start_time_seconds{job="amberio"}', values: 1x39 2x19 3+1x60}
    promql_expr_test:
      - *quiet
      - {expr: *firing, eval_time: 2h, exp_samples: [{labels: '{alertname="AmberioNodeRestarting"}', value: 1}]}

  - interval: 1m
    input_series:
      - {series: 'amberio_http_request_seconds_count{operation="s3_put_object",status="200"}', values: 0+100x120}
      - {series: 'amberio_http_request_seconds_count{operation="s3_put_object",status="503"}', values: 0+1x59 60+10x60}
      - {series: 'amberio_http_request_seconds_count{operation="healthz",status="503"}', values: 0+100x120}
    promql_expr_test:
      - *quiet
      - {expr: *firing, eval_time: 2h, exp_samples: [{labels: '{alertname="AmberioServerErrors"}', value: 1}]}

  - interval: 1m
    input_series:
      - {series: 'amberio_loop_delay_seconds_sum', values: 0+1x59 60+20x60}
      - {series: 'amberio_loop_delay_seconds_count', values: 0+100x120}
    promql_expr_test:
      - *quiet
      - {expr: *firing, eval_time: 2h, exp_samples: [{labels: '{alertname="AmberioEventLoopSlow"}', value: 1}]}

  - interval: 1m
    input_series:
      - {series: 'process_open_fds{job="amberio"}', values: 800x59 950x60}
      - {series: 'process_max_fds{job="amberio"}', values: 1000x120}
    promql_expr_test:
      - *quiet
      - {expr: *firing, eval_time: 2h, exp_samples: [{labels: '{alertname="AmberioFewFilesLeft"}', value: 1}]}

  - interval: 1m
    input_series:
      - {series: 'amberio_clock_behind_seconds', values: 2x59 -60x60}
    promql_expr_test:
      - *quiet
      - {expr: *firing, eval_time: 2h, exp_samples: [{labels: '{alertname="AmberioClockSkew"}', value: 1}]}

  - interval: 1m
    input_series:
      - {series: 'amberio_background_errors_total{task="a"}', values: 0x59 0+60x60}
      - {series: 'amberio_background_passes_total{task="a"}', values: 5x120}
      - {series: 'amberio_background_errors_total{task="b"}', values: 0+1x120}
      - {series: 'amberio_background_passes_total{task="b"}', values: 0+1x120}
    promql_expr_test:
      - *quiet
      - {expr: *firing, eval_time: 2h, exp_samples: [{labels: '{alertname="AmberioBackgroundTaskFailing"}', value: 1}]}

  - interval: 1m
    input_series:
      - {series: 'amberio_disk_up', values: 1x59 0x60}
    promql_expr_test:
      - *quiet
      - {expr: *firing, eval_time: 2h, exp_samples: [{labels: '{alertname="AmberioDiskFailed"}', value: 1}]}

  - interval: 1m
    input_series:
      - {series: 'amberio_disk_full', values: 0x59 1x60}
    promql_expr_test:
      - *quiet
      - {expr: *firing, eval_time: 2h, exp_samples: [{labels: '{alertname="AmberioDiskFull"}', value: 1}]}

  - interval: 1m
    input_series:
      - {series: 'amberio_disk_free_bytes', values: 190x59 190-2x60}
      - {series: 'amberio_disk_size_bytes', values: 1000x120}
    promql_expr_test:
      - *quiet
      - {expr: *firing, eval_time: 2h, exp_samples: [{labels: '{alertname="AmberioDiskFilling"}', value: 1}]}

  - interval: 1m
    input_series:
      - {series: 'amberio_commit_seconds_sum', values: 0+1x59 60+20x60}
      - {series: 'amberio_commit_seconds_count', values: 0+100x120}
    promql_expr_test:
      - *quiet
      - {expr: *firing, eval_time: 2h, exp_samples: [{labels: '{alertname="AmberioDiskSlow"}', value: 1}]}

  - interval: 1m
    input_series:
      - {series: 'amberio_parts_corrupt_total', values: 3x120}
      - {series: 'amberio_corrupt_rows_total', values: 0x99 1x20}
    promql_expr_test:
      - *quiet
      - {expr: *firing, eval_time: 2h, exp_samples: [{labels: '{alertname="AmberioCorruptionFound"}', value: 1}]}

  - interval: 1m
    input_series:
      - {series: 'amberio_registers_lost', values: 0x49 1x9 1x60}
    promql_expr_test:
      - *quiet
      - {expr: *firing, eval_time: 2h, exp_samples: [{labels: '{alertname="AmberioDataNotRecovered"}', value: 1}]}

  - interval: 1m
    input_series:
      - {series: 'amberio_shipping_up', values: 1x59 0x60}
    promql_expr_test:
      - *quiet
      - {expr: *firing, eval_time: 2h, exp_samples: [{labels: '{alertname="AmberioShippingDown"}', value: 1}]}

  - interval: 1m
    input_series:
      - {series: 'amberio_origin_up', values: 1x9 0x110}
      - {series: 'amberio_origin_requests_total', values: 0x9 1x49 2+1x60}
    promql_expr_test:
      - *quiet
      - {expr: *firing, eval_time: 2h, exp_samples: [{labels: '{alertname="AmberioOriginUnreachable"}', value: 1}]}

  - interval: 1m
    input_series:
      - {series: 'amberio_pins_not_ready', values: 0x49 1x70}
    promql_expr_test:
      - *quiet
      - {expr: *firing, eval_time: 2h, exp_samples: [{labels: '{alertname="AmberioPinNotReady"}', value: 1}]}

  - interval: 1m
    input_series:
      - {series: 'amberio_undelivered_oldest_seconds', values: 800x59 1000x60}
    promql_expr_test:
      - *quiet
      - {expr: *firing, eval_time: 2h, exp_samples: [{labels: '{alertname="AmberioTargetLagging"}', value: 1}]}

  - interval: 1m
    input_series:
      - {series: 'amberio_unshipped_oldest_seconds', values: 200x59 400x60}
    promql_expr_test:
      - *quiet
      - {expr: *firing, eval_time: 2h, exp_samples: [{labels: '{alertname="AmberioOriginLagging"}', value: 1}]}

  - interval: 1m
    input_series:
      - {series: 'amberio_quarantined', values: 0x59 2x60}
    promql_expr_test:
      - *quiet
      - {expr: *firing, eval_time: 2h, exp_samples: [{labels: '{alertname="AmberioOriginRefusesObjects"}', value: 1}]}

  - interval: 1m
    input_series:
      - {series: 'tracegen_runs_total{result="refused"}', values: 0x59 1x60}
      - {series: 'tracegen_runs_total{result="accepted"}', values: 0+1x120}
    promql_expr_test:
      - *quiet
      - {expr: *firing, eval_time: 2h, exp_samples: [{labels: '{alertname="AmberioSearchFailed"}', value: 1}]}

  - interval: 1m
    input_series:
      - {series: 'amberio_recovery_problems', values: 0x59 1x60}
    promql_expr_test:
      - *quiet
      - {expr: *firing, eval_time: 2h, exp_samples: [{labels: '{alertname="AmberioRecoveryWouldFail"}', value: 1}]}

  - interval: 1m
    input_series:
      - {series: 'amberio_recovery_verified_timestamp_seconds', values: -82000x120}
    promql_expr_test:
      - *quiet
      - {expr: *firing, eval_time: 2h, exp_samples: [{labels: '{alertname="AmberioRecoveryNotVerified"}', value: 1}]}

  - interval: 1m
    input_series:
      - {series: 'amberio_checkpoint_failing', values: 0x59 1x60}
    promql_expr_test:
      - *quiet
      - {expr: *firing, eval_time: 2h, exp_samples: [{labels: '{alertname="AmberioStateNotSaved"}', value: 1}]}

  - interval: 1m
    input_series:
      - {series: 'amberio_master_keys_missing', values: 0x59 1x60}
    promql_expr_test:
      - *quiet
      - {expr: *firing, eval_time: 2h, exp_samples: [{labels: '{alertname="AmberioMasterKeyMissing"}', value: 1}]}

  - interval: 1m
    input_series:
      - {series: 'amberio_storage_s3_shipping_lag_seconds', values: 5x59 60+60x60}
    promql_expr_test:
      - *quiet
      - {expr: *firing, eval_time: 2h, exp_samples: [{labels: '{alertname="AmberioLogNotShipped"}', value: 1}]}

  - interval: 1m
    input_series:
      - {series: 'amberio_storage_restore_drill_problems', values: 0x59 1x60}
    promql_expr_test:
      - *quiet
      - {expr: *firing, eval_time: 2h, exp_samples: [{labels: '{alertname="AmberioLogNotRestorable"}', value: 1}]}

  - interval: 1m
    input_series:
      - {series: 'amberio_verification_refusals', values: 0x59 1x60}
    promql_expr_test:
      - *quiet
      - {expr: *firing, eval_time: 2h, exp_samples: [{labels: '{alertname="AmberioTraceRefused"}', value: 1}]}

  - interval: 1m
    input_series:
      - {series: 'amberio_unverified_seconds', values: 300x59 300+120x60}
    promql_expr_test:
      - *quiet
      - {expr: *firing, eval_time: 2h, exp_samples: [{labels: '{alertname="AmberioNotVerified"}', value: 1}]}

  - interval: 1m
    input_series:
      - {series: 'amberio_http_worker_restarts_total', values: 1x59 1+1x60}
    promql_expr_test:
      - *quiet
      - {expr: *firing, eval_time: 2h, exp_samples: [{labels: '{alertname="AmberioWorkersFail"}', value: 1}]}

  - interval: 1m
    input_series:
      - {series: 'amberio_verification_restarts_total', values: 0x89 1x30}
    promql_expr_test:
      - *quiet
      - {expr: *firing, eval_time: 2h, exp_samples: [{labels: '{alertname="AmberioVerificationBeganAgain"}', value: 1}]}

  - interval: 1m
    input_series:
      - {series: 'amberio_certificate_expiry_time_seconds', values: 1215000x120}  # two weeks and 90 minutes
    promql_expr_test:
      - *quiet
      - {expr: *firing, eval_time: 2h, exp_samples: [{labels: '{alertname="AmberioCertificateExpiring"}', value: 1}]}

  - interval: 1m
    input_series:
      - {series: 'amberio_cluster_version', values: 1x120}
      - {series: 'amberio_cluster_version_supported', values: 2x120}
      - {series: 'process_start_time_seconds', values: -599400x120}  # 90 minutes less than a week ago
    promql_expr_test:
      - *quiet
      - {expr: *firing, eval_time: 2h, exp_samples: [{labels: '{alertname="AmberioUpgradeUnfinished"}', value: 1}]}
