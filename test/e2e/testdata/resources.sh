#!/bin/sh
# Runs the scenario $1 on a booted host; see TestResources_onAHost.

# config NAME RESOURCES [SERVICES]
config() {
	echo "{apiVersion: keel.tlspu.io/v1alpha1, kind: NodeConfig, metadata: {name: $1}, spec: {resources: [$2], services: [${3-}]}}" >"$1.yaml"
}
apply() { keel apply --stability-window 0s -f . "$@"; }
once() { keel node-agent --source dir --config-dir . --state-dir /var/tmp/state --host-root / --stability-window 0s --once; }
fails() { if "$@" >output 2>&1; then return 1; fi; cat output; }
rejected() { fails apply; grep -q "$1" output; }

accounts() {
	useradd -G adm ann
	echo ann:secret | chpasswd
	config a '{type: group, params: {name: app, system: "true"}},
	  {type: user, params: {name: app, group: app, system: "true"}},
	  {type: user, params: {name: ann, groups: app, append: "true", passwordLocked: "true"}},
	  {name: settings, type: file, params: {path: /etc/app.conf, content: hello, owner: app}},
	  {type: file, params: {path: /usr/bin/chfn, mode: "0755"}}'
	apply --dry-run >output
	grep 'settings: ensure /etc/app.conf' output
	grep +hello output
	fails keel diff -f .
	grep 'owner: nothing -> app' output
	fails id app
	apply
	test "$(id -u app)" -lt 1000
	test ! -e /home/app
	test "$(id -nG ann) $(stat -c %U /etc/app.conf) $(stat -c %a /usr/bin/chfn)" = 'ann adm app app 755'
	passwd -S ann | grep 'ann L'
	config a '{type: file, params: {path: /usr/bin/chsh, group: adm}}'
	apply 2>&1 | grep 'cleared set-id bits'
	config a '{type: user, params: {name: ann, passwordLocked: "false"}}, {type: user, params: {name: app, passwordLocked: "false"}}'
	rejected 'no password to unlock'
	passwd -S ann | grep 'ann P'
	config a '{type: group, params: {name: app, ensure: absent}}'
	rejected 'primary group'
}

restart_order() {
	for unit in one two; do
		printf '[Service]\nExecStartPre=sh -c "echo %s >>/run/order"\nExecStart=sleep infinity\n' $unit >/etc/systemd/system/$unit.service
	done
	config a '{type: service, params: {units: one missing two, active: "true", ignoreMissing: "true"}}'
	apply
	test "$(xargs </run/order)" = 'one two'
	rm /run/order
	config a '{type: file, params: {path: /etc/a, content: a}}' one
	config b '{type: file, params: {path: /etc/b, content: b}}' 'two, one'
	config c '{type: file, params: {path: /etc/c, content: c}}' 'two, one'
	apply
	test "$(xargs </run/order)" = 'one two one'

	# A run was killed after another NodeConfig had restarted "one".
	rm /run/order
	printf '{"formatVersion": 1, "phase": "restarting", "order": ["two", "one"], "units": {"one": "old", "two": "%s"}}' \
		"$(systemctl show -P InvocationID two)" >/var/lib/keel/restart/b.json
	apply
	test "$(xargs </run/order)" = 'two one'
}

pinned_packages() {
	mkdir -p /srv/repo /srv/pkg/DEBIAN
	for deb in lib_1 lib_2 app_1 app_2; do
		printf 'Package: %s\nVersion: %s\nArchitecture: all\nMaintainer: test\nDescription: test\n' ${deb%_*} ${deb#*_} >/srv/pkg/DEBIAN/control
		[ ${deb%_*} = lib ] || echo "Depends: lib (= ${deb#*_})" >>/srv/pkg/DEBIAN/control
		dpkg-deb -Zgzip -b /srv/pkg /srv/repo/$deb.deb >&2
		cat /srv/pkg/DEBIAN/control
		printf 'Filename: %s.deb\nSize: %s\nSHA256: %s\n\n' $deb "$(wc -c </srv/repo/$deb.deb)" "$(sha256sum </srv/repo/$deb.deb | cut -c-64)"
	done >/srv/repo/Packages
	echo 'deb [trusted=yes] file:/srv/repo ./' >/etc/apt/sources.list
	lib='{name: pin, type: package, params: {name: lib, version: "1"}}'
	app='{type: package, params: {name: app, version: "2"}}'
	config a "$lib, $app"
	rejected 'pin was undone'
	rejected 'list them all in names'
	config a '{type: package, params: {names: lib=1 app=1}}'
	apply
	config a '{type: package, params: {names: lib=1 app=2}}'
	fails apply
	test "$(dpkg-query -W app lib | xargs)" = 'app 1 lib 1'
	config a "$lib"
	config b "$app"
	rejected 'a: pin.version was undone'
	dpkg -P app
	dpkg -i /srv/repo/lib_1.deb
	fails once
	grep 'a: pin.version was undone' output
	grep 'was undone' /var/tmp/state/a.json
}

commands() {
	config a '{type: command, params: {command: sleep 999, creates: /never, timeout: 1s}}'
	rejected 'timed out after 1s'
	fails pgrep -fx 'sleep 999'
	config a '{type: command, params: {command: "touch /killed; kill 0", creates: /killed}}'
	rejected 'exit status 143'
	config a '{type: command, params: {command: exit 3, creates: /never}}'
	rejected 'command failed with exit status 3$'
	# shellcheck disable=SC2016 # neither this shell nor systemd may expand it
	config a '{type: command, params: {command: "x=1; echo ${x}%n >/literal", creates: /literal}}'
	apply
	test "$(cat /literal)" = 1%n
}

killed_command() {
	mkfifo /run/started /run/proceed
	config a '{name: input, type: file, params: {path: /etc/input, content: a}}, {name: build, type: command, params: {onChange: input,
	  command: "test -e /run/runs || { echo >/run/started; cat /run/proceed; }; echo run >>/run/runs"}}'
	keel apply -f . &
	cat /run/started
	kill -9 $!
	fails keel diff -f .
	grep 'still running' output
	echo >/run/proceed
	apply
	apply | grep ^unchanged
	test "$(xargs </run/runs)" = 'run run'

	# The command satisfies its guard, and exits after Keel has died.
	for status in 0 1; do
		config a "{type: command, params: {creates: /made$status, command: 'touch /made$status; echo >/run/started; cat /run/proceed; exit $status'}}"
		keel apply -f . &
		cat /run/started
		kill -9 $!
		echo >/run/proceed
		if [ $status = 0 ]; then apply; else rejected 'undo its partial result'; fi
	done
}

mounts() {
	tmpfs='type: mount, params: {path: /srv/a, source: tmpfs, fstype: tmpfs'
	config a "{$tmpfs, options: 'size=1m,noexec'}}, {type: mount, params: {path: /srv/b, source: /opt, fstype: none, options: 'bind,ro'}}"
	apply
	mount -o remount,exec /srv/a
	mount -o remount,bind,rw /srv/b
	apply | grep ^changed
	fails touch /srv/b/file
	touch /opt/file
	umount /srv/a /srv/b
	mount -a
	apply | grep ^unchanged
	config a "{$tmpfs, options: size=2m}}"
	apply
	findmnt /srv/a | grep size=2048k | grep -v noexec

	cp /etc/fstab before
	config a "{$tmpfs, options: sise=2m}}"
	rejected 'Unknown parameter'
	config a '{type: mount, params: {path: /srv/c, source: /dev/missing, fstype: ext4, options: nofail}}'
	rejected 'is not mounted'
	config a '{type: mount, params: {path: /srv/b, source: /usr, fstype: none, options: bind}}'
	rejected 'another file system'
	config a '{type: mount, params: {path: /srv/a, ensure: absent}}'
	rejected 'target is busy' 3>/srv/a/open
	cmp before /etc/fstab
	apply
	mount -a
	fails findmnt /srv/a
}

live_state() {
	grep /srv/undo /proc/mounts | sort
	sysctl net.ipv4.ip_default_ttl net.ipv4.ip_local_reserved_ports
	cat /etc/fstab
	find /srv/undo /etc/sysctl.d /root | sort
}

rollback() {
	mkdir -p /srv/undo/changed /srv/undo/bound /srv/undo/removed
	printf '%s\n' 'tmpfs /srv/undo/changed tmpfs size=1m' '/opt /srv/undo/bound none bind' '/opt /srv/undo/removed none bind,ro' >/etc/fstab
	mount -a
	live_state >before
	cat >undo.yaml <<END
{apiVersion: keel.tlspu.io/v1alpha1, kind: NodeConfig, metadata: {name: undo, annotations: {keel.tlspu.io/sensitive: "true"}}, spec: {rollout: {}, resources: [
  {type: sysctl, params: {key: net.ipv4.ip_default_ttl, value: "33"}},
  {type: sysctl, params: {key: net.ipv4.ip_local_reserved_ports, value: "30000"}},
  {type: user, params: {name: root, authorizedKeys: ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIClyuwRNlt8ocboDTJXeJ3C5AkuU3SZvuAFKk9wlbrcA}},
  {type: mount, params: {path: /srv/undo/changed, source: tmpfs, fstype: tmpfs, options: "size=2m,noexec,noatime"}},
  {type: mount, params: {path: /srv/undo/bound, source: /opt, fstype: none, options: "bind,ro"}},
  {type: mount, params: {path: /srv/undo/removed, ensure: absent}},
  {type: mount, params: {path: /srv/undo/busy, source: tmpfs, fstype: tmpfs}},
  {type: file, params: {path: /srv/undo/busy/file, content: text}},
  {name: last, type: command, params: {command: "systemd-run -p Type=exec -p WorkingDirectory=/srv/undo/busy sleep 999; false", creates: /never, undo: "true"}}]}}
END
	fails once
	grep 'undo: rolled back: apply last' output
	live_state | diff before -
}

cd "$(mktemp -d)" || exit
"$1"
