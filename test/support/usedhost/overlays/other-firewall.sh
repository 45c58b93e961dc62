# shellcheck shell=sh
# nftables.service loads a table of the administrator, after it has flushed all others.
cat >/etc/nftables.conf <<END
flush ruleset
table inet site {
	chain input {
		type filter hook input priority 10;
		tcp dport 23 drop
	}
}
END
systemctl enable --now nftables
