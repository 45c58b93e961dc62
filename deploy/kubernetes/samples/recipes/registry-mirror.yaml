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
      type: command
      params:
        unless: grep -Eq '^version *= *2' /etc/containerd/config.toml
        command: echo 'this recipe needs a config.toml with version = 2' >&2; exit 1
        undo: "true" # it changes nothing
    - name: hosts
      type: file
      params:
        path: /etc/containerd/certs.d/docker.io/hosts.toml
        mode: "0644"
        content: |
          server = "https://registry-1.docker.io"

          [host."{{ .ConfigMaps.site.url }}"]
            capabilities = ["pull", "resolve"]
    - name: registry-table
      type: line
      params:
        path: /etc/containerd/config.toml
        match: '^\s*\[plugins\."io.containerd.grpc.v1.cri"\.registry\]'
        line: '[plugins."io.containerd.grpc.v1.cri".registry]'
        validate: containerd --config %s config dump
    - name: config-path
      type: line
      params:
        path: /etc/containerd/config.toml
        match: '^\s*config_path\s*='
        all: "true"
        line: '  config_path = "/etc/containerd/certs.d"'
        after: 'cri"\.registry\]'
        validate: containerd --config %s config dump
  services: [containerd.service]
  rollout:
    healthChecks:
      - ctr plugins ls id==cri | grep -qw ok # containerd stays up when its CRI plugin fails
