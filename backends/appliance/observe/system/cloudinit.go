package system

import (
	"fmt"
	"slices"
	"strings"

	"gopkg.in/yaml.v3"

	"github.com/tlspu/keel/backends/appliance/observe"
)

// CheckHostsOwner returns an error if cloud-init rewrites /etc/hosts at each boot.
func CheckHostsOwner(insp observe.Inspector) error {
	const main = "/etc/cloud/cloud.cfg"

	installed, _ := insp.Exists(main)
	disabled, _ := insp.Exists("/etc/cloud/cloud-init.disabled")
	if !installed || disabled {
		return nil
	}

	dropIns, _ := insp.Glob(main + ".d/*.cfg")
	instance := []string{"/var/lib/cloud/instance/vendor-cloud-config.txt", "/var/lib/cloud/instance/cloud-config.txt"}

	source := ""
	runsModule := true

	for _, name := range slices.Concat([]string{main}, dropIns, instance) { // later files override earlier ones
		var config struct {
			ManageHosts any   `yaml:"manage_etc_hosts"`
			Modules     []any `yaml:"cloud_init_modules"`
		}

		file := insp.ReadFile(name)
		if yaml.Unmarshal([]byte(file.Text), &config) != nil {
			continue // cloud-init also skips a file that is not valid YAML
		}

		if config.Modules != nil {
			modules := strings.ReplaceAll(fmt.Sprint(config.Modules), "-", "_")
			runsModule = strings.Contains(modules, "update_etc_hosts")
		}

		switch strings.ToLower(fmt.Sprint(config.ManageHosts)) {
		case "true", "yes", "on", "template", "localhost":
			source = file.Source
		case "false", "no", "off":
			source = ""
		}
	}

	if source == "" || !runsModule {
		return nil
	}

	return fmt.Errorf(
		"cloud-init rewrites %s at each boot, because of manage_etc_hosts in %s: remove update_etc_hosts from cloud_init_modules in %s",
		observe.HostsFile, source, main)
}
