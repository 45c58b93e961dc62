# shellcheck shell=sh
# Without PAM, sshd rejects accounts whose password is locked.
echo 'UsePAM no' >/etc/ssh/sshd_config.d/10-no-pam.conf
systemctl try-restart ssh
