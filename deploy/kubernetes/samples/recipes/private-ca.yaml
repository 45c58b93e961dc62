# Adds a CA to the trust store of the host, and so to containerd.
# ConfigMap key: certificate (PEM).
apiVersion: keel.tlspu.io/v1alpha1
kind: NodeConfig
metadata:
  name: private-ca
spec:
  prune: true
  configMaps:
    - {namespace: keel-system, name: private-ca, as: site}
  resources:
    - name: trust-store
      type: package
      params: {names: ca-certificates openssl}
    - name: certificate-debian
      type: file
      when: '{{ eq .OS.ID "debian" "ubuntu" }}'
      params:
        path: /usr/local/share/ca-certificates/private-ca.crt
        mode: "0644"
        content: "{{ .ConfigMaps.site.certificate }}"
    - name: update-debian
      type: command
      when: '{{ eq .OS.ID "debian" "ubuntu" }}'
      params:
        unless: |
          openssl verify -partial_chain -trusted /etc/ssl/certs/ca-certificates.crt \
            /usr/local/share/ca-certificates/private-ca.crt || exit 1
        command: update-ca-certificates --fresh
        undo: update-ca-certificates --fresh
    - name: certificate-rhel
      type: file
      when: '{{ not (eq .OS.ID "debian" "ubuntu") }}'
      params:
        path: /etc/pki/ca-trust/source/anchors/private-ca.crt
        mode: "0644"
        content: "{{ .ConfigMaps.site.certificate }}"
    - name: update-rhel
      type: command
      when: '{{ not (eq .OS.ID "debian" "ubuntu") }}'
      params:
        unless: |
          openssl verify -partial_chain -trusted /etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem \
            /etc/pki/ca-trust/source/anchors/private-ca.crt || exit 1
        command: update-ca-trust extract
        undo: update-ca-trust extract
  services: # containerd reads the trust store only once
    - '{{ if hasUnit "k3s.service" }}k3s{{ else if hasUnit "k3s-agent.service" }}k3s-agent{{ else }}containerd{{ end }}.service'
  rollout:
    healthChecks:
      # containerd stays up when its CRI plugin fails. k3s does not.
      - test -d /var/lib/rancher/k3s/agent || ctr plugins ls id==cri | grep -qw ok
