# Changes a file, a package and a service that are managed.
echo changed >>/etc/bench/499.conf
apt-get -q -y remove hello
systemctl disable --now bench-19.service
