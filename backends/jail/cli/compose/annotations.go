package compose

import (
	"maps"
	"strings"
)

// convertAnnotations turns those of ocijail, Podman's runtime on FreeBSD, into parameters. The document decides which
// of them a jail may have.
func (s *service) convertAnnotations() {
	parameters := map[string]string{}

	// In this order, sysvshm overrides allow.sysvipc.
	for _, name := range sortedKeys(s.config.Annotations) {
		value := s.config.Annotations[name]

		switch parameter, isParameter := strings.CutPrefix(name, "org.freebsd.jail."); {
		case name == "org.freebsd.parentJail", parameter == "vnet" && isParameter && value != "new":
			s.fail(s.key("annotations."+name), "is not supported: a FreeBSD jail always has its own network and processes")
		case !isParameter:
			s.warn(s.key("annotations"), "is left out: %s", harmlessKeys()["annotations"])
		case parameter == "vnet": // every jail has its own
		case !strings.HasPrefix(parameter, "allow."):
			parameters[parameter] = value
		case value == "true", value == "1":
			maps.Copy(parameters, parametersThatAllow(parameter))
		default: // as in ocijail
			s.warn(s.key("annotations."+name), `is left out: only "true" has an effect`)
		}
	}

	if len(parameters) > 0 {
		s.spec.Parameters = parameters
	}
}

// parametersThatAllow takes a permission of jail(8).
func parametersThatAllow(permission string) map[string]string {
	switch permission {
	case "allow.reserved_ports", "allow.set_hostname", "allow.suser", "allow.unprivileged_proc_debug":
		return nil // every jail has these
	case "allow.sysvipc": // that would share the objects of the host and of other jails
		return map[string]string{"sysvmsg": "new", "sysvsem": "new", "sysvshm": "new"}
	default:
		return map[string]string{permission: "true"}
	}
}

// checkLabels warns only of those that a proxy would read from Docker.
func (s *service) checkLabels() {
	for name := range s.config.Labels {
		if strings.HasPrefix(name, "traefik.") || strings.HasPrefix(name, "caddy") {
			s.warn(s.key("labels"), "is left out: no program reads it here; for the routes of a proxy, use x-keel.ingress")
		}
	}
}
