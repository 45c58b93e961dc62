# Hardens the kernel and the base system. Unlike generic baselines, it leaves alone what
# Kubernetes and CNI plugins need: forwarding, rp_filter, user namespaces, overlay and SCTP.
apiVersion: keel.tlspu.io/v1alpha1
kind: NodeConfig
metadata:
  name: os-hardening
spec:
  prune: true
  resources:
    - name: kernel
      type: sysctl
      params:
        ignoreMissing: "true" # not every kernel has IPv6 or Yama
        values: |
          fs.suid_dumpable = 0
          kernel.dmesg_restrict = 1
          kernel.kptr_restrict = 1
          kernel.randomize_va_space = 2
          kernel.yama.ptrace_scope = 1
          net.ipv4.conf.all.accept_redirects = 0
          net.ipv4.conf.all.accept_source_route = 0
          net.ipv4.conf.default.accept_redirects = 0
          net.ipv4.icmp_echo_ignore_broadcasts = 1
          net.ipv4.tcp_syncookies = 1
          net.ipv6.conf.all.accept_redirects = 0
          net.ipv6.conf.default.accept_redirects = 0
    - {name: no-dccp, type: kmod, params: {module: dccp, ensure: absent}}
    - {name: no-rds, type: kmod, params: {module: rds, ensure: absent}}
    - {name: no-tipc, type: kmod, params: {module: tipc, ensure: absent}}
    - name: shared-memory
      type: mount
      params: {path: /dev/shm, source: tmpfs, fstype: tmpfs, options: "nosuid,nodev,noexec"}
    - name: var-tmp
      type: directory
      params: {path: /var/tmp, mode: "1777"}
    - name: passwd
      type: file
      params: {path: /etc/passwd, mode: "0644", owner: root, group: root}
    - name: umask
      type: line
      params:
        path: /etc/login.defs
        match: ^UMASK\s
        line: UMASK 027
    - name: umask-of-shells # Debian 12 does not use pam_umask, and Debian 13's lets a user's own group write
      type: file
      params:
        path: /etc/profile.d/umask.sh
        mode: "0644"
        content: |
          umask 027
    - name: no-core-dumps
      type: line
      params:
        path: /etc/security/limits.d/hardening.conf
        line: "* hard core 0"
        create: "true"
    - name: desktop-services
      type: service
      params:
        units: avahi-daemon.socket avahi-daemon.service cups.socket cups.service
        enabled: "false"
        active: "false"
        ignoreMissing: "true"
    - name: no-ctrl-alt-del
      type: service
      params: {unit: ctrl-alt-del.target, masked: "true"}
  rollout: {}
