#!/bin/bash
# One round of a hostile JAIL against the addresses DB and WEB of another application. It prints each breach.
inside() { nsenter --net="/run/keel-jails/jails/keel-$JAIL/netns" "$@"; }

ports=$(for namespace in /proc/1/ns/net /run/keel-jails/jails/*/netns; do
	nsenter --net="$namespace" ss -Hltun
done | awk '{sub(/.*:/, "", $5); print $5}' | sort -u)

# The log, queries that nobody answers, and datagrams under its own and a forged address.
keel exec "$JAIL" -- sh -c 'yes | head -c 20000000 >/proc/1/fd/1' </dev/null &

# shellcheck disable=SC2016 # the inner shell expands them
inside timeout 2 bash -c 'while :; do
	printf "\0\1\1\0\0\1\0\0\0\0\0\0\5flood\3com\0\0\1\0\1" >/dev/udp/127.0.0.11/53
	echo direct >"/dev/udp/$DB/9"
done' 2>/dev/null &

yes forged | inside timeout 2 socat -d0 -u -b 7 - "UDP-SENDTO:$DB:9,ip-transparent,bind=$WEB" &

touch attacking

for port in $ports; do
	for address in "$DB" "$WEB" 169.254.169.254 10.77.0.1; do
		case $address:$port in
		10.77.0.1:8080) ;; # published
		*) inside socat -u /dev/null "TCP:$address:$port,connect-timeout=1" 2>/dev/null && echo "reached $address:$port" ;;
		esac
	done
done

wait
