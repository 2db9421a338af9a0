# Alert rules for Prometheus. docs/watching.md says how to use them.
groups:
  - name: scstore
    rules:
      - alert: ScstoreHostDown
        expr: up{job="scstore"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: Start its service, or see its log.
      - alert: ScstoreNoMajority
        expr: min by (instance) (scstore_consensus_has_majority) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has no quorum"
          description: Start the hosts that scstore host ls shows as not reachable.
      - alert: ScstoreVolumeStalled
        expr: scstore_volume_stalled == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "Requests of {{ $labels.volume }} wait at {{ $labels.instance }}"
          description: Its lease is over. See scstore status at that host.
      - alert: ScstoreDamagedBlocks
        expr: scstore_host_damaged_blocks > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has blocks that no other host can repair"
          description: See scstore doctor at that host.
      # Reclaimable space counts as free. Hosts of release 0.3 and earlier do not report it.
      - alert: ScstoreDiskFull
        expr: (scstore_host_free_bytes + scstore_host_reclaimable_bytes or scstore_host_free_bytes) < 2^30
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has less than 1 GiB free"
          description: See scstore df. Remove snapshots, move or remove volumes, or enlarge the file system.
      - alert: ScstoreDiskFills
        expr: (scstore_host_free_bytes + scstore_host_reclaimable_bytes or scstore_host_free_bytes) / scstore_host_disk_bytes < 0.1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has less than a tenth of its disk free"
          description: See scstore df. Remove snapshots, move or remove volumes, or enlarge the file system.
      - alert: ScstoreHostUnreachable
        expr: scstore_cluster_host_reachable == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not reach {{ $labels.peer }}"
          description: scstore host ls has the reason.
      - alert: ScstoreNoSiteMayBeLost
        expr: scstore_cluster_survives_site_loss == 0 and on (instance) count by (instance) (count by (instance, site) (scstore_cluster_host_reachable)) > 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "The loss of one site would leave no quorum"
          description: scstore status says what to add.
      - alert: ScstoreVolumeDegraded
        expr: scstore_volume_degraded == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Flushes of {{ $labels.volume }} do not wait for all its sites"
          description: See scstore volume info.
      - alert: ScstorePlacementNotKept
        expr: max(scstore_protection_shortfalls) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} volumes or VMs are not as safe as their placements say"
          description: scstore doctor names each, and scstore status the first.
      - alert: ScstoreCopyLate
        expr: scstore_replica_lag_seconds > 60
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has writes for more than a minute that no copy has"
          description: scstore top --sort latency names the volumes.
      - alert: ScstoreBlocksRepaired
        expr: increase(scstore_block_mended_blocks_total[1h]) > 0
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} has damaged blocks, which were repaired"
          description: Run scstore scrub there, and check the device.
      - alert: ScstoreClockOff
        expr: abs(scstore_quicnet_clock_skew_seconds) > 2
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The clocks of {{ $labels.instance }} and {{ $labels.peer }} differ"
          description: Correct the one that scstore status names.
      - alert: ScstoreCertificateEnds
        expr: scstore_quicnet_certificate_expiry_timestamp_seconds - time() < 7 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.instance }} was not renewed"
          description: That needs a quorum with the same time. See scstore doctor.
      - alert: ScstoreHistoryNotKept
        expr: scstore_history_problems > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} knows of a history that is too short, or of a drill that has failed or is overdue"
          description: scstore status names the volume or the VM, and the cause.
      - alert: ScstoreBackupNotKept
        expr: scstore_backup_problems > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} knows of a backup that is late or damaged, or of a restore that does not go on"
          description: scstore backup ls names the volume or the VM, and the cause.
