#!/bin/sh
# Applies a commit of this repository to hosts, one at a time, and stops at the first failure.
# Each host needs a file hosts/HOST.yaml, and a login with "ssh HOST" that may use sudo without a password.
set -eu

usage() {
	echo "usage: $0 [--dry-run] [--force] [--allow-unused] [--prune] COMMIT HOST..." >&2
	exit 2
}

dry_run=false force=false allow_unused=false prune=false

while :; do
	case ${1-} in
	--dry-run) dry_run=true ;;
	--force) force=true ;;
	--allow-unused) allow_unused=true ;;
	--prune) prune=true ;;
	-*) usage ;;
	*) break ;;
	esac
	shift
done

[ $# -ge 2 ] || usage

commit=$(git rev-parse --verify "$1^{commit}")
shift

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
trap 'exit 1' HUP INT TERM

# On this machine, the script would read and write through a symlink, which can lead to any of your files.
links=$(git ls-tree -r "$commit" | sed -n 's/^120000 blob [0-9a-f]*.//p')
if [ -n "$links" ]; then
	echo "Stopped: the commit contains these symlinks. Replace them with files:" >&2
	echo "$links" >&2
	exit 1
fi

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

# unused prints the NodeConfigs that select none of hosts/*.yaml. It does a dry run in an empty directory for each
# host, and reads only which NodeConfigs Keel skips.
unused() {
	mkdir "$work/empty-root"
	set -- "$work"/hosts/*.yaml

	for facts; do
		keel apply --dry-run --root "$work/empty-root" -f "$work/nodeconfigs" --facts "$facts" 2>/dev/null || true
	done | awk -F '[ :]+' -v hosts=$# '/^unchanged .*: nodeSelector does not match/ && ++n[$2] == hosts { print $2 }'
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

# A misspelled selector would prune its NodeConfig on every host.
names=$(unused)
if [ -n "$names" ] && ! $allow_unused; then
	echo "Stopped: these NodeConfigs select no host. Correct their nodeSelector, or use --allow-unused:" >&2
	echo "$names" >&2
	exit 1
fi

# This script previews the commit on a host. Keel notices deleted documents only in the folder that it has applied, so
# the script mounts the commit there. Because of unshare, no other process sees the mount.
# shellcheck disable=SC2016 # the host expands the variable
preview='dir=$(mktemp -d)
	trap "rm -rf $dir" EXIT
	trap "exit 1" HUP INT TERM PIPE
	cd "$dir"
	tar --no-same-owner --no-same-permissions -xf -
	if [ -d /etc/keel/site ]; then
		mount -n --bind site /etc/keel/site
		cd /etc/keel
	fi
	keel apply -f site --facts "$dir/facts.yaml" --dry-run'

# This script runs on each host. It replaces the previous commit only if the new one passes a dry run. It exits with
# 99 if the commit lacks a whole NodeConfig that would be pruned, because a misspelled file name has that effect.
# shellcheck disable=SC2016 # the host expands the variable
receive='umask 077
	rm -rf /etc/keel/incoming
	mkdir -p -m 755 /etc/keel
	mkdir /etc/keel/incoming
	cd /etc/keel/incoming
	tar --no-same-owner --no-same-permissions -xf -
	keel apply -f site --facts facts.yaml --dry-run --allow-loss >plan || { cat plan; exit 1; }
	if [ -d ../site ] && ! $prune; then
		unshare --mount sh -ec "mount -n --bind site ../site
			keel apply -f /etc/keel/site --facts facts.yaml --dry-run >plan 2>&1 || true"
		if grep "asked to be pruned" plan; then exit 99; fi
	fi
	chmod 644 facts.yaml
	rm -rf ../site
	mv site facts.yaml ..'

# This script applies the commit on a host. If that fails, it reverts the changes without waiting for their two minutes
# to pass. It checks for an unconfirmed change before and after, so that it does not undo an earlier one.
apply='is_unconfirmed() { systemctl --quiet is-active keel-confirm-rollback; }
	if is_unconfirmed; then
		echo "An earlier change is not confirmed yet. See keel status." >&2
		exit 1
	fi
	keel apply -f /etc/keel/site --confirm-within 2m && exit
	if is_unconfirmed; then keel undo; fi
	exit 1'

for host; do
	echo "== $host"

	deployed=$(login -n "$host" "sudo sh -c '[ ! -e /etc/keel/commit ] || cat /etc/keel/commit'") ||
		stop "the host is unreachable. Keel has not changed it."

	$force || git merge-base --is-ancestor "${deployed:-$commit}" "$commit" 2>/dev/null ||
		stop "the commit does not descend from $deployed, which the host has. Run git pull, or use --force."

	if $dry_run; then
		login "$host" "sudo unshare --mount sh -ec '$preview'" <"$work/for-$host.tar" || stop "the dry run has failed."
		continue
	fi

	login "$host" "sudo sh -ec 'prune=$prune; $receive'" <"$work/for-$host.tar" || case $? in
	99) stop "the commit would prune these NodeConfigs. Check their file names, or use --prune." ;;
	*) stop "the host is unreachable, or refuses the commit. Keel has not changed it." ;;
	esac

	login -n "$host" "sudo sh -c 'logger -t keel-deploy applying $commit; $apply'" ||
		stop "keel apply has failed. Changes that the host has not undone yet are reverted in two minutes."

	login -n "$host" sudo keel confirm ||
		stop "a new login could not confirm the changes. The host reverts them in two minutes."

	echo "$commit" | login "$host" sudo tee /etc/keel/commit >/dev/null ||
		stop "the commit is applied, but the host has not recorded it. Run the script again."
done
