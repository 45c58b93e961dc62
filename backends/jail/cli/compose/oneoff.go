package compose

import (
	"crypto/rand"
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	apijail "github.com/tlspu/keel/api/jail"
)

// OneOff returns the Jail, and its Secret if it needs one, that runs a service's command once. config is a changed
// copy of the service. The jail has its named volumes, but neither its names nor its backups.
func OneOff(project *types.Project, config types.ServiceConfig, target Target) (Result, error) {
	component := config.Name

	config.Name += "-run-" + strings.ToLower(rand.Text()[:8])
	config.Restart = types.RestartPolicyNo
	config.HealthCheck = &types.HealthCheckConfig{Disable: true}
	config.Scale = new(1)
	config.ContainerName = ""
	config.Tty = false // the session has its own
	config.StdinOpen = false

	if config.Deploy != nil {
		config.Deploy = &types.DeployConfig{Resources: config.Deploy.Resources}
	}

	// What would be an anonymous volume goes with the root.
	config.Volumes = slices.DeleteFunc(slices.Clone(config.Volumes), isAnonymous)

	extended := *project
	extended.Services = maps.Clone(project.Services)
	config.Extensions = nil
	extended.Services[config.Name] = config

	c := newConverter(&extended, target)
	c.readExtensions()
	c.result = Result{}

	ofService := c.serviceExtensions[component]
	c.serviceExtensions[config.Name] = apijail.ServiceExtension{HostUsers: ofService.HostUsers, AllowFrom: ofService.AllowFrom}

	for source := range c.protected {
		c.protected[source] = apijail.Backup{}
	}

	c.convertService(config)

	for _, o := range c.result.Objects() {
		o.Labels[apijail.ComponentLabel] = component
		o.Labels[apijail.OneOffLabel] = "true"

		if o.IsWorkload() {
			o.Spec.Network.Aliases = nil
			o.Spec.ImageVolumes = false
		}
	}

	return c.result, errors.Join(c.errors...)
}

func isAnonymous(mount types.ServiceVolumeConfig) bool {
	return mount.Type == types.VolumeTypeVolume && mount.Source == ""
}
