# Makes containerd pull docker.io images from a mirror.
# ConfigMap key: url.
apiVersion: keel.tlspu.io/v1alpha1
kind: NodeConfig
metadata:
  name: registry-mirror
spec:
  prune: true
  configMaps:
    - {namespace: keel-system, name: registry-mirror, as: site}
  resources:
    - name: config-version
      type: assert
      when: |
        {{ $config := "/etc/containerd/config.toml" }}
        {{ not (or (hasSetting $config "version = 3") (hasSetting $config "version = 4")) }}
      params:
        command: cat /etc/containerd/config.toml
        format: toml
        key: version
        equals: "2"
        message: this recipe needs a config.toml of version 2, 3 or 4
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
          {{- if not (hasSetting "/etc/containerd/config.toml" "version = 2") }}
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
