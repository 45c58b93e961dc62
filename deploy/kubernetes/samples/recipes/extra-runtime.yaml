# Downloads a runc-compatible OCI runtime, such as crun, and registers it with containerd as
# the handler "extra".
# ConfigMap keys: url, sha256, and systemdCgroup ("true" if that is the kubelet's cgroup driver).
apiVersion: keel.tlspu.io/v1alpha1
kind: NodeConfig
metadata:
  name: extra-runtime
spec:
  configMaps:
    - {namespace: keel-system, name: extra-runtime, as: site}
  resources:
    - name: config-version
      type: command
      params:
        unless: grep -Eq '^version *= *2' /etc/containerd/config.toml
        command: echo 'this recipe needs a config.toml with version = 2' >&2; exit 1
        undo: "true" # it changes nothing
    - name: binary
      type: download
      params:
        url: "{{ .ConfigMaps.site.url }}"
        sha256: "{{ .ConfigMaps.site.sha256 }}"
        path: /usr/local/bin/extra-runtime
        mode: "0755"
    - name: binary-runs
      type: command
      params:
        command: /usr/local/bin/extra-runtime --version
        onChange: binary
        undo: "true"
    - name: default-runtime # containerd drops its built-in runtime when another is configured
      type: command
      params:
        unless: grep -q 'runtimes\.runc\]' /etc/containerd/config.toml
        command: |
          printf '\n%s # extra-runtime\n%s # extra-runtime\n' '[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]' \
            '  runtime_type = "io.containerd.runc.v2"' >>/etc/containerd/config.toml
        undo: "sed -i '/ # extra-runtime$/d' /etc/containerd/config.toml"
    - name: handler
      type: block
      params:
        path: /etc/containerd/config.toml
        marker: "# {mark} extra runtime"
        content: |
          [plugins."io.containerd.grpc.v1.cri".containerd.runtimes.extra]
            runtime_type = "io.containerd.runc.v2"
          [plugins."io.containerd.grpc.v1.cri".containerd.runtimes.extra.options]
            BinaryName = "/usr/local/bin/extra-runtime"
            SystemdCgroup = {{ .ConfigMaps.site.systemdCgroup }}
        validate: containerd --config %s config dump
  services: [containerd.service]
  rollout:
    healthChecks:
      - ctr plugins ls id==cri | grep -qw ok # containerd stays up when its CRI plugin fails
