#!/bin/sh
# Runs in a QEMU guest with SELinux; see TestGuest_SELinux.

fails() { if "$@"; then return 1; fi; }
type_of() { stat -c %C "$1" | cut -d : -f 3; }

# The script continues as an administrator's login would.
if [ "$(id -Z | cut -d : -f 3)" != unconfined_t ]; then
	install keel /usr/local/bin
	install -m 644 run /root/run
	restorecon -R /usr/local/bin /root /run /dev
	cd /root || exit
	exec env PATH=/usr/local/bin:/usr/sbin:/usr/bin runcon unconfined_u:unconfined_r:unconfined_t:s0-s0:c0.c1023 sh -eux run
fi

setenforce 1
test "$(getenforce)" = Enforcing

mkdir configs
cat >configs/node.yaml <<'END'
{apiVersion: keel.tlspu.io/v1alpha1, kind: NodeConfig, metadata: {name: node}, spec: {prune: true, resources: [
  {type: directory, params: {path: /var/www}},
  {type: file, params: {path: /etc/cron.d/job, content: "# nothing\n"}},
  {type: link, params: {path: /etc/localtime, target: /usr/share/zoneinfo/Europe/Zurich}},
  {type: line, params: {path: /etc/hosts, line: 192.0.2.1 db, create: true}},
  {type: keys, params: {path: /etc/app.json, set: a = 1, create: true}},
  {type: sysctl, params: {key: vm.swappiness, value: "11"}},
  {type: kmod, params: {module: loop}},
  {type: mount, params: {path: /srv/cache, source: tmpfs, fstype: tmpfs}},
  {type: user, params: {name: ops, authorizedKeys: "KEY"}},
  {type: command, params: {creates: /root/ran, command: touch /root/ran}},
  {type: service, params: {unit: ssh.service, active: true}}]}}
END
ssh-keygen -q -N '' -t ed25519 -f key
sed -i "s|KEY|$(cat key.pub)|" configs/node.yaml

keel apply --stability-window 0s -f configs
test -z "$(restorecon -Rnv /var/www /etc/cron.d /etc/localtime /etc/hosts /etc/sysctl.d /etc/modules-load.d /home/ops)"
test "$(ssh -i key -o StrictHostKeyChecking=no ops@127.0.0.1 id -un)" = ops

# A wrong label is drift.
chcon -t user_home_t /etc/cron.d/job
fails keel diff -f configs >output
grep user_home_t output
keel apply -f configs
test "$(type_of /etc/cron.d/job)" = system_cron_spool_t

# The watchdog restores a file with its label, and restarts its service, when the agent is dead.
mkdir broken
cat >broken/ssh.yaml <<'END'
{apiVersion: keel.tlspu.io/v1alpha1, kind: NodeConfig, metadata: {name: ssh}, spec: {services: [ssh],
  allowLockout: true, rollout: {minReadySeconds: 500, unhealthySeconds: 20},
  type: line, params: {path: /etc/ssh/sshd_config, line: DenyUsers ops}}}
END
keel node-agent --source dir --config-dir broken --host-root / --stability-window 0s --once &
while ssh -i key ops@127.0.0.1 true; do sleep 2; done
kill -KILL $!
until [ -e /var/lib/keel/rollout/ssh/result ]; do sleep 1; done
fails grep problems /var/lib/keel/rollout/ssh/result
test -z "$(restorecon -nv /etc/ssh/sshd_config)"
ssh -i key ops@127.0.0.1 true

while pgrep -u ops; do pkill -KILL -u ops; sleep 1; done
keel node prune node --stability-window 0s
fails id ops
test -z "$(restorecon -nv /etc/localtime /etc/fstab)"
