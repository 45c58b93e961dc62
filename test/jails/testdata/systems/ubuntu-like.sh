# shellcheck shell=sh
# What sets Ubuntu 26.04 apart, from Debian's packages. As there, ufw is installed and off.
apt-get install -y sudo-rs rust-coreutils ufw systemd-resolved
chmod u+s /usr/lib/cargo/bin/sudo
ln -sf /usr/lib/cargo/bin/sudo /usr/lib/cargo/bin/visudo /usr/bin
ln -s /usr/lib/cargo/bin/coreutils/* /usr/local/bin
systemctl disable --now ssh.service
systemctl enable --now ssh.socket systemd-resolved
