image:
  repository: example.com:5000/keel
  tag: ignored
  digest: sha256:aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa
  pullPolicy: Always
imagePullSecrets: [{name: registry}]
crds: {install: false}
apiServer: {host: api.example.com}
nodeAgent:
  extraArgs: [--status=node]
  extraEnv: [{name: KEEL_NODE_AGENT_SOURCE_NAMESPACES, value: "ops,site"}]
  nodeSelector: {pool: a}
  podAnnotations: {scrape: "true"}
  podLabels: {team: ops, app.kubernetes.io/name: ignored}
controller:
  replicas: 0
  extraTolerations: [{key: dedicated, operator: Exists}]
  resources: {limits: {memory: 2Gi}}
kata: {enabled: true}
requireRollout: true
