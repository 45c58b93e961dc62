#!/bin/sh
# Runs a command, and records its process ID and its exit status, whatever happens to the
# agent that started it.
#
# Usage: supervise.sh DIRECTORY START COMMAND [ARGUMENT...]
#
# START is a directory in DIRECTORY. If it is gone, a later start has replaced this one.
# The records are the symlinks parent, pid and exit in DIRECTORY: the text of a symlink appears at
# once and needs no space. Output is appended to the file output beside DIRECTORY.

cd "$1" && [ -d "$2" ] || exit
shift 2
ln -s $$ parent
output=../output
(: >>$output) 2>/dev/null || output=/dev/null
exec </dev/null >>$output 2>&1

# The command gets these signals as usual. This shell outlives them.
trap : HUP INT QUIT TERM
/bin/sh -c 'ln -s $$ pid && cd / && exec "$@"' sh "$@"
status=$?

# Without space, try again until the directory is removed for the next start.
until ln -s $status exit 2>/dev/null || [ -h exit ] || [ ! -h pid ]; do
	sleep 1
done
