# shellcheck shell=sh
# What sets RHEL apart, from Debian's packages, except SELinux and rpm.
apt-get install -y crun catatonit firewalld
rm /usr/libexec/podman/catatonit # a link
mv /usr/bin/catatonit /usr/libexec/podman
systemctl disable --now firewalld
