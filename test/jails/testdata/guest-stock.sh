# Runs in the guest of TestGuest_stockServer, before and after its reboot.
export GOGC=400 HOME=/root
trap 'journalctl -o cat -n 20 -u keel-jail-agent; dmesg | grep DENIED | tail' EXIT

refused() {
	want=$1
	shift
	if "$@" >output 2>&1; then return 1; fi
	cat output
	grep -q "$want" output
}

serves() {
	timeout 120 sh -c 'until busybox wget -qO- http://127.0.0.1:8080/label >page; do sleep 1; done'
	grep -x 'keel-default (enforce)' page
}

confined() { test "$("$@" /opt/cat /proc/self/attr/current)" = 'keel-default (enforce)'; }

first_boot() {
	test "$(stat -f -c %T /sys/fs/cgroup)" = cgroup2fs
	apt-get install -y ./keel-*.deb
	mv /usr/bin/crun .

	echo 'install cls_bpf /bin/false' >/etc/modprobe.d/test.conf
	refused 'missing test jail: .*cls_bpf' keel jail-agent preflight
	rm /etc/modprobe.d/test.conf
	keel jail-agent preflight

	# The host has a strict profile for a program, and the image has its own at that path.
	cp /bin/busybox /opt/cat
	echo 'profile strict /opt/cat { /opt/cat mr, }' | apparmor_parser -r
	refused 'Permission denied' /opt/cat /proc/self/attr/current

	systemctl enable --now keel-jail-agent
	tar -ch /bin/busybox /opt/cat | keel image import base/busybox -

	cat >web.yaml <<'END'
apiVersion: keel/v1
kind: Jail
metadata: {name: web}
spec:
  image: base/busybox
  command:
    - /bin/busybox
    - sh
    - -ec
    - |
      trap 'echo graceful >>/data/stops; exit' TERM
      /opt/cat /proc/self/attr/current >/data/label
      httpd -f -h /data & wait
  securityContext: {allowPrivilegeEscalation: false}
  ports: [{containerPort: 80, hostPort: 8080}]
  volumes: [{name: data, mountPath: /data}]
  resources: {memory: 64M}
  restartPolicy: Always
END
	keel apply -f web.yaml --wait
	serves
	confined keel exec web --

	# The second boot has only crun.
	touch rebooted
	mv crun /usr/bin
	rm /usr/bin/runc /usr/sbin/runc
	systemctl reboot
	exec sleep infinity
}

test -e rebooted || first_boot

serves
confined keel exec web --
test "$(keel exec web -- /opt/cat /sys/fs/cgroup/memory.max)" = 67108864

# Stop signals have arrived with both runtimes, although the host has profiles for those.
grep -q '^crun ' /sys/kernel/security/apparmor/profiles
keel stop web
timeout 60 sh -c 'while pgrep -f "^/dev/init"; do sleep 1; done'
test "$(xargs </var/db/keel/data/volumes+data/fs/stops)" = 'graceful graceful'
keel start web
serves

aa-teardown
mv /usr/sbin/apparmor_parser /root
refused 'install the package apparmor' keel restart web
serves
mv /root/apparmor_parser /usr/sbin
confined keel exec web --
