# shellcheck shell=sh
# Debian's Docker, with runc packaged as Docker CE does it.
dpkg-deb -R /opt/debs/runc.deb containerd.io
sed -i 's/^Package: runc/Package: containerd.io\nProvides: runc (= 1.1.15)\nConflicts: runc/' containerd.io/DEBIAN/control
dpkg-deb -Znone -b containerd.io
dpkg -i containerd.io.deb

# Docker only sets the policy to drop if it turns forwarding on itself.
echo net.ipv4.ip_forward=0 >/etc/sysctl.d/default.conf
sysctl -p /etc/sysctl.d/default.conf
apt-get install -y docker.io docker-cli
systemctl start docker
