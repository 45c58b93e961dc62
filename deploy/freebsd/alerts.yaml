# Alerts for the metrics of the jail agent and the jail control plane, as a rules file for Prometheus.
# docs/reference/jail-agent.md and docs/cluster-reference.md describe the metrics.
groups:
  - name: keel-jail-agent
    rules:
      - alert: KeelJailAgentDown
        expr: up{job="keel-jail-agent"} == 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: The jail agent on {{ $labels.instance }} is down
          runbook_url: https://github.com/tlspu/keel/blob/main/docs/troubleshooting.md#keeljailagentdown
      - alert: KeelJailsNotChecked
        expr: time() - keel_jails_checked_timestamp_seconds > 600
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The jail agent on {{ $labels.instance }} has stopped reconciling its jails
          runbook_url: https://github.com/tlspu/keel/blob/main/docs/troubleshooting.md#keeljailsnotchecked
      - alert: KeelJailsNotRunning
        expr: sum without (phase) (keel_jails{phase=~"Pending|BackOff|Unknown"}) > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} jails on {{ $labels.instance }} do not run, or their state is unknown"
          runbook_url: https://github.com/tlspu/keel/blob/main/docs/troubleshooting.md#keeljailsnotrunning
      - alert: KeelJailsFailing
        expr: keel_jails_failing > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} jails on {{ $labels.instance }} are not as declared"
          runbook_url: https://github.com/tlspu/keel/blob/main/docs/troubleshooting.md#keeljailsfailing
      - alert: KeelJailRestarts
        expr: increase(keel_jail_restarts_total[1h]) > 5
        labels: {severity: warning}
        annotations:
          summary: The command of jail {{ $labels.jail }} on {{ $labels.instance }} keeps exiting
          runbook_url: https://github.com/tlspu/keel/blob/main/docs/troubleshooting.md#keeljailrestarts
      - alert: KeelBackupOverdue
        expr: time() - keel_volume_backup_due_timestamp_seconds > 2 * 3600
        labels: {severity: warning}
        annotations:
          summary: The backup of volume {{ $labels.volume }} on {{ $labels.instance }} is overdue
          runbook_url: https://github.com/tlspu/keel/blob/main/docs/troubleshooting.md#keelbackupoverdue
      - alert: KeelDiskLow
        expr: keel_disk_free_bytes < keel_disk_low_bytes
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The disk of the jails on {{ $labels.instance }} has only {{ $value | humanize1024 }}B left
          runbook_url: https://github.com/tlspu/keel/blob/main/docs/troubleshooting.md#keeldisklow
      - alert: KeelBackupUnverified
        expr: keel_volume_verify_failing == 1 or time() - keel_volume_verify_due_timestamp_seconds > 2 * 3600
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The backup of volume {{ $labels.volume }} on {{ $labels.instance }} has not passed its verification
          runbook_url: https://github.com/tlspu/keel/blob/main/docs/troubleshooting.md#keelbackupunverified
      - alert: KeelIngressCertificateExpiring
        expr: keel_ingress_certificate_expiry_timestamp_seconds - time() < 10 * 86400
        for: 1h
        labels: {severity: critical}
        annotations:
          summary: The certificate of ingress {{ $labels.ingress }} expires in {{ $value | humanizeDuration }}
          runbook_url: https://github.com/tlspu/keel/blob/main/docs/ingress.md#troubleshooting
      - alert: KeelIngressNotReady
        expr: keel_ingress_ready == 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: Ingress {{ $labels.ingress }} on {{ $labels.instance }} is not ready
          runbook_url: https://github.com/tlspu/keel/blob/main/docs/ingress.md#troubleshooting
      - alert: KeelIngressFailing
        expr: keel_ingress_failing == 1
        for: 3h
        labels: {severity: warning}
        annotations:
          summary: Ingress {{ $labels.ingress }} on {{ $labels.instance }} has an error, such as a failed renewal
          runbook_url: https://github.com/tlspu/keel/blob/main/docs/ingress.md#troubleshooting
  - name: keel-jail-cluster
    rules:
      - alert: KeelClusterHasNoLeader
        expr: max by (job) (up{job="keel-cluster"}) unless max by (job) (keel_cluster_leader) == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: No control plane leads the jail cluster
          runbook_url: https://github.com/tlspu/keel/blob/main/docs/cluster-reference.md#alerts
      - alert: KeelClusterNodeDown
        expr: keel_cluster_nodes{status=~"Dead|AwaitingApproval"} > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} nodes of the jail cluster are {{ $labels.status }}"
          runbook_url: https://github.com/tlspu/keel/blob/main/docs/cluster-reference.md#alerts
      - alert: KeelClusterPathBroken
        expr: keel_cluster_paths_broken > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Jail traffic is lost on {{ $value }} paths between nodes; keel get nodes has the cause
          runbook_url: https://github.com/tlspu/keel/blob/main/docs/cluster-reference.md#alerts
      - alert: KeelClusterBackupFailing
        expr: keel_cluster_backup_failing == 1 or (keel_cluster_backup_pending == 1 and time() - keel_cluster_backup_timestamp_seconds > 90000)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The control plane of the jail cluster is not being backed up
          runbook_url: https://github.com/tlspu/keel/blob/main/docs/cluster-reference.md#alerts
      - alert: KeelClusterMemberDown
        expr: keel_cluster_member_up == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.kind }} at {{ $labels.address }} is down, so the next failure may stop the jail cluster"
          runbook_url: https://github.com/tlspu/keel/blob/main/docs/cluster-reference.md#alerts
      - alert: KeelClusterCredentialExpiring
        expr: keel_cluster_credentials_expiring > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} certificates of the jail cluster expire within 30 days; keel status names them"
          runbook_url: https://github.com/tlspu/keel/blob/main/docs/cluster-reference.md#alerts
      - alert: KeelClusterMovesSuspended
        expr: keel_cluster_moves_suspended == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Many nodes of the jail cluster are unreachable
          runbook_url: https://github.com/tlspu/keel/blob/main/docs/cluster-reference.md#alerts
      - alert: KeelServiceUpdateFailed
        expr: keel_cluster_services_failed > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The last update of {{ $value }} services has failed
          runbook_url: https://github.com/tlspu/keel/blob/main/docs/cluster-reference.md#alerts
      - alert: KeelServiceDegraded
        expr: keel_cluster_services_degraded > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} services have too few ready replicas"
          runbook_url: https://github.com/tlspu/keel/blob/main/docs/cluster-reference.md#alerts
