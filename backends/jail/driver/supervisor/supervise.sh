#!/bin/sh
# Runs a command, and records its process ID, its output and its exit status, whatever happens to
# the agent that started it.
#
# Usage: supervise.sh DIRECTORY START KEEL COMMAND [ARGUMENT...]
#
# START is a FIFO in DIRECTORY. If it is gone, this start was cancelled or replaced.
# The records are the symlinks parent, pid and exit in DIRECTORY: the text of a symlink appears at
# once and needs no space. The program KEEL adds the output to the log beside DIRECTORY.
# It is empty for a COMMAND that does so itself.

cd "$1" && [ -p "$2" ] || exit
log=${1%/*}/output
pipe=$2
keel=$3
shift 3
ln -s $$ parent

if [ -z "$keel" ]; then
	# Only a failure of COMMAND itself appears here, such as a missing program. A pipe would cost two processes.
	writer=
	command exec >>"$log" || exec >/dev/null
	exec </dev/null 2>&1
else
	# Opening the FIFO for both directions first keeps the other two from waiting.
	# shellcheck disable=SC2094
	exec 3<>"$pipe" 4<"$pipe" 5>"$pipe" 3<&-

	# Without a reader the command would die of SIGPIPE, so the writer is started again after a signal.
	# If it cannot run, as after a downgrade, the output is stored as it is, or else discarded.
	(
		trap '' HUP INT QUIT TERM
		cd / || exit
		while :; do
			GOMAXPROCS=1 "$keel" jail-log-writer "$log" && exit
			[ $? -gt 128 ] || break
		done
		cat >>"$log" || cat
	) <&4 4<&- 5>&- >/dev/null 2>&1 &
	writer=$!
	exec </dev/null >&5 2>&1 4<&- 5>&-
fi

# The command gets these signals as usual. This shell outlives them.
trap : HUP INT QUIT TERM

# The agent removes START and then reads pid. So either it sees this process, or this one gives up.
/bin/sh -c 'ln -s $$ pid && [ -p "$1" ] && shift && cd / && exec "$@"' sh "$pipe" "$@"
status=$?

# Whoever sees the exit status wants to read the last lines. A child that the command has left
# behind keeps the writer running, so this waits for about a second at most.
exec >/dev/null 2>&1
tries=50
while [ -n "$writer" ] && [ $tries -gt 0 ] && kill -0 "$writer"; do
	sleep 0.02
	tries=$((tries - 1))
done

# Without space, try again until the directory is removed for the next start.
until ln -s $status exit || [ -h exit ] || [ ! -h pid ]; do
	sleep 1
done
