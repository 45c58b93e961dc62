#!/bin/sh
# Runs on a booted host; see TestPrune_onAHost. $1 is the scenario.

fails() { if "$@"; then return 1; fi; }

# nodeconfig writes the NodeConfig $1 with the rest of its spec.
nodeconfig() {
	name=$1
	shift
	printf '%s\n' "{apiVersion: keel.tlspu.io/v1alpha1, kind: NodeConfig, metadata: {name: $name}, spec: {$*}}" >"$name.yaml"
}

apply() { keel apply --stability-window 0s -f "$1.yaml"; }

motd='{type: file, params: {path: /etc/motd, content: hello}}'

accounts() {
	useradd -G adm old
	nodeconfig staff "resources: [$motd,
		{type: group, params: {name: staffers}},
		{type: user, params: {name: ann, groups: [staffers]}},
		{type: user, params: {name: old, groups: [staffers], append: true, shell: /bin/bash}},
		{type: file, params: {path: /etc/sudoers.d/ann, mode: '0440', content: 'ann ALL=(ALL) ALL'}}]"
	apply staff
	echo data >/home/ann/thesis

	nodeconfig staff "resources: [$motd]"
	apply staff 2>&1 | tee output
	grep 'orphaned.*user ann.*/etc/sudoers.d/ann' output
	keel diff -f staff.yaml | grep 'user ann.*orphaned'
	id ann

	usermod -aG audio old
	nodeconfig staff "prune: true, resources: [$motd]"
	fails keel diff -f staff.yaml
	apply staff
	fails id ann
	fails getent group staffers
	test ! -e /etc/sudoers.d/ann
	test "$(cat /home/ann/thesis)" = data
	test "$(id -Gn old) $(getent passwd old | cut -d : -f 7)" = 'old adm audio /bin/sh'
	keel diff -f staff.yaml
}

publish() {
	mkdir -p /srv/repo package/DEBIAN
	printf 'Package: %s\nVersion: 1\nArchitecture: all\nMaintainer: test\nDescription: test\n%b' "$1" "${2:-}" >package/DEBIAN/control
	dpkg-deb -Znone -b package "/srv/repo/$1.deb"
	{
		cat package/DEBIAN/control
		printf 'Filename: ./%s.deb\nSize: %s\n' "$1" "$(wc -c <"/srv/repo/$1.deb")"
		printf 'SHA256: %s\n\n' "$(sha256sum <"/srv/repo/$1.deb" | cut -c-64)"
	} >>/srv/repo/Packages
}

packages() {
	publish before
	publish base
	publish tool 'Depends: base\n'
	publish shared
	publish library
	publish other 'Depends: library\n'
	echo 'deb [trusted=yes] file:/srv/repo ./' >/etc/apt/sources.list
	rm -f /etc/apt/sources.list.d/*
	dpkg -i /srv/repo/before.deb

	nodeconfig a "resources: [{type: package, params: {names: [before, base, tool], hold: true}}, {type: package, params: {name: shared}}]"
	nodeconfig b "type: package, params: {name: shared}"
	nodeconfig c "type: package, params: {name: library}"
	apply a
	apply b
	apply c
	dpkg -i /srv/repo/other.deb

	keel node prune a | tee output
	grep 'keeping package shared: NodeConfig b declares it' output
	dpkg -s before shared
	fails dpkg -s tool
	fails dpkg -s base
	test -z "$(apt-mark showhold)"

	keel node prune b
	fails dpkg -s shared
	keel node prune c | grep 'keeping package library: other packages need it'
}

unit='{type: file, params: {path: /etc/systemd/system/app.service,
	content: "[Service]\nExecStart=sleep infinity\n[Install]\nWantedBy=multi-user.target\n"}}'
running="$unit,
	{type: service, params: {unit: app, enabled: true, active: true}},
	{type: sysctl, params: {key: net.ipv4.ip_default_ttl, value: '77'}},
	{type: mount, params: {path: /srv/cache, source: tmpfs, fstype: tmpfs, options: [nodev, nosuid]}},
	{name: made, type: command, params: {creates: /srv/made, command: touch /srv/made, undo: rm -f /srv/made}}"

expect_running() {
	systemctl is-active app
	systemctl is-enabled app
	findmnt /srv/cache
	test "$(cat /proc/sys/net/ipv4/ip_default_ttl)" = 77
	test -e /srv/made
}

expect_pruned() {
	fails systemctl is-active app
	fails findmnt /srv/cache
	fails grep /srv/cache /etc/fstab
	test "$(cat /proc/sys/net/ipv4/ip_default_ttl)" = 64
	test -z "$(find /etc/systemd /etc/sysctl.d /srv -name app.service -o -name '*keel*' -o -name made -o -name cache)"
}

running_system() {
	nodeconfig app "services: [app], resources: [$running]"
	apply app
	expect_running

	# What uses a mount keeps it.
	fails sh -c 'cd /srv/cache; keel node prune app'
	findmnt /srv/cache

	keel node prune app
	expect_pruned
}

agent() { keel node-agent --source dir --config-dir configs --host-root / --stability-window 0s --once; }

# The agent is dead when the watchdog rolls back the pruning.
rollback() {
	mkdir configs
	nodeconfig app "prune: true, rollout: {minReadySeconds: 1}, resources: [$motd, $running]"
	cp app.yaml configs
	agent

	nodeconfig app "prune: true, rollout: {minReadySeconds: 300, unhealthySeconds: 10}, resources: [$motd]"
	cp app.yaml configs
	keel node-agent --source dir --config-dir configs --host-root / --once &
	while [ -e /srv/made ]; do sleep 0.2; done
	kill -KILL $!
	until [ -e /var/lib/keel/rollout/app/result ]; do sleep 0.2; done
	fails grep problems /var/lib/keel/rollout/app/result
	expect_running

	nodeconfig app "prune: true, rollout: {minReadySeconds: 1, retry: 1}, resources: [$motd]"
	cp app.yaml configs
	agent
	expect_pruned
}

secret() {
	mkdir secrets
	echo '{apiVersion: v1, kind: Secret, metadata: {name: s, namespace: n1}, stringData: {key: swordfish}}' >secrets/s.yaml
	spec='prune: true, rollout: {minReadySeconds: 1}, secrets: [{namespace: n1, name: s, as: s}]'
	issue='{type: file, params: {path: /etc/issue, content: hello}}'

	for resources in "$issue, {type: file, params: {path: /etc/key, content: '{{ .Secrets.s.key }}'}}" "$issue"; do
		nodeconfig key "$spec, resources: [$resources]"
		cp key.yaml secrets
		keel node-agent --source dir --config-dir secrets --host-root / --once
	done

	test ! -e /etc/key
	fails grep -r -e swordfish -e "$(printf swordfish | base64)" /var/lib/keel
}

key() {
	printf 'ssh-ed25519 %s\n' "$(printf '\0\0\0\13ssh-ed25519\0\0\0 %32s' "$1" | base64)" | tee "$1.pub"
}

access() {
	useradd -m eve
	install -d -o eve -m 700 /home/eve/.ssh
	key revoked >/home/eve/.ssh/authorized_keys
	install -D -m 4755 /bin/true /srv/tools/helper

	nodeconfig access "prune: true, resources: [
		{type: user, params: {name: eve, authorizedKeys: '$(key current)'}},
		{type: user, params: {name: joe, groups: [adm, sudo], append: true, authorizedKeys: '$(key joe)'}},
		{type: user, params: {name: shop, system: true, groups: adm}},
		{type: user, params: {name: idle, system: true}},
		{type: permissions, params: {path: '/srv/tools/**', owner: eve}}]"
	apply access
	install -d -o shop /srv/shop
	echo hers >/srv/tools/helper

	nodeconfig access "prune: true, type: user, params: {name: joe, groups: adm, append: true}"
	keel apply --dry-run -f access.yaml | tee output
	grep 'userdel -- idle' output
	apply access

	# The declared key is removed, and the revoked one does not return.
	test ! -s /home/eve/.ssh/authorized_keys
	test "$(id -Gn joe), $(id -Gn shop), $(stat -c '%U %a' /srv/tools/helper)" = 'joe adm, shop, eve 755'
	test ! -e /home/joe/.ssh/authorized_keys
	fails id idle

	keel diff -f access.yaml | tee output
	grep 'user shop.*/srv/shop' output
	keel node prune --keep access
	keel diff -f access.yaml | fails grep 'keep access'
}

# The units exclude each other, as if they listened on one port.
renamed_unit() {
	mkdir configs

	for name in first second; do
		nodeconfig web "prune: true, rollout: {minReadySeconds: 1, unhealthySeconds: 10}, services: [$name], resources: [
			{type: file, params: {path: /etc/systemd/system/$name.service,
				content: \"[Service]\\nExecStartPre=flock -n /run/port true\\nExecStart=flock /run/port sleep infinity\"}},
			{type: service, params: {unit: $name, active: true}}]"
		cp web.yaml configs
		agent
	done

	systemctl is-active second
	fails systemctl is-active first

	nodeconfig web "prune: true, rollout: {minReadySeconds: 1, unhealthySeconds: 10}, resources: [$motd]"
	cp web.yaml configs
	agent
	fails systemctl is-active second
}

hostile() {
	mkdir -p /srv/tree/a/b
	truncate -s 1T /srv/tree/a/b/huge /srv/huge

	nodeconfig hostile "prune: true, resources: [{type: file, params: {path: /srv/huge, content: small}},
		{type: permissions, params: {path: '/srv/tree/**', type: any, owner: nobody}}]"
	apply hostile
	test "$(cat /srv/huge) $(stat -c %U /srv/tree/a/b/huge)" = 'small nobody'

	keel node prune hostile
	test -z "$(find /srv/tree ! -user root)"
}

moved() {
	user='{type: user, params: {name: kim, groups: adm}}'
	other='{type: file, params: {path: /etc/other, content: x}}'

	nodeconfig from "prune: true, resources: [$other, $user]"
	nodeconfig to "prune: true, resources: [$other]"
	apply from
	apply to
	usermod -p hash kim

	nodeconfig from "prune: true, resources: [$other]"
	nodeconfig to "prune: true, resources: [$other, $user]"
	apply from 2>&1 | grep 'its password is lost'
	apply to
	apply from
	getent shadow kim | grep :hash:
	test "$(id -Gn kim)" = 'kim adm'

	keel node prune to | grep 'keeping /home/kim'
	fails id kim
	test -d /home/kim
	keel diff -f from.yaml | fails grep kim
}

mkdir "/root/$1"
cd "/root/$1" || exit
"$1"
