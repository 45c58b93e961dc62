# shellcheck shell=sh
# Declares the same appliance for Keel and Puppet, and checks that both detect drift.
mkdir -p /etc/keel /usr/share/keel/appliances /usr/share/keel/overlays
cat >/usr/share/keel/appliances/core.yaml <<'END'
{manifest_version: 1, kind: appliance, name: core, title: Core, summary: Core., base: none,
 overlays: {app: {simple: enabled, cloud_simple: enabled, cloud_advanced: enabled}}}
END
cat >/usr/share/keel/overlays/app.yaml <<'END'
{manifest_version: 1, kind: overlay, name: app, title: App, summary: App.,
 processes: [{name: a, unit: bench-00.service}, {name: b, unit: bench-01.service}]}
END
cat >/etc/keel/instance.yaml <<'END'
version: 1
instance: {hostname: blog, fqdn: blog.example.org}
users:
  ops:
    shell: /bin/bash
    groups: [adm]
    authorized_keys: [ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIClyuwRNlt8ocboDTJXeJ3C5AkuU3SZvuAFKk9wlbrcA]
locale: {timezone: Europe/Lisbon, lang: C.UTF-8}
appliance: {name: core}
overlays: {app: enabled}
END
keel spec apply --system-only --stability-window 0s >&2
{
	for file in /etc/hostname /etc/hosts /etc/default/locale /home/ops/.ssh/authorized_keys /etc/keel/monit/keel-manifest.conf; do
		printf "file { '%s': content => '%s\n' }\n" $file "$(cat $file)"
	done
	echo "file { '/etc/localtime': ensure => link, target => '/usr/share/zoneinfo/Europe/Lisbon' }"
	echo "user { 'ops': shell => '/bin/bash', groups => ['adm'], membership => inclusive }"
	echo "service { ['bench-00', 'bench-01']: ensure => running, enable => true }"
} >/srv/appliance.pp

usermod -s /bin/sh ops
test "$(keel diff | grep -c ': drift')" = 1
test "$(puppet apply --noop /srv/appliance.pp | grep -c 'should be')" = 1
usermod -s /bin/bash ops
