# Downloads a runc-compatible OCI runtime, such as crun, and registers it with containerd as
# the handler "extra".
# ConfigMap keys: url, sha256, and systemdCgroup ("true" if that is the kubelet's cgroup driver).
apiVersion: keel.tlspu.io/v1alpha1
kind: NodeConfig
metadata:
  name: extra-runtime
spec:
  prune: true
  configMaps:
    - {namespace: keel-system, name: extra-runtime, as: site}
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
    - name: binary
      type: download
      params:
        url: "{{ .ConfigMaps.site.url }}"
        sha256: "{{ .ConfigMaps.site.sha256 }}"
        path: /usr/local/bin/extra-runtime
        mode: "0755"
    - name: binary-runs
      type: assert
      params:
        command: /usr/local/bin/extra-runtime --version
    - name: handler
      type: keys
      when: '{{ not (hasFile "/var/lib/rancher/k3s/agent") }}'
      params:
        path: /etc/containerd/config.toml
        # containerd 1.x drops its built-in runtime when another is configured.
        set: |
          {{- $runtimes := `plugins."io.containerd.grpc.v1.cri".containerd.runtimes` }}
          {{- if not (hasSetting "/etc/containerd/config.toml" "version = 2") }}
          {{- $runtimes = `plugins."io.containerd.cri.v1.runtime".containerd.runtimes` }}
          {{- end }}
          {{ $runtimes }}.runc.runtime_type = io.containerd.runc.v2
          {{ $runtimes }}.extra.runtime_type = io.containerd.runc.v2
          {{ $runtimes }}.extra.options.BinaryName = /usr/local/bin/extra-runtime
          {{ $runtimes }}.extra.options.SystemdCgroup = {{ .ConfigMaps.site.systemdCgroup }}
        validate: containerd --config %s config dump
    - name: in-effect
      type: assert
      when: '{{ not (hasFile "/var/lib/rancher/k3s/agent") }}'
      params:
        command: containerd config dump
        match: BinaryName = .(/usr/local/bin/extra-runtime).$
        equals: /usr/local/bin/extra-runtime
        message: a file that config.toml imports may override it
    # k3s writes config.toml at each start, from a template.
    - name: k3s-no-older-template
      type: assert
      when: '{{ hasFile "/var/lib/rancher/k3s/agent" }}'
      params:
        command: test ! -e /var/lib/rancher/k3s/agent/etc/containerd/config.toml.tmpl
        message: config-v3.toml.tmpl would replace your config.toml.tmpl; add the runtime there instead
    - name: k3s-base
      type: line
      when: '{{ hasFile "/var/lib/rancher/k3s/agent" }}'
      params:
        path: /var/lib/rancher/k3s/agent/etc/containerd/config-v3.toml.tmpl
        create: "true"
        line: '{{ `{{ template "base" . }}` }}'
    - name: k3s-handler
      type: block
      when: '{{ hasFile "/var/lib/rancher/k3s/agent" }}'
      params:
        path: /var/lib/rancher/k3s/agent/etc/containerd/config-v3.toml.tmpl
        marker: '# {mark} extra-runtime'
        content: |
          [plugins.'io.containerd.cri.v1.runtime'.containerd.runtimes.extra]
            runtime_type = "io.containerd.runc.v2"
          [plugins.'io.containerd.cri.v1.runtime'.containerd.runtimes.extra.options]
            BinaryName = "/usr/local/bin/extra-runtime"
            SystemdCgroup = {{ .ConfigMaps.site.systemdCgroup }}
  services:
    - '{{ if hasUnit "k3s.service" }}k3s{{ else if hasUnit "k3s-agent.service" }}k3s-agent{{ else }}containerd{{ end }}.service'
  rollout:
    healthChecks:
      # containerd stays up when its CRI plugin fails. k3s does not.
      - test -d /var/lib/rancher/k3s/agent || ctr plugins ls id==cri | grep -qw ok
