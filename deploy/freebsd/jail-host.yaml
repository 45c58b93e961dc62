# Prepares a FreeBSD host for jails. It assumes the pool zroot.
#
# On a host that filters with pf already, it adds two marked blocks to /etc/pf.conf. They come before
# your own filter rules, but after a default "block all", so your rules can block more.
apiVersion: keel.tlspu.io/v1alpha1
kind: NodeConfig
metadata:
  name: jail-host
spec:
  resources:
    - name: base-programs
      type: command
      params:
        unless: test -x /sbin/pfctl && test -x /usr/sbin/sysrc
        command: echo 'pfctl or sysrc is missing. Run pkg install FreeBSD-set-base.'; exit 1

    - name: other-rules-file
      type: command
      params:
        unless: sh -c '. /etc/rc.subr; load_rc_config pf; test "$pf_rules" = /etc/pf.conf'
        command: echo 'pf_rules is not /etc/pf.conf. Apply a copy of this recipe that names your file.'; exit 1

    - name: unused-firewall
      type: command
      params:
        unless: test ! -s /etc/pf.conf || grep -q 'BEGIN Keel' /etc/pf.conf || pfctl -s Running || exit 1
        command: echo 'pf is off, and /etc/pf.conf could lock you out. Start pf yourself, or move that file.'; exit 1

    # Keel's rules follow the last default block, and would override your own rules above that.
    - name: rules-above-the-default
      type: command
      params:
        unless: |
          test ! -s /etc/pf.conf || grep -q 'BEGIN Keel filter' /etc/pf.conf || awk '
            { sub(/#.*/, "") }
            ($1 != "pass" && $1 != "block") || / quick/ { next }
            { gsub(/from +any +to +any/, "all") }
            $1 == "pass" || /[ \t](proto|from|to)[ \t]/ { rules = 1; next }
            rules { exit 1 }' /etc/pf.conf
        command: |
          echo '/etc/pf.conf has a default block below other rules. Choose the place of the rules of Keel:'
          echo 'add the lines "# BEGIN Keel filter" and "# END Keel filter" there.'
          exit 1

    - {name: bridges, type: kmod, params: {module: if_bridge}}
    - {name: links, type: kmod, params: {module: if_epair}}
    - {name: firewall, type: kmod, params: {module: pf}}

    - name: routing
      type: sysctl
      params:
        values: |
          net.inet.ip.forwarding = 1
          # Jails reach each other through the host, which need not suggest a shorter way.
          net.inet.ip.redirect = 0

    - name: settings
      type: block
      params:
        path: /etc/rc.conf
        create: "true"
        content: |
          gateway_enable="YES"
          devfs_load_rulesets="YES"

    - name: device-rules
      type: command
      params:
        unless: devfs rule -s 4 show | grep -q include
        command: service devfs restart

    # With ifconfig_DEFAULT="DHCP", as in the official images, devd would ask the jails for an address.
    - name: no-dhcp
      type: command
      params:
        creates: /usr/local/etc/devd/keel.conf
        command: |
          mkdir -p /usr/local/etc/devd
          cat >/usr/local/etc/devd/keel.conf <<'END'
          notify 100 {
            match "system" "IFNET";
            match "subsystem" "(keel.*|kl[0-9a-f]+|wg-keel)";
            action "true";
          };
          END
          if service devd status; then service devd restart >/dev/null 2>&1; fi

    - {name: mount-at-boot, type: service, params: {unit: zfs, enabled: "true"}}
    - name: dataset
      type: command
      params:
        unless: zfs list zroot/keel
        command: zfs create -o mountpoint=/zroot/keel zroot/keel

    # The interface to other hosts. Edit that file if it has no default route.
    - name: uplink
      type: command
      params:
        creates: /etc/pf.keel.conf
        command: |
          uplink=$(route -n get default | sed -n 's/^ *interface: //p')
          echo "keel_uplink = \"${uplink:?the host has no default route}\"" >/etc/pf.keel.conf

    - name: translation
      type: block
      params:
        path: /etc/pf.conf
        create: "true"
        marker: "# {mark} Keel translation"
        before: ^\s*(pass|block|match|anchor|antispoof)\b|^# BEGIN Keel filter
        validate: pfctl -nf %s
        content: |
          include "/etc/pf.keel.conf"
          keel_cluster_cidr = "10.78.0.0/16"
          no nat on $keel_uplink inet from $keel_cluster_cidr to $keel_cluster_cidr
          nat on $keel_uplink inet from (keel0:network) to any -> ($keel_uplink:0)
          nat-anchor "keel-ingress"
          rdr-anchor "keel-ingress"
          # Here it blocks before any quick rule. Further down, it passes what a default block would stop.
          anchor "keel-ingress"

    - name: filter
      type: block
      params:
        path: /etc/pf.conf
        marker: "# {mark} Keel filter"
        after: ^# END Keel translation|^\s*block(\s+(drop|return|in|out|log|\(\w+\)|inet|all|label\s+("[^"]*"|\S+)|from\s+any\s+to\s+any|on\s+(\S+|\{.*\})))*\s*(#.*)?$
        validate: pfctl -nf %s
        content: |
          pass tagged keel-ingress
          # Without inet, pf would drop this line as a duplicate.
          anchor "keel-ingress" inet

    - {name: pf, type: service, params: {unit: pf, enabled: "true", active: "true"}}
  reload: [pf]
---
# Only the boot loader can turn resource limits on, so this asks for a reboot.
apiVersion: keel.tlspu.io/v1alpha1
kind: NodeConfig
metadata:
  name: jail-limits
spec:
  type: sysctl
  params:
    key: kern.racct.enable
    value: "1"
