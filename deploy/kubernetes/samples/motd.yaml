# A template with facts of the node and data from a ConfigMap. An edit of the ConfigMap
# reaches the nodes like an edit of the NodeConfig.
# Unlike the other samples it has no rollout, so that the quick start takes only seconds.
apiVersion: v1
kind: ConfigMap
metadata:
  name: site
  namespace: keel-system
data:
  contact: the operations team
---
apiVersion: keel.tlspu.io/v1alpha1
kind: NodeConfig
metadata:
  name: motd
spec:
  type: file
  params:
    path: /etc/motd
    mode: "0644"
    content: |
      {{ .Node.Name }} of cluster {{ .Cluster.ID }} runs {{ .OS.PrettyName }}.
      Keel manages this file and reverts manual changes. Ask {{ .ConfigMaps.site.contact }}.
  configMaps:
    - {namespace: keel-system, name: site, as: site}
  prune: true
