package systemd

import (
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
)

// maxUnit is the maximum length of a unit name in systemd.
const maxUnit = 255

// ValidUnit returns an error unless name matches ^[A-Za-z0-9@._:\\][A-Za-z0-9@._:\\-]*$ and has at most 255 bytes.
// systemctl cannot mistake such a name for an option, a pattern or a path.
func ValidUnit(name string) error {
	const others = `@._:\-`
	bad := func(r rune) bool {
		lower := r >= 'a' && r <= 'z'
		upper := r >= 'A' && r <= 'Z'
		digit := r >= '0' && r <= '9'
		return !lower && !upper && !digit && !strings.ContainsRune(others, r)
	}

	switch {
	case name == "":
		return errors.New("unit name is empty")
	case len(name) > maxUnit:
		return fmt.Errorf("unit name %q…: the name has %d bytes, want at most %d", name[:20], len(name), maxUnit)
	case name[0] == '-':
		return fmt.Errorf("unit name %q: must not begin with -", name)
	case strings.ContainsFunc(name, bad):
		return fmt.Errorf("unit name %q: want letters, digits and %s only", name, others)
	}

	return nil
}

// FullName appends ".service" to a unit name that has no type suffix, as systemctl does. For example, "ssh" becomes
// "ssh.service".
func FullName(unit string) string {
	types := []string{
		"service", "socket", "timer", "path", "target", "mount", "automount", "swap", "slice", "scope", "device",
	}

	suffix := unit[strings.LastIndexByte(unit, '.')+1:]
	if unit == "" || slices.Contains(types, suffix) {
		return unit
	}

	return unit + ".service"
}

// TemplateOf returns the template of an instance unit, such as "getty@.service" for "getty@tty1.service". It returns
// any other full name unchanged.
func TemplateOf(unit string) string {
	if prefix, _, isInstance := strings.Cut(unit, "@"); isInstance {
		return prefix + "@" + path.Ext(unit)
	}

	return unit
}

// SSHUnits returns the units that serve SSH on the common distributions.
func SSHUnits() []string {
	return []string{"ssh.service", SSHSocket, "sshd.service", "sshd.socket", "dropbear.service"}
}
