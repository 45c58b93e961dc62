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
	ip link add eth0 arp off up type veth peer client
	ip link set client up
	ip address add 192.0.2.1/24 dev eth0
	systemctl enable --now ssh nftables
	loginctl enable-linger admin # a caller is logged in, so a further login starts no service manager
	exit
	;;
nothing) spec="type: file, params: {path: /etc/ssh/sshd_config.d/b.conf, content: '# same'}, reload: [ssh]" ;;
motd) spec="type: file, params: {path: /etc/motd, content: '$$'}" ;;
nginx) spec="type: file, params: {path: /etc/nginx/conf.d/a.conf, content: '# $$'}, reload: [nginx]" ;;
sshd) spec="type: file, params: {path: /etc/ssh/sshd_config.d/a.conf, content: '# $$'}, reload: [ssh]" ;;
script) spec="type: command, params: {command: touch /run/$$, creates: /run/$$}" ;;
esac

echo "{apiVersion: keel.tlspu.io/v1alpha1, kind: NodeConfig, metadata: {name: $kind}, spec: {$spec}}" >/run/change.yaml
exec env LOGNAME=admin SSH_CONNECTION='192.0.2.7 50000 192.0.2.1 22' "$2" apply -f /run/change.yaml
