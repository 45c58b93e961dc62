#!/bin/sh
# Applies a commit of this repository to hosts, one at a time, and stops at the first failure.
# Each host needs a file hosts/HOST.yaml, and a login with "ssh HOST" that may use sudo without a password.
set -eu

if [ $# -lt 2 ]; then
	echo "usage: $0 COMMIT HOST..." >&2
	exit 2
fi

commit=$(git rev-parse --verify "$1^{commit}")
shift

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
trap 'exit 1' HUP INT TERM

git archive -o "$work/commit.tar" "$commit"
tar -xf "$work/commit.tar" -C "$work"

# login opens a new connection each time, because only a new connection proves that logins still work.
login() {
	ssh -o ControlPath=none -o BatchMode=yes -o ConnectTimeout=10 -o ServerAliveInterval=15 "$@"
}

decrypt() {
	age --decrypt --identity "${AGE_KEY_FILE:-$HOME/.config/age/keys.txt}" "$1"
}

stop() {
	echo "Stopped at $host: $1" >&2
	exit 1
}

# Prepare the files of all hosts first, so that a mistake in the commit changes no host.
for host; do
	mkdir "$work/for-$host"
	cp -RP "$work/nodeconfigs" "$work/for-$host/site"
	cp "$work/hosts/$host.yaml" "$work/for-$host/facts.yaml" || stop "the commit has no facts for this host."

	if [ -e "$work/secrets/$host.yaml.age" ]; then
		decrypt "$work/secrets/$host.yaml.age" >"$work/for-$host/site/secrets.yaml" || stop "its secrets cannot be decrypted."
	fi

	keel validate -f "$work/for-$host/site" >/dev/null || stop "the commit is invalid."
	tar -cf "$work/for-$host.tar" -C "$work/for-$host" site facts.yaml
done

# This script runs on each host. It replaces the previous commit only if the new one passes a dry run.
receive='umask 077
	rm -rf /etc/keel/incoming
	mkdir -p -m 755 /etc/keel
	mkdir /etc/keel/incoming
	cd /etc/keel/incoming
	tar --no-same-owner --no-same-permissions -xf -
	keel apply -f site --facts facts.yaml --dry-run --allow-loss >plan || { cat plan; exit 1; }
	chmod 644 facts.yaml
	rm -rf ../site
	mv site facts.yaml ..'

for host; do
	echo "== $host"

	login "$host" "sudo sh -ec '$receive'" <"$work/for-$host.tar" ||
		stop "the host is unreachable, or refuses the commit. Keel has not changed it."

	login -n "$host" sudo keel apply -f /etc/keel/site --confirm-within 2m ||
		stop "keel apply has failed. The host reverts its changes in two minutes."

	login -n "$host" sudo keel confirm ||
		stop "a new login could not confirm the changes. The host reverts them in two minutes."
done
