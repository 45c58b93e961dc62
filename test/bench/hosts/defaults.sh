# shellcheck shell=sh
# Usage: defaults.sh prepare | nothing | motd | nginx | sshd | script PROGRAM
# Applies a NodeConfig of the given kind. Each call has new content, except for "nothing".
kind=$1

case $kind in
prepare)
	apt-get -q -y install --no-install-recommends nginx
	useradd -m -s /bin/bash -G sudo -p '*' admin
	echo '%sudo ALL=(ALL:ALL) NOPASSWD: ALL' >/etc/sudoers.d/admins
	runuser -u admin -- sh -ec 'ssh-keygen -q -t ed25519 -N "" -f ~/.ssh/key; cp ~/.ssh/key.pub ~/.ssh/authorized_keys'
	ip netns add client
	ip link add eth0 up type veth peer eth0 netns client
	ip address add 192.0.2.1/24 dev eth0
	ip -n client address add 192.0.2.7/24 dev eth0
	ip -n client link set eth0 up
	systemctl enable --now ssh nftables

	# All commands share one login, so that its own cost is not measured.
	ip netns exec client ssh -f -N -M -S /run/login -i ~admin/.ssh/key -o StrictHostKeyChecking=no admin@192.0.2.1 >/dev/null 2>&1
	exit
	;;
nothing) spec="type: file, params: {path: /etc/ssh/sshd_config.d/b.conf, content: '# same'}, reload: [ssh]" ;;
motd) spec="type: file, params: {path: /etc/motd, content: '$$'}" ;;
nginx) spec="type: file, params: {path: /etc/nginx/conf.d/a.conf, content: '# $$'}, reload: [nginx]" ;;
sshd) spec="type: file, params: {path: /etc/ssh/sshd_config.d/a.conf, content: '# $$'}, reload: [ssh]" ;;
script) spec="type: command, params: {command: touch /run/$$, creates: /run/$$}" ;;
esac

echo "{apiVersion: keel.tlspu.io/v1alpha1, kind: NodeConfig, metadata: {name: $kind}, spec: {$spec}}" >/run/change.yaml
exec ssh -S /run/login 192.0.2.1 sudo "$2" apply -f /run/change.yaml
