package monit

import (
	"strings"

	"github.com/tlspu/keel/backends/appliance/conf"
	"github.com/tlspu/keel/core/lazy/regexp"
)

// thresholdFlag matches the --threshold flag of an alert command. Notifies ignores the flag, because it affects only
// the text of the alert. The limit that Monit tests is compared with the spec separately.
var thresholdFlag = regexp.MustCompile(` --threshold [0-9]+(\.[0-9]+)?$`)

// Notifies reports whether the test t runs the "keel notify" commands that RenderChecks would write, both on failure
// and on recovery. A false result usually means that someone has edited the commands.
func (s Settings) Notifies(service conf.MonitService, t conf.MonitTest) bool {
	level := "warn"
	check := t.Resource
	switch t.Resource {
	case "space":
		check = "disk --path " + service.Target
		if strings.HasPrefix(service.Name, "keel_disk_critical_") {
			level = "critical"
		}
	case "inode":
		level = "critical"
		check = "inodes --path " + service.Target
	case "loadavg":
		check = "load"
	case "link":
		level = "critical"
		check = "link --iface " + service.Target
	case "upload", "download":
		check = "throughput --iface " + service.Target + " --direction " + t.Resource
	}

	onFailure := thresholdFlag.ReplaceAllString(t.OnFailure, "")
	onRecovery := thresholdFlag.ReplaceAllString(t.OnRecovery, "")

	return onFailure == s.notifyCommand(level, check) && onRecovery == s.notifyCommand("recovery", check)
}

func (s Settings) notifyCommand(level, check string) string {
	return s.Keel + " notify --level " + level + " --check " + check
}
