# shellcheck shell=sh
# /etc/hosts has hand-written lines about other machines, whose names resemble this one's.
name=$(hostname)
cat >/etc/hosts <<END
127.0.0.1 localhost
::1 localhost ip6-localhost
127.0.1.1 $name.corp.example $name # this machine
# Production. Do not remove.
198.51.100.7 $name.prod.example.org
198.51.100.8 db.prod.example.org db
END
