# shellcheck shell=sh
# sshd listens on one address family.
echo 'AddressFamily inet' >/etc/ssh/sshd_config.d/10-ipv4.conf
systemctl try-restart ssh
