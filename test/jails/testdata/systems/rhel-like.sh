# shellcheck shell=sh
# What sets RHEL apart, from Debian's packages, except SELinux and rpm.
dpkg-divert --divert /usr/libexec/podman/catatonit --no-rename /usr/bin/catatonit
mkdir -p /usr/libexec/podman
apt-get install -y crun firewalld
systemctl disable --now firewalld
