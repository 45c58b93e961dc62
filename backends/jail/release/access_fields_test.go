package release

import (
	"maps"
	"reflect"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/record"
)

// safeFields returns the fields of a spec that an unattended release may change freely, by the reason why. A name such
// as Probe.Schedule stands for that field wherever its type is used.
func safeFields() map[string][]string {
	return map[string][]string{
		"it only decides what runs inside the jail": {
			"Spec.Image", "Spec.Command", "Spec.Args", "Spec.WorkingDir", "Spec.Hostname", "Spec.Init", "Spec.Stdin", "Spec.TTY",
			"EnvVar.Name", "EnvVar.Value", "EnvVar.Sensitive", "File.Path", "File.Content", "File.Mode", "File.Owner", "File.Sensitive",
			"DNSConfig.Nameservers", "DNSConfig.Searches", "HostAlias.IP", "HostAlias.Hostnames", "Lifecycle.StopSignal",
			"Tmpfs.MountPath", "Tmpfs.Size", "Tmpfs.Mode", "Spec.ImageVolumes", "ExecAction.Command",
		},
		"it only decides when the jail starts, stops or counts as healthy": {
			"Spec.RestartPolicy", "Spec.StopGracePeriod", "Spec.ImageHealthcheck", "Spec.RecreateOnChange",
			"Dependency.Name", "Dependency.Condition", "TCPSocketAction.Port",
			"HTTPGetAction.Path", "HTTPGetAction.Port", "HTTPGetAction.Host", "HTTPGetAction.MaxStatus",
			"Probe.InitialDelaySeconds", "Probe.PeriodSeconds", "Probe.TimeoutSeconds", "Probe.FailureThreshold", "Probe.Schedule",
			"Probe.StartPeriodSeconds", "Probe.StartIntervalSeconds", "Probe.WithImageHealthcheck",
			"UpdateTrial.ProgressDeadlineSeconds", "UpdateTrial.MinReadySeconds",
			"Update.Order", "Update.AutoRollback", "Update.MinReadySeconds", "Update.ProgressDeadlineSeconds",
		},
		"it is a limit, which a commit may raise or lower": {
			"Resources.CPU", "Resources.Memory", "Resources.HardMemoryLimit", "Resources.PIDs", "Resources.EphemeralStorage", "Volume.Size",
		},
		"it only says how the jail uses something that another field grants": {
			"Port.ContainerPort", "Device.MountPath", "Sysctl.Value", "SecretKeyRef.Key",
			"Volume.MountPath", "Volume.Via", "Volume.Create", "Volume.Managed", "Volume.Group",
			"ExtraMount.Name", "ExtraMount.MountPath", "ExtraMount.ReadOnly",
		},
		"a Compose file for a single host cannot choose it": {
			"Network.VNET", "Network.Bridge", "Network.Address", "Network.Domain",
			"Spec.Standby", "Spec.NodeSelector", "Requests.CPU", "Requests.Memory", "Volume.Shared",
		},
	}
}

// unsafeFields returns, for each other field, a change of confinedJail that an unattended release must refuse.
func unsafeFields() map[string]func(*apijail.Spec) {
	foreign := &apijail.ValueSource{SecretKeyRef: apijail.SecretKeyRef{Name: "bank", Key: "password"}}

	return map[string]func(*apijail.Spec){
		"Spec.User":         func(s *apijail.Spec) { s.User = "root" },
		"Spec.Parameters":   func(s *apijail.Spec) { s.Parameters = map[string]string{"allow.mount": "true"} },
		"Spec.HostUsers":    func(s *apijail.Spec) { s.HostUsers = new(true) },
		"Spec.HostNetwork":  func(s *apijail.Spec) { s.HostNetwork = true },
		"Spec.HostPID":      func(s *apijail.Spec) { s.HostPID = true },
		"Spec.ProjectDir":   func(s *apijail.Spec) { s.ProjectDir = "/" },
		"SecretKeyRef.Name": func(s *apijail.Spec) { s.Env = []apijail.EnvVar{{Name: "A", ValueFrom: foreign}} },
		"SecretRef.Name":    func(s *apijail.Spec) { s.ImagePullSecrets = []apijail.SecretRef{{Name: "bank"}} },

		"Network.Aliases":          func(s *apijail.Spec) { s.Network.Aliases = []string{"db"} },
		"Network.Networks":         func(s *apijail.Spec) { s.Network.Networks = append(s.Network.Networks, "bank") },
		"Network.InternalNetworks": func(s *apijail.Spec) { s.Network.InternalNetworks = nil },
		"Network.AllowFrom":        func(s *apijail.Spec) { s.Network.AllowFrom = []string{"bank"} },
		"Port.HostPort":            func(s *apijail.Spec) { s.Ports[0].HostPort = 22 },
		"Port.HostIP":              func(s *apijail.Spec) { s.Ports[0].HostIP = "" },
		"Port.Protocol":            func(s *apijail.Spec) { s.Ports[0].Protocol = "UDP" },

		"Volume.Name":     func(s *apijail.Spec) { s.Volumes[0] = apijail.Volume{Name: "bank"} },
		"Volume.Library":  func(s *apijail.Spec) { s.Volumes[0].Library = true },
		"Volume.HostPath": func(s *apijail.Spec) { s.Volumes[1].HostPath = "/etc" },
		"Volume.ReadOnly": func(s *apijail.Spec) { s.Volumes[1].ReadOnly = false },
		"Device.HostPath": func(s *apijail.Spec) { s.Devices[0].HostPath = "/dev/sda" },
		"Device.ReadOnly": func(s *apijail.Spec) { s.Devices[0].ReadOnly = false },

		"Backup.Secret":      func(s *apijail.Spec) { s.Volumes[0].Backup.Secret = "other" },
		"Backup.Every":       func(s *apijail.Spec) { s.Volumes[0].Backup.Every = "999h" },
		"Backup.At":          func(s *apijail.Spec) { s.Volumes[0].Backup.At = "03:00" },
		"Backup.VerifyEvery": func(s *apijail.Spec) { s.Volumes[0].Backup.VerifyEvery = "999h" },
		"Backup.Exclude":     func(s *apijail.Spec) { s.Volumes[0].Backup.Exclude = []string{"*"} },
		"Retention.Last":     func(s *apijail.Spec) { s.Volumes[0].Backup.Keep.Last = 1 },
		"Retention.Hourly":   func(s *apijail.Spec) { s.Volumes[0].Backup.Keep.Hourly = 1 },
		"Retention.Daily":    func(s *apijail.Spec) { s.Volumes[0].Backup.Keep.Daily = 1 },
		"Retention.Weekly":   func(s *apijail.Spec) { s.Volumes[0].Backup.Keep.Weekly = 1 },
		"Retention.Monthly":  func(s *apijail.Spec) { s.Volumes[0].Backup.Keep.Monthly = 1 },
		"Dump.Database":      func(s *apijail.Spec) { s.Volumes[0].Backup.Dump = &apijail.Dump{Database: "postgres"} },
		"Dump.Command":       func(s *apijail.Spec) { s.Volumes[0].Backup.Dump = &apijail.Dump{Command: []string{"true"}} },
		"Dump.Restore":       func(s *apijail.Spec) { s.Volumes[0].Backup.Dump = &apijail.Dump{Restore: []string{"true"}} },

		"Capabilities.Add":  func(s *apijail.Spec) { s.SecurityContext.Capabilities.Add = []string{"SYS_ADMIN"} },
		"Capabilities.Drop": func(s *apijail.Spec) { s.SecurityContext.Capabilities.Drop = nil },
		"Sysctl.Name":       func(s *apijail.Spec) { s.SecurityContext.Sysctls = []apijail.Sysctl{{Name: "net.ipv4.ip_forward"}} },

		"SecurityContext.AllowPrivilegeEscalation": func(s *apijail.Spec) { s.SecurityContext.AllowPrivilegeEscalation = nil },
		"SecurityContext.ReadOnlyRootFilesystem":   func(s *apijail.Spec) { s.SecurityContext.ReadOnlyRootFilesystem = false },
		"SecurityContext.Privileged":               func(s *apijail.Spec) { s.SecurityContext.Privileged = true },
		"SecurityContext.SupplementalGroups":       func(s *apijail.Spec) { s.SecurityContext.SupplementalGroups = []string{"shadow"} },
	}
}

// confinedJail returns a jail that has something of everything to lose.
func confinedJail() *apijail.Jail {
	return &apijail.Jail{
		Metadata: apijail.Metadata{Name: "shop-web", Labels: map[string]string{apijail.ApplicationLabel: "shop"}},
		Spec: apijail.Spec{
			User:       "www",
			HostUsers:  new(false),
			ProjectDir: "/srv/shop",
			Network:    apijail.Network{Networks: []string{"shared"}, InternalNetworks: []string{"shared"}},
			Ports:      []apijail.Port{{HostPort: 8080, HostIP: "127.0.0.1"}},
			Devices:    []apijail.Device{{HostPath: "/dev/dri", ReadOnly: true}},
			Volumes: []apijail.Volume{
				{Name: "data", Backup: apijail.Backup{Secret: "backups", Every: "24h"}},
				{Name: "site", HostPath: "/srv/shop/site", ReadOnly: true},
			},
			SecurityContext: apijail.SecurityContext{
				Capabilities:             apijail.Capabilities{Drop: []string{"CHOWN"}},
				AllowPrivilegeEscalation: new(false),
				ReadOnlyRootFilesystem:   true,
			},
		},
	}
}

// fieldsOf returns the names of the stored fields below a type that have no fields themselves, as in Port.HostIP.
func fieldsOf(t reflect.Type) (names []string) {
	for field := range t.Fields() {
		inner := field.Type
		for inner.Kind() == reflect.Pointer || inner.Kind() == reflect.Slice {
			inner = inner.Elem()
		}

		switch {
		case field.Tag.Get("json") == "-":
		case inner.Kind() == reflect.Struct:
			names = append(names, fieldsOf(inner)...)
		default:
			names = append(names, t.Name()+"."+field.Name)
		}
	}

	return slices.Compact(slices.Sorted(slices.Values(names)))
}

func TestAccessCheck_classifiesEveryField(t *testing.T) {
	classified := slices.Collect(maps.Keys(unsafeFields()))
	for _, names := range safeFields() {
		classified = append(classified, names...)
	}

	slices.Sort(classified)

	if diff := cmp.Diff(fieldsOf(reflect.TypeFor[apijail.Spec]()), classified); diff != "" {
		t.Errorf("decide whether whoever can commit to a Compose file may set each field, "+
			"and add it to either safeFields or unsafeFields (-fields +classified):\n%s", diff)
	}
}

func TestAccessCheck_refusesEveryUnsafeField(t *testing.T) {
	neighbour := &apijail.Jail{
		Metadata: apijail.Metadata{Name: "bank-db", Labels: map[string]string{apijail.ApplicationLabel: "bank"}},
		Spec:     apijail.Spec{Network: apijail.Network{Networks: []string{"shared", "bank"}}, Volumes: []apijail.Volume{{Name: "bank"}}},
	}

	check := func(edit func(*apijail.Spec)) error {
		next := confinedJail()
		edit(&next.Spec)

		return accessCheck{
			set:     &jailapi.Set{Jails: []*apijail.Jail{next}},
			members: []record.Version{{Spec: confinedJail()}},
			others:  []record.Version{{Spec: neighbour}},
			secrets: func(string) (apijail.SecretData, error) { return nil, nil },
		}.check()
	}

	if err := check(func(s *apijail.Spec) { s.Image = "next" }); err != nil {
		t.Errorf("another image: %v", err)
	}

	for name, edit := range unsafeFields() {
		if check(edit) == nil {
			t.Errorf("a change of %s is accepted", name)
		}
	}
}
