# shellcheck shell=bash
# Runs a command and prints what it took: microseconds, microseconds of CPU time of the
# whole host, KiB of memory of its largest process, and the processes that it started.
export LC_ALL=C.UTF-8 # Ansible refuses C
cpu() { sed -n 's/^usage_usec //p' /sys/fs/cgroup/cpu.stat; }

echo $$ >/sys/fs/cgroup/cgroup.procs
: >/run/processes
used=$(cpu)
accton /run/processes >/run/output
began=$EPOCHREALTIME
env time -f %M -o /run/memory "$@" >/run/output 2>&1 || { tail -n 20 /run/output >&2; exit 1; }
ended=$EPOCHREALTIME
accton off >/run/output
used=$(($(cpu) - used))

# A process has a record of 64 bytes. The command itself, time and two accton do not count.
started=$(($(stat -c %s /run/processes) / 64 - 4))
echo "$((${ended/./} - ${began/./})) $used $(tail -n 1 /run/memory) $started"
