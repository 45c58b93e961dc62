# shellcheck shell=sh
# An administrator with sudo, and a commented file of keys.
useradd -m -s /bin/bash -G sudo -p '*' admin
# With admin_flag, the observer's sudo would leave a file in the home directory.
printf '%s\n' '%sudo ALL=(ALL:ALL) NOPASSWD: ALL' 'Defaults !admin_flag' >/etc/sudoers.d/admins
install -d -o admin -g admin -m 700 /home/admin/.ssh
printf '# The laptop. Ask Dana before you remove it.\n%s\n' "$KEY" >/home/admin/.ssh/authorized_keys
chown admin:admin /home/admin/.ssh/authorized_keys
chmod 600 /home/admin/.ssh/authorized_keys
systemctl enable --now ssh
