# No cron jobs but those of packages and NodeConfigs. See first what would go:
# keel diff -f cron-jobs.yaml
apiVersion: keel.tlspu.io/v1alpha1
kind: NodeConfig
metadata:
  name: cron-jobs
spec:
  prune: true
  type: directory
  params:
    path: /etc/cron.d
    mode: "0755"
    purge: "true"
  rollout: {}
