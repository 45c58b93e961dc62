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
        {{ not (or (hasFile "/var/lib/rancher/k3s/agent") (hasSetting $config "version = 3") (hasSetting $config "version = 4")) }}
      params:
        command: cat /etc/containerd/config.toml
        format: toml
        key: version
        equals: "2"
        message: this recipe needs a config.toml of version 2, 3 or 4
    - name: no-other-directory
      type: assert
      when: '{{ not (hasFile "/var/lib/rancher/k3s/agent") }}'
      params:
        command: |
          ! grep -E '^ *config_path *= *./' /etc/containerd/config.toml | grep -Ev '= *./etc/containerd/certs.d(:/etc/docker/certs.d)?.$'
        message: config.toml has another config_path, which this recipe would drop; write hosts.toml there instead
    - name: hosts
      type: file
      when: '{{ not (hasFile "/var/lib/rancher/k3s/agent") }}'
      params:
        path: /etc/containerd/certs.d/docker.io/hosts.toml
        mode: "0644"
        content: |
          server = "https://registry-1.docker.io"

          [host."{{ .ConfigMaps.site.url }}"]
            capabilities = ["pull", "resolve"]
    - name: config-path
      type: keys
      # EKS lists the directory already, together with Docker's.
      when: |
        {{ $both := "registry.config_path = /etc/containerd/certs.d:/etc/docker/certs.d" }}
        {{ not (or (hasFile "/var/lib/rancher/k3s/agent")
          (hasSetting "/etc/containerd/config.toml" (print `plugins."io.containerd.grpc.v1.cri".` $both))
          (hasSetting "/etc/containerd/config.toml" (print `plugins."io.containerd.cri.v1.images".` $both))) }}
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
      when: '{{ not (hasFile "/var/lib/rancher/k3s/agent") }}'
      params:
        command: containerd config dump
        match: config_path = .(/etc/containerd/certs.d)(?::.*)?.$
        equals: /etc/containerd/certs.d
        message: a file that config.toml imports may override it
    - name: k3s-directory
      type: directory
      when: '{{ hasFile "/var/lib/rancher/k3s/agent" }}'
      params: {path: /etc/rancher/k3s}
    - name: k3s-registries
      type: keys
      when: '{{ hasFile "/var/lib/rancher/k3s/agent" }}'
      params:
        path: /etc/rancher/k3s/registries.yaml
        create: "true"
        set: mirrors."docker.io".endpoint = [{{ quote .ConfigMaps.site.url }}]
  services:
    - '{{ if hasUnit "k3s.service" }}k3s{{ else if hasUnit "k3s-agent.service" }}k3s-agent{{ else }}containerd{{ end }}.service'
  rollout:
    healthChecks:
      # containerd stays up when its CRI plugin fails. k3s does not.
      - test -d /var/lib/rancher/k3s/agent || ctr plugins ls id==cri | grep -qw ok
