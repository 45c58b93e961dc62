# shellcheck shell=sh
# Postfix receives the mail of a domain that begins with the host's name. carol reads that of root.
name=$(hostname)
useradd -m carol
printf '# Who reads what.\npostmaster: root\nroot: carol\nsales: carol\n' >/etc/aliases
echo "$name.example" >/etc/mailname
postconf -e "myhostname=$name.corp.example" "mydestination=$name.corp.example, $name.example, localhost" \
	inet_interfaces=all inet_protocols=ipv4 default_transport=smtp relay_transport=relay "relayhost=[$RELAY]" \
	smtpd_peername_lookup=no smtp_dns_support_level=disabled smtp_sasl_password_maps=static:relay:hunter2
newaliases
systemctl enable --now postfix
