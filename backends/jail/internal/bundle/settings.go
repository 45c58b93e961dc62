package bundle

import (
	"fmt"
	"strings"
)

// Settings holds those settings of an agent that an application needs and that differ from their defaults, by name.
type Settings map[string][]string

// A SettingKind says how to read the values of a setting.
type SettingKind int

// The kinds of settings.
const (
	NoSetting    SettingKind = iota // not in a Bundle
	Scalar                          // one value
	List                            // any number of values
	Certificates                    // one value, which is the content of the PEM file that the setting names
)

// KindOf returns the kind of an agent's setting.
func KindOf(setting string) SettingKind {
	switch setting {
	case "restrict", "user-namespaces", "backup-max-pause", "max-image-size",
		"ingress-image", "ingress-cpu", "ingress-memory", "acme-directory":
		return Scalar
	case "insecure-registry", "allow-backup-path", "allow-host-path", "allow-device", "allow-capability", "allow-sysctl",
		"allow-parameter", "allow-backend", "allow-metadata":
		return List
	case "registry-ca", "acme-ca":
		return Certificates
	default:
		return NoSetting
	}
}

// AlertTimer is the systemd timer that sends the alerts of a host.
const AlertTimer = "keel-alert.timer"

// UpdateTimer returns the name of the systemd timer that updates the project in a directory. It escapes the path as
// systemd-escape --path does.
func UpdateTimer(dir string) string {
	var instance strings.Builder

	for i, c := range []byte(strings.Trim(dir, "/")) {
		isPlain := strings.ContainsRune("abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789:_", rune(c))

		switch {
		case c == '/':
			instance.WriteByte('-')
		case isPlain, c == '.' && i > 0:
			instance.WriteByte(c)
		default:
			fmt.Fprintf(&instance, `\x%02x`, c)
		}
	}

	return "keel-update@" + instance.String() + ".timer"
}
