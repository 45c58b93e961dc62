#!/bin/sh
# Runs a go build with the flag -v, and prints a line for every 50 packages instead of each
# package's name. Other output, such as a download or a compiler error, passes through unchanged.
#
# Usage: progress.sh go build -v ARGUMENT...
set -u

{
	"$@" 2>&1
	echo "exit status $?"
} | {
	packages=0
	status=1

	while IFS= read -r line; do
		case $line in
		'exit status '*)
			status=${line##* }
			;;
		'' | *[!A-Za-z0-9/._~+-]*)
			printf '%s\n' "$line" >&2
			;;
		*)
			packages=$((packages + 1))
			[ $((packages % 50)) != 0 ] || echo "  $packages packages compiled" >&2
			;;
		esac
	done

	exit "$status"
}
