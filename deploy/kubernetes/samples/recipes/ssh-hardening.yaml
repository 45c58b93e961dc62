# Creates the administrator ops, then limits a running sshd to keys and to the group ssh-users.
# EVERY OTHER ACCOUNT LOSES SSH ACCESS, including root.
# ConfigMap key: authorizedKeys.
apiVersion: keel.tlspu.io/v1alpha1
kind: NodeConfig
metadata:
  name: ssh-hardening
spec:
  configMaps:
    - {namespace: keel-system, name: ssh-hardening, as: site}
  resources:
    - name: packages
      type: package
      params: {names: openssh-server sudo}
    - name: ssh-users
      type: group
      params: {name: ssh-users, system: "true"}
    - name: ops
      type: user
      params:
        name: ops
        groups: ssh-users
        append: "true"
        shell: /bin/bash
        passwordLocked: "true"
        authorizedKeys: '{{ required "ops needs a key" .ConfigMaps.site.authorizedKeys }}'
    - name: sudo
      type: file
      params:
        path: /etc/sudoers.d/ops
        mode: "0440"
        content: |
          ops ALL=(ALL) NOPASSWD: ALL
        validate: visudo -c -f %s
    - name: banner
      type: file
      params:
        path: /etc/ssh/banner
        mode: "0644"
        content: |
          Authorized use only.
    - name: policy
      type: block
      params:
        path: /etc/ssh/sshd_config
        marker: "# {mark} hardening"
        before: ^ # sshd uses the first value of a keyword
        content: |
          AllowGroups ssh-users
          PermitRootLogin no
          PasswordAuthentication no
          KbdInteractiveAuthentication no
          MaxAuthTries 4
          LoginGraceTime 30
          X11Forwarding no
          AllowAgentForwarding no
          Banner /etc/ssh/banner
        validate: sshd -t -f %s
    - name: private-config
      type: file
      params: {path: /etc/ssh/sshd_config, mode: "0600", owner: root, group: root}
    - name: weak-moduli # Diffie-Hellman groups below 3072 bits
      type: line
      params:
        path: /etc/ssh/moduli
        match: '^(\d+ ){4}[12]\d{3} '
        ensure: absent
  reload: ['{{ if eq .OS.ID "debian" "ubuntu" }}ssh{{ else }}sshd{{ end }}.service']
  rollout:
    healthChecks:
      - sshd -t
