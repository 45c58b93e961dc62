#!/bin/sh
# Shows Keel changing a scratch directory that stands for a host. It needs bin/keel, or another binary in the directory
# $KEEL_BIN. It runs as any user and without a network. A test compares its output with the docs.
set -eu
umask 022
unset CDPATH # cd would print its destination
top=$(cd "$(dirname "$0")/../.." && pwd)
PATH=$(cd "${KEEL_BIN:-$top/bin}" && pwd):$PATH

scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
cd "$scratch"
cp "$top"/test/e2e/tour/*.yaml .

mkdir -p host/etc/ssh host/home/ops/.ssh
echo 'ops:x:1000:1000::/home/ops:/bin/sh' >host/etc/passwd
echo 'ops:x:1000:' >host/etc/group
echo 'ops ALL=(ALL) NOPASSWD: ALL' >host/etc/sudoers
echo 'ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIDAvg8byqD7VjJSOR6/Dy822cQtQWTVvc75LB6Gg6XYa ops' >host/home/ops/.ssh/authorized_keys
echo 'UsePAM yes' >host/etc/ssh/sshd_config
echo '127.0.0.1 localhost' >host/etc/hosts
echo 'workers = 2' >host/etc/shop.conf

# This machine's settings do not count.
echo '{}' >keel.yaml
export KEEL_CONFIG="$scratch/keel.yaml"

say() { printf '\n# %s\n' "$*"; }

# show EXIT LINE prints a command line, runs it, and checks its exit code.
show() {
	printf '$ %s\n' "$2"

	code=0
	eval "$2" 2>&1 || code=$?

	[ "$code" = "$1" ] || { echo "exit $code, want $1" >&2; exit 1; }
	sleep "${PAUSE:-0}" # gives a viewer of the recording time to read
}

echo '# The host is simulated: it is a scratch directory, and runs no service. Keel and its changes are real.'
show 0 'keel apply --root host -f workers.yaml'

say '"AllowUsers opps" would lock the administrator out, so it is refused:'
show 16 'keel apply --root host -f ssh.yaml'

say 'This change fails at its second file, so the first is restored:'
show 16 'keel apply --root host -f database.yaml'

say 'Somebody edits a file by hand. Keel finds that, and repairs it:'
show 0 'echo "workers = 64" >host/etc/shop.conf'
show 14 'keel diff --root host -f workers.yaml'
show 0 'keel apply --root host -f workers.yaml'

say 'The edit was needed after all. Every change is in the history, and can be undone:'
show 0 'keel history --root host'
show 0 'keel undo --root host'
show 0 'cat host/etc/shop.conf'
