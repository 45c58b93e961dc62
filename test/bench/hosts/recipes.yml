# The recipes private-ca, registry-mirror and ssh-hardening for Debian, as a playbook.
- hosts: localhost
  gather_facts: false
  tasks:
    - apt: {name: [ca-certificates, openssl]}
    - copy: {src: ca.crt, dest: /usr/local/share/ca-certificates/private-ca.crt, mode: "0644"}
      notify: restart containerd
    - shell: |
        openssl verify -partial_chain -trusted /etc/ssl/certs/ca-certificates.crt \
          /usr/local/share/ca-certificates/private-ca.crt || update-ca-certificates --fresh
      register: bundle
      changed_when: "'Updating' in bundle.stdout"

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
    - shell: containerd config dump | grep -q 'config_path = ./etc/containerd/certs.d'
      changed_when: false

    - apt: {name: [openssh-server, sudo]}
    - shell: "! sshd -T -C user=ops,host=localhost,addr=127.0.0.1 | grep -E '^deny(users|groups)'"
      changed_when: false
    - shell: test "$(sshd -T)" = "$(sshd -T -C user=ops,host=localhost,addr=127.0.0.1)"
      changed_when: false
    - group: {name: ssh-users, system: true}
    - user: {name: ops, groups: ssh-users, append: true, shell: /bin/bash, password: "*"}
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
          AllowUsers ops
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
    - shell: sshd -T -C user=ops,host=localhost,addr=127.0.0.1 | grep -x 'allowusers ops'
      changed_when: false
    - lineinfile: {path: /etc/ssh/moduli, regexp: '^(\d+ ){4}[12]\d{3} ', state: absent}
      notify: reload sshd
  handlers:
    - {name: restart containerd, service: {name: containerd, state: restarted}}
    - {name: reload sshd, service: {name: ssh, state: reloaded}}
