# shellcheck shell=sh
# systemd listens for sshd, and starts it on demand.
systemctl disable --now ssh.service
systemctl enable --now ssh.socket
