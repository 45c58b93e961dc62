# Creates the administrator ops, then limits a running sshd to keys and to that account.
# EVERY OTHER ACCOUNT LOSES SSH ACCESS, including root.
# ConfigMap key: authorizedKeys.
apiVersion: keel.tlspu.io/v1alpha1
kind: NodeConfig
metadata:
  name: ssh-hardening
spec:
  prune: true
  configMaps:
    - {namespace: keel-system, name: ssh-hardening, as: site}
  resources:
    - name: packages
      type: package
      params: {names: openssh-server sudo}
    - name: ops-may-log-in
      type: assert
      params:
        # Every check of sshd needs this directory. With ssh.socket, only the first connection creates it.
        command: mkdir -p -m 755 /run/sshd; sshd -T -C user=ops,host=localhost,addr=127.0.0.1
        match: (?i)^(deny(?:users|groups) (?:ops\b.*|ssh-users|.*[*?].*)|authenticationmethods (?:.*,.*|password|keyboard.*))$
        equals: ""
        message: with this setting of sshd, a key may not be enough for ops
    - name: no-match-block
      type: assert
      params:
        command: test "$(sshd -T)" = "$(sshd -T -C user=ops,host=localhost,addr=127.0.0.1)"
        message: a Match block of sshd applies to ops, and would override this recipe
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
        authorizedKeys: '{{ required "ops needs a key" .ConfigMaps.site.authorizedKeys }}'
    - name: not-locked
      type: assert
      params:
        command: case $(getent shadow ops) in 'ops:!'*) sshd -T | grep -qix 'usepam yes' ;; esac
        message: with UsePAM no, sshd refuses even the keys of a locked account, so run usermod -p '*' ops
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
        # An account must pass both lists, and they add up with those further down.
        content: |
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
    - name: in-effect
      type: assert
      params:
        command: sshd -T -C user=ops,host=localhost,addr=127.0.0.1
        match: (?i)^allow(?:users|groups) (ops|ssh-users)$
        equals: ops ssh-users
        message: a Match block keeps ops out, so sshd is not reloaded
    - name: keys-only
      type: assert
      params:
        command: sshd -T
        match: (?i)^(?:permitrootlogin|passwordauthentication|kbdinteractiveauthentication) (.*)$
        equals: "no"
        message: a line above the block in sshd_config overrides it, so remove that line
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
