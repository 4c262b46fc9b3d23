# Prometheus alert rules for servers with --metricsPort, which the job "psdb" scrapes.
groups:
  - name: psdb
    rules:
      - alert: PsdbDown
        expr: up{job="psdb"} == 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} does not answer"}

      - alert: PsdbStopsWrites
        expr: mongodb_ss_health_findings{severity="error"}
        for: 1m
        annotations: {summary: "{{ $labels.member }}: {{ $labels.kind }}; run psdb status"}

      - alert: PsdbNeedsAttention
        expr: mongodb_ss_health_findings{severity="warning"}
        for: 5m
        annotations: {summary: "{{ $labels.member }}: {{ $labels.kind }}; run psdb status"}

      - alert: PsdbBackupLags
        expr: mongodb_backups_lagSeconds > 300
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.destination }} lacks {{ $value | humanizeDuration }}"}

      - alert: PsdbDiskWillBeFull
        expr: predict_linear(mongodb_ss_storageEngine_disk_freeBytes[6h], 86400) < 0
        for: 30m
        labels: {severity: warning}
        annotations: {summary: "The disk of {{ $labels.instance }} will be full within a day"}

      # The journal of a new deployment is short without having been trimmed.
      - alert: PsdbJournalIsShort
        expr: >-
          time() - mongodb_ss_storageEngine_log_sinceMillis / 1000 < 3600
          and mongodb_ss_storageEngine_log_first > 1
        for: 1h
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} keeps less than an hour; raise --oplogSize"}
