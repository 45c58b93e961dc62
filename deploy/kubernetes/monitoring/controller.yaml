# Alerts for the metrics of the controller, as a rules file for Prometheus. For the
# Prometheus operator, put this below spec in a PrometheusRule.
# docs/concepts/controller.md describes the metrics.
groups:
  - name: keel-controlplane
    rules:
      - alert: KeelNoControllerLeads
        expr: sum(keel_controlplane_leading) == 0 or absent(keel_controlplane_leading)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: No instance of the controller leads; KataConfigs do not reach new nodes
          runbook_url: https://github.com/tlspu/keel/blob/main/docs/concepts/controller.md#start
      - alert: KeelControllerWritesFail
        expr: sum by (resource) (increase(keel_controlplane_writes_total{result="failed"}[10m])) > 5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The controller cannot write {{ $labels.resource }}
          runbook_url: https://github.com/tlspu/keel/blob/main/docs/concepts/controller.md#permissions
      - alert: KeelKataConfigFailing
        expr: max by (kataconfig) (keel_kataconfig_nodes{state="failed"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: KataConfig {{ $labels.kataconfig }} fails on a node; containerd may not start there
          runbook_url: https://github.com/tlspu/keel/blob/main/docs/concepts/controller.md#kataconfigs
