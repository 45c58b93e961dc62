# The recipes private-ca, registry-mirror and ssh-hardening for Debian, as a playbook.
- hosts: localhost
  gather_facts: false
  tasks:
    - apt: {name: ca-certificates}
    - copy: {src: ca.crt, dest: /usr/local/share/ca-certificates/private-ca.crt, mode: "0644"}
      notify: [update certificates, restart containerd]

    - command: grep -Eq '^version *= *2' /etc/containerd/config.toml
      changed_when: false
    - file: {path: /etc/containerd/certs.d/docker.io, state: directory}
    - copy:
        dest: /etc/containerd/certs.d/docker.io/hosts.toml
        mode: "0644"
        content: |
          server = "https://registry-1.docker.io"

          [host."https://mirror.example.com"]
            capabilities = ["pull", "resolve"]
      notify: restart containerd
    - lineinfile:
        path: /etc/containerd/config.toml
        regexp: '^\s*\[plugins\."io.containerd.grpc.v1.cri"\.registry\]'
        line: '[plugins."io.containerd.grpc.v1.cri".registry]'
        validate: containerd --config %s config dump
      notify: restart containerd
    - lineinfile:
        path: /etc/containerd/config.toml
        regexp: '^\s*config_path\s*='
        line: '  config_path = "/etc/containerd/certs.d"'
        insertafter: 'cri"\.registry\]'
        validate: containerd --config %s config dump
      notify: restart containerd

    - apt: {name: [openssh-server, sudo]}
    - group: {name: ssh-users, system: true}
    - user: {name: ops, groups: ssh-users, append: true, shell: /bin/bash, password_lock: true}
    - file: {path: /home/ops/.ssh, state: directory, owner: ops, mode: "0700"}
    - copy: {src: ops.pub, dest: /home/ops/.ssh/authorized_keys, owner: ops, mode: "0600"}
    - copy: {dest: /etc/sudoers.d/ops, mode: "0440", content: "ops ALL=(ALL) NOPASSWD: ALL\n", validate: visudo -c -f %s}
    - copy: {dest: /etc/ssh/banner, mode: "0644", content: "Authorized use only.\n"}
    - blockinfile:
        path: /etc/ssh/sshd_config
        marker: "# {mark} hardening"
        insertbefore: BOF
        mode: "0600"
        owner: root
        group: root
        block: |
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
      notify: reload sshd
    - lineinfile: {path: /etc/ssh/moduli, regexp: '^(\d+ ){4}[12]\d{3} ', state: absent}
      notify: reload sshd
  handlers:
    - {name: update certificates, command: update-ca-certificates --fresh}
    - {name: restart containerd, service: {name: containerd, state: restarted}}
    - {name: reload sshd, service: {name: ssh, state: reloaded}}
