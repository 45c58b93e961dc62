# Adds a signed apt repository, and holds kubelet, kubeadm and kubectl at one version.
# ConfigMap keys: url (of a flat repository with Release.key), keySha256 and version.
apiVersion: keel.tlspu.io/v1alpha1
kind: NodeConfig
metadata:
  name: vendor-packages
spec:
  prune: true
  configMaps:
    - {namespace: keel-system, name: vendor-packages, as: site}
  resources:
    - name: signing-key
      type: download
      params:
        url: "{{ .ConfigMaps.site.url }}/Release.key"
        sha256: "{{ .ConfigMaps.site.keySha256 }}"
        path: /etc/apt/keyrings/kubernetes.asc
    - name: repository
      type: file
      params:
        path: /etc/apt/sources.list.d/kubernetes.list
        mode: "0644"
        content: |
          deb [signed-by=/etc/apt/keyrings/kubernetes.asc] {{ .ConfigMaps.site.url }}/ /
    - name: packages # refreshes the index if it lacks the version
      type: package
      params:
        names: kubelet kubeadm kubectl
        version: "{{ .ConfigMaps.site.version }}"
        hold: "true"
  rollout: {}
