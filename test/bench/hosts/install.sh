# Installs in the root of a new host what is compared, and units to manage.
#
# Usage: install.sh ROOT
cp ../../../bin/keel "$1/usr/bin"
cp change.sh measure.sh "$1/srv"
cp /etc/resolv.conf "$1/etc"
chroot "$1" sh -eu <<'E'
export DEBIAN_FRONTEND=noninteractive
apt-get -q update
# The package hello stays in the cache of apt, so that the host can install it again.
apt-get -q -y install --no-install-recommends acct ansible-core cfengine3 hello puppet-agent python3-apt time
systemctl disable acct cfengine3 puppet

# As CFEngine's update.cf does on its hosts.
cd /var/lib/cfengine3
cp -r masterfiles/. inputs
mkdir -p modules/packages
cp masterfiles/modules/packages/vendored/apt_get.mustache modules/packages/apt
chmod 700 modules/packages/apt

for i in $(seq -w 0 19); do
	printf '[Service]\nExecStart=sleep infinity\n[Install]\nWantedBy=multi-user.target\n' >/etc/systemd/system/bench-$i.service
done
E
