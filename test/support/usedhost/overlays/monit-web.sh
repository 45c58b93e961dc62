# shellcheck shell=sh
# Monit has a web page for other machines, with a password, and a check of its own.
cat >/etc/monit/conf.d/web <<END
set httpd port 2812
    allow operator:hunter2
check file passwd with path /etc/passwd
END
chmod 600 /etc/monit/conf.d/web
systemctl enable monit
systemctl start monit
