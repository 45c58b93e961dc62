package v1alpha1

import (
	"fmt"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/tlspu/keel/api/document"
)

// CheckName returns an error unless name is valid for a NodeConfig. A valid name is a DNS-1123 subdomain, which also
// makes it safe to use in file names.
func CheckName(name string) error {
	if len(validation.IsDNS1123Subdomain(name)) == 0 {
		return nil
	}

	return fmt.Errorf(
		"%s is not a valid name: use lower case letters, digits, '-' and '.', begin and end with a letter or digit, at most 253 characters",
		document.Quote(name))
}

// CheckInterval returns an error unless d is from MinInterval to MaxInterval.
func CheckInterval(d time.Duration) error {
	switch {
	case d < MinInterval:
		return fmt.Errorf("%s is too short, the minimum is %s", d, MinInterval)
	case d > MaxInterval:
		return fmt.Errorf("%s is too long, the maximum is 8760h", d)
	}

	return nil
}

// CheckUnit returns an error unless name is a valid name of a systemd unit. A valid name is safe to pass to systemctl
// as an argument after "--".
func CheckUnit(name string) error {
	switch {
	case name == "":
		return fmt.Errorf("unit name must not be empty")
	case len(name) > MaxUnitName:
		return fmt.Errorf("%s is too long for a unit name, at most %d characters", document.Quote(name), MaxUnitName)
	case name[0] == '-' || strings.ContainsFunc(name, notInUnit):
		return fmt.Errorf(
			`%s is not a valid systemd unit name: use letters, digits and @ . _ : \ -, and do not begin with -`,
			document.Quote(name))
	}

	return nil
}

// checkRef checks a reference to a ConfigMap or Secret.
func checkRef(ps *document.Problems, at document.Path, r DataRef) {
	if len(validation.IsDNS1123Label(r.Namespace)) > 0 {
		ps.Add(at.Key("namespace"),
			"%s is not a valid namespace: use lower case letters, digits and '-', at most 63 characters",
			document.Quote(r.Namespace))
	}

	if len(validation.IsDNS1123Subdomain(r.Name)) > 0 {
		ps.Add(at.Key("name"),
			"%s is not a valid name: use lower case letters, digits, '-' and '.', at most 253 characters",
			document.Quote(r.Name))
	}

	if len(validation.IsCIdentifier(r.As)) > 0 || len(r.As) > 63 {
		ps.Add(at.Key("as"),
			"%s is not a valid name in templates: use letters, digits and '_', do not begin with a digit, "+
				"at most 63 characters",
			document.Quote(r.As))
	}
}

// CheckSelector returns an error if a node selector is invalid. A nil selector is valid.
func CheckSelector(s *metav1.LabelSelector) error {
	_, err := metav1.LabelSelectorAsSelector(s)
	return err
}

// IsTemplate reports whether a parameter or the name of a service is a template.
func IsTemplate(value string) bool { return strings.Contains(value, "{{") }

func notInUnit(r rune) bool {
	switch {
	case 'a' <= r && r <= 'z', 'A' <= r && r <= 'Z', '0' <= r && r <= '9':
		return false
	}

	return !strings.ContainsRune(`@._:\-`, r)
}
