package compose

import (
	"crypto/sha256"
	"fmt"
	"strings"

	apijail "github.com/tlspu/keel/api/jail"
)

// maxName leaves room for the index of a replica.
const maxName = 58

// objectName returns a valid name for a text of Compose, which may also have underscores, dots and
// capitals. A name that is too long ends with a hash of the text.
func objectName(text string) string {
	isOther := func(r rune) bool {
		isLetter := r >= 'a' && r <= 'z'
		isDigit := r >= '0' && r <= '9'

		return !isLetter && !isDigit
	}

	name := strings.Join(strings.FieldsFunc(strings.ToLower(text), isOther), "-")
	if len(name) > maxName {
		return withHash(name, text)
	}

	return name
}

// withHash makes a name unique to a text.
func withHash(name, text string) string {
	sum := sha256.Sum256([]byte(text))
	suffix := fmt.Sprintf("-%x", sum[:3])

	return strings.TrimRight(name[:min(len(name), maxName-len(suffix))], "-") + suffix
}

// nameOf returns the name of a service's Jail or Service, and of its Secret.
func (c *converter) nameOf(service string) string {
	return c.inProject(service)
}

// metadata marks a document as part of the application, and of a service unless that is empty.
func (c *converter) metadata(name, service string) apijail.Metadata {
	labels := map[string]string{apijail.ApplicationLabel: c.project.Name}
	if service != "" {
		labels[apijail.ComponentLabel] = service
	}

	if files := c.project.Services[service].CustomLabels[apijail.HostFilesLabel]; files != "" {
		labels[apijail.HostFilesLabel] = files
	}

	return apijail.Metadata{Name: name, Labels: labels}
}

// projectName returns a valid name for an application. A hash keeps my_shop apart from my-shop.
func projectName(application string) string {
	if name := objectName(application); name != application {
		return withHash(name, application)
	}

	return application
}

func (c *converter) inProject(text string) string { return qualify(c.project.Name, text) }

// qualify returns a name that no other application has. Two hyphens follow a name that has one itself,
// because db of shop-admin would otherwise be admin-db of shop.
func qualify(application, text string) string {
	project := projectName(application)

	separator := "-"
	if strings.Contains(project, "-") {
		separator = "--"
	}

	name := strings.TrimRight(project+separator+objectName(text), "-")
	if len(name) > maxName {
		return withHash(name, application+" "+text)
	}

	return name
}

// jailNames returns the names of the Jails of a service, or that of its Service.
func (c *converter) jailNames(service string) (names []string) {
	config := c.project.Services[service]

	replicas := config.GetScale()
	if replicas == 1 || c.isService(config) {
		return []string{c.nameOf(service)}
	}

	// The first has no number, so that scaling leaves it alone.
	for i := range min(replicas, maxJails) {
		names = append(names, strings.TrimSuffix(fmt.Sprintf("%s-%d", c.nameOf(service), i+1), "-1"))
	}

	return names
}

// maxJails is the most replicas of a service that become Jails.
const maxJails = 100

// claim records what a name stands for, and fails if it already stands for something else.
func (c *converter) claim(key, kind, name, owner string) {
	earlier, taken := c.owners[kind+" "+name]
	if taken && earlier != owner {
		c.fail(key, "%s and %s would both be the %s %s: rename one", earlier, owner, kind, name)
	}

	c.owners[kind+" "+name] = owner
}
