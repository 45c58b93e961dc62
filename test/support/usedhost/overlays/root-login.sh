# shellcheck shell=sh
# root logs in with a key.
install -d -m 700 /root/.ssh
printf '# For emergencies.\n%s\n' "$KEY" >/root/.ssh/authorized_keys
systemctl enable --now ssh
