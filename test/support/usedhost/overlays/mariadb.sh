# shellcheck shell=sh
# An application on another machine writes to MariaDB.
printf '[mysqld]\nbind-address = 0.0.0.0\nskip-name-resolve\ninnodb_buffer_pool_size = 16M\n' >/etc/mysql/mariadb.conf.d/90-app.cnf
systemctl enable --now mariadb
mariadb -e "CREATE DATABASE app; CREATE TABLE app.events (n INT PRIMARY KEY); CREATE USER app@'%'; GRANT ALL ON app.* TO app@'%'"
