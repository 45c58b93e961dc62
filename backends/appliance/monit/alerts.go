package monit

import (
	"regexp"
	"strings"

	"github.com/tlspu/keel/backends/appliance/conf"
)

// thresholdFlag only affects the alert's text. The test's own limit is compared separately.
var thresholdFlag = regexp.MustCompile(` --threshold [0-9]+(\.[0-9]+)?$`)

// Notifies reports whether a test runs the commands that RenderChecks writes for it.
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
