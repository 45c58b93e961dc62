# Makes containerd pull docker.io images from a mirror.
# ConfigMap key: url.
apiVersion: keel.tlspu.io/v1alpha1
kind: NodeConfig
metadata:
  name: registry-mirror
spec:
  configMaps:
    - {namespace: keel-system, name: registry-mirror, as: site}
  resources:
    - name: config-version
      type: assert
      when: '{{ not (hasSetting "/etc/containerd/config.toml" "version = 3") }}'
      params:
        command: cat /etc/containerd/config.toml
        format: toml
        key: version
        equals: "2"
        message: this recipe needs a config.toml of version 2 or 3
    - name: hosts
      type: file
      params:
        path: /etc/containerd/certs.d/docker.io/hosts.toml
        mode: "0644"
        content: |
          server = "https://registry-1.docker.io"

          [host."{{ .ConfigMaps.site.url }}"]
            capabilities = ["pull", "resolve"]
    - name: config-path
      type: keys
      params:
        path: /etc/containerd/config.toml
        set: |
          {{- if hasSetting "/etc/containerd/config.toml" "version = 3" }}
          plugins."io.containerd.cri.v1.images".registry.config_path = /etc/containerd/certs.d
          {{- else }}
          plugins."io.containerd.grpc.v1.cri".registry.config_path = /etc/containerd/certs.d
          {{- end }}
        validate: containerd --config %s config dump
    - name: in-effect
      type: assert
      params:
        command: containerd config dump
        match: config_path = .(/etc/containerd/certs.d).$
        equals: /etc/containerd/certs.d
        message: a file that config.toml imports may override it
  services: [containerd.service]
  rollout:
    healthChecks:
      - ctr plugins ls id==cri | grep -qw ok # containerd stays up when its CRI plugin fails
