package system

import (
	"testing"

	"github.com/tlspu/keel/test/support/appliancetest"
)

func TestReadMonitor(t *testing.T) {
	const file = `# written by keel
check filesystem keel_disk_warn_root with path /
    if space usage > 75% then exec "/bin/keel notify hunter2"
check filesystem keel_disk_warn_srv with path /srv
    if space usage > 75% then exec "/bin/x"
check filesystem keel_disk_critical_root with path /
    if space usage > 88% then exec "/bin/x"
check filesystem keel_disk_critical_srv with path /srv
    if space usage > 90% then exec "/bin/x"
check system keel_memory
    # for_minutes: 5
    if memory usage > 85% for 5 cycles then exec "/bin/x"
check system keel_load
    # for_minutes: 9
    if loadavg (1min) per core > 2 for 10 cycles then exec "/bin/x"
check network keel_network_eth0 with interface eth0
    if failed link then exec "/bin/x"
    if upload > 50000000 B/s for 5 cycles then exec "/bin/x"
    if download > 50000000 B/s for 5 cycles then exec "/bin/x"
check system other
`
	const checks = `monitor.enabled true, but keel_disk_warn_root has an unexpected alert command
monitor.checks.disk.warn 75
monitor.checks.disk.critical 88, 90
monitor.checks.memory.warn 85
monitor.checks.memory.for_minutes 5
monitor.checks.load_per_core.warn 2
monitor.checks.load_per_core.for_minutes 10
monitor.checks.network.eth0.link true
monitor.checks.network.eth0.max_mbit 400
monitor.checks.network.eth0.for_minutes 5
`
	appliancetest.RunReaderCases(t, ReadMonitor, []appliancetest.ReaderCase{
		{"checks", appliancetest.Tree{
			"etc/monit/conf.d/keel.conf": file, "etc/monit/monitrc": "set daemon 120\ninclude /etc/monit/conf.d/*\ninclude /etc/monit/conf-enabled/*\nset mailserver x password \"hunter2\"\n",
			"etc/monit/conf-enabled/daemon": "SET DAEMON 60",
		}, checks},
		{"off", appliancetest.Tree{"etc/x": ""}, "monitor.enabled false\n"},
		{"not included", appliancetest.Tree{"etc/monit/conf.d/keel.conf": "# written by keel\n", "etc/monit/monitrc": "# include /etc/monit/conf.d/*\n"},
			"monitor.enabled false hint ROOT/etc/monit/monitrc does not include ROOT/etc/monit/conf.d/keel.conf\n"},
		{"by hand", appliancetest.Tree{"etc/monit/conf.d/keel.conf": "check system x\n"}, "monitor ? ROOT/etc/monit/conf.d/keel.conf was not written by keel\n"},
		{"an unreadable cycle", appliancetest.Tree{"etc/monit/conf.d/keel.conf": "# written by keel\ncheck system keel_cpu\nif cpu usage > 90% for 10 cycles then alert\n", "etc/monit/monitrc": "directory"},
			"monitor.enabled ? ROOT/etc/monit/monitrc not readable: the path is a directory, not a regular file\nmonitor.checks.cpu.warn 90\nmonitor.checks.cpu.for_minutes ? ROOT/etc/monit/monitrc not readable: the path is a directory, not a regular file\n"},
	})
}
