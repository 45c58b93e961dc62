package compose

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/tlspu/keel/backends/jail/application"
)

// volumeName returns the name of a top-level volume. One that the file gives is meant to be the same in other
// applications.
func (c *converter) volumeName(key string) string {
	if name := c.project.Volumes[key].Name; name != c.project.Name+"_"+key {
		return objectName(name)
	}

	return c.inProject(key)
}

// anonymousName returns the name of a volume that has none in the file. In a Service, the name of each replica
// comes before it.
func (c *converter) anonymousName(config types.ServiceConfig, target string) string {
	if c.isService(config) {
		return withHash("data", target)
	}

	return withHash(c.inProject(config.Name+"-"+path.Base(target)), config.Name+" "+target)
}

// ExternalVolumes returns the names of the volumes that must exist before the services start.
func ExternalVolumes(project *types.Project, services []string) (names []string) {
	c := &converter{project: project}

	for _, service := range services {
		for _, mount := range project.Services[service].Volumes {
			if project.Volumes[mount.Source].External {
				names = append(names, c.volumeName(mount.Source))
			}
		}
	}

	return names
}

// OwnsVolume reports whether keel compose down --volumes deletes a volume: one of the services has it for
// itself, or mounts it and the file does not call it external.
func OwnsVolume(project *types.Project, services []string, cluster bool, volume string) bool {
	c := &converter{project: project, cluster: cluster}

	for key, declared := range project.Volumes {
		if bool(declared.External) && c.volumeName(key) == volume {
			return false
		}
	}

	return slices.ContainsFunc(services, func(name string) bool { return c.hasVolume(project.Services[name], volume) })
}

func (c *converter) hasVolume(config types.ServiceConfig, volume string) bool {
	jails := c.jailNames(config.Name)
	prefixes := []string{""}

	if c.isService(config) {
		jails = nil
		prefixes = nil

		for index := range config.GetScale() {
			replica := fmt.Sprintf("%s-%d", c.nameOf(config.Name), index)
			jails = append(jails, replica)
			prefixes = append(prefixes, replica+"-")
		}
	}

	isMounted := func(mount types.ServiceVolumeConfig) bool {
		if !isAnonymous(mount) {
			return mount.Type == types.VolumeTypeVolume && c.volumeName(mount.Source) == volume
		}

		prefix, found := strings.CutSuffix(volume, c.anonymousName(config, path.Clean(mount.Target)))

		return found && slices.Contains(prefixes, prefix)
	}

	isOfImage := func(jail string) bool { return application.IsImageVolume(jail, volume) }

	return slices.ContainsFunc(config.Volumes, isMounted) || slices.ContainsFunc(jails, isOfImage)
}
