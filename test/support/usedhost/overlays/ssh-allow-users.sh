# shellcheck shell=sh
# sshd admits only listed users.
echo 'AllowUsers admin ops' >/etc/ssh/sshd_config.d/10-allow.conf
systemctl try-restart ssh
