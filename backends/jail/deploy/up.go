package deploy

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/client"
	"github.com/tlspu/keel/backends/jail/compose"
	"github.com/tlspu/keel/backends/jail/internal/application"
	"github.com/tlspu/keel/backends/jail/internal/registryauth"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

// UpSettings say how a Compose file is deployed. They are filled from the flags of keel compose up.
type UpSettings struct {
	ProjectSettings
	Healthy       bool     `flag:"wait" for:"compose-up" usage:"return once the services are ready and the release has passed; implies --detach"`
	Build         bool     `flag:"build" for:"compose-up" usage:"build the images even if they exist; in a cluster, also push them"`
	NoBuild       bool     `flag:"no-build" for:"compose-up" usage:"build no image, even if it is missing"`
	QuietBuild    bool     `flag:"quiet-build" for:"compose-up" usage:"do not print the builder's output"`
	QuietPull     bool     `flag:"quiet-pull" for:"compose-up" usage:"do not print the progress of pulls"`
	RemoveOrphans bool     `flag:"remove-orphans" usage:"delete the services that are no longer in the Compose file; their volumes are kept"`
	ForceRecreate bool     `flag:"force-recreate" usage:"replace the root file systems of the services, even if the services are unchanged"`
	NoRecreate    bool     `flag:"no-recreate" usage:"do not update the services that are already deployed; only start them"`
	NoStart       bool     `flag:"no-start" for:"compose-up" usage:"create and update the services, but do not start the new or changed ones"`
	Retry         bool     `flag:"retry" for:"compose-up" usage:"deploy a release again although it was rolled back or has halted"`
	NoSnapshot    bool     `flag:"no-snapshot" for:"compose-up" usage:"take no snapshot before a service with data gets another image"`
	Remount       bool     `flag:"remount" for:"compose-up" usage:"allow a volume to get another mount path, or to be replaced by another volume"`
	DropBackups   bool     `flag:"drop-backups" for:"compose-up" usage:"allow backups to end although they were deployed from other Compose files"`
	NoDeps        bool     `flag:"no-deps" usage:"do not update or start the dependencies of the named services"`
	Pull          string   `flag:"pull" enum:"policy|missing|always" usage:"when to pull an image; policy follows each service's pull_policy"`
	Scale         []string `flag:"scale" usage:"number of replicas, as SERVICE=NUMBER; overrides the Compose file"`

	// IsForRun is set by keel compose run, which neither scales a service down nor removes orphans. The orphan of a
	// renamed service still serves visitors while the migration runs.
	IsForRun bool
}

// Deploy locks the application, sends the documents in request to the server, and waits for the
// services to start. It reports whether the server has stored all documents. The failures of
// individual services are added to p.Results instead of being returned.
func (s *UpSettings) Deploy(ctx context.Context, p *Project, request application.Request) (isStored bool, err error) {
	tidied, err := s.build(ctx, p, request)
	defer tidied()

	if err != nil {
		return false, err
	}

	unlock, err := p.Lock(ctx)
	if err != nil {
		return false, err
	}
	defer unlock()

	d, err := s.prepare(ctx, p, request)
	if err != nil {
		return false, err
	}

	if !p.IsCluster() {
		d.application = p.Application
	}

	return d.run(ctx), nil
}

// Preview adds what Deploy would do to the project's results, and returns the differences between the deployed objects
// and their documents.
func (s *UpSettings) Preview(ctx context.Context, p *Project, request application.Request) (drift.Report, error) {
	p.Results.DryRun = true
	request.Remount = true // show the change, with a warning
	request.DropBackups = true

	d, err := s.prepare(ctx, p, request)
	if err != nil {
		return nil, err
	}

	d.amend = func(all verdicts) { p.previewBuilds(ctx, request.Objects, all) }

	return d.preview(ctx), nil
}

func (s *UpSettings) checkFlags() error {
	switch {
	case s.NoRecreate && s.ForceRecreate:
		return report.Usage("--no-recreate cannot be used with --force-recreate")
	case s.Build && s.NoBuild:
		return report.Usage("--build cannot be used with --no-build")
	case s.NoStart && s.Healthy:
		return report.Usage("--no-start cannot be used with --wait")
	case s.NoStart && s.Context != "":
		return report.Usage("--no-start only works on one host, because a cluster starts every service that is applied: " +
			"to only download the images, use keel compose pull")
	default:
		return nil
	}
}

// Read loads and converts the Compose file. The returned request holds the documents of the named services and their
// dependencies, or of all active services if none is named.
func (s *UpSettings) Read(
	ctx context.Context, env plugin.Env, services []string,
) (p *Project, request application.Request, err error) {
	if err := s.checkFlags(); err != nil {
		return nil, request, err
	}

	p, err = s.openWithFiles(ctx, env, services)
	if err != nil {
		return nil, request, err
	}

	if err := s.setScales(p.File); err != nil {
		return nil, request, err
	}

	if s.IsForRun {
		if err := p.keepReplicas(ctx); err != nil {
			return nil, request, err
		}
	}

	objects, err := p.Convert(p.Target())
	if err != nil {
		return nil, request, err
	}

	if err := p.labelBackups(objects); err != nil {
		return nil, request, err
	}

	reach := types.IncludeDependencies
	if s.NoDeps {
		reach = types.IgnoreDependencies
	}

	selection, err := p.File.WithSelectedServices(services, reach)
	if err != nil {
		return nil, request, report.Invalid(err)
	}

	return p, application.Request{
		Objects:       objects.OfComponents(append(selection.ServiceNames(), "")...),
		Application:   p.Application,
		Declared:      slices.Concat(p.File.ServiceNames(), p.File.DisabledServiceNames()),
		Active:        objects,
		Selected:      selection.ServiceNames(),
		NoRecreate:    s.NoRecreate,
		Remount:       s.Remount,
		ComposeFiles:  p.composeFiles(),
		DropBackups:   s.DropBackups,
		RemoveOrphans: s.RemoveOrphans || (p.isSet("COMPOSE_REMOVE_ORPHANS") && !s.IsForRun),
	}, nil
}

func (s *UpSettings) setScales(file *types.Project) error {
	for _, scale := range s.Scale {
		name, number, _ := strings.Cut(scale, "=")
		service, exists := file.Services[name]

		replicas, err := strconv.ParseUint(number, 10, 16)
		if err != nil || !exists {
			return report.Usage("--scale " + scale + ": name an active service and a number, such as web=2")
		}

		service.SetScale(int(replicas))
		file.Services[name] = service
	}

	return nil
}

// prepare compares the requested documents with what is deployed, and returns the deployment that would make the
// necessary changes.
func (s *UpSettings) prepare(ctx context.Context, p *Project, request application.Request) (*deployment, error) {
	existing, err := p.inventory(ctx)
	if err == nil && !p.Results.DryRun {
		existing, err = p.finishDeletions(ctx, existing)
	}

	if err != nil {
		return nil, err
	}

	if err := p.CheckExternalVolumes(ctx, request.Selected); err != nil {
		return nil, err
	}

	request.Objects = p.withLogin(request.Objects, existing)

	d := &deployment{
		server:    &s.Client,
		env:       p.Env,
		results:   p.Results,
		isCompose: true,
		noStart:   s.NoStart,
		retry:     s.Retry,
		quietPull: s.QuietPull,
		start:     p.startAtScale,

		guardsPorts: true,
		noSnapshot:  s.NoSnapshot && !p.IsCluster(),
		leavesWatch: !s.Wait && !compose.AsksForRollback(p.File) && !slices.ContainsFunc(request.Active, application.Object.IsSite),
	}

	for _, o := range request.Objects.Where(application.Object.IsWorkload) {
		_, isBuilt := p.builderOf(o.Spec.Image)
		isPushed := isBuilt && s.Build && p.IsCluster()

		if isPushed || s.pullPolicy(p.File.Services[o.Component()]) == types.PullPolicyAlways {
			d.recreate = append(d.recreate, o.ID())
		}

		isNamed := len(p.Env.Args) == 0 || slices.Contains(p.Env.Args, o.Component())
		switch {
		case !s.ForceRecreate, !isNamed, !existing.Has(o):
		case p.IsCluster() && o.Kind == apijail.Kind:
			Warn(p.Env, "in a cluster, --force-recreate does not replace the root file system of an unchanged job: "+
				"run keel compose down "+o.Component()+" first")
		default:
			d.newRoots = append(d.newRoots, o.ID())
		}

		if old, exists := existing.Find(o); exists && p.IsCluster() {
			o.DeclareImageVolumes(old.ImageVolumes())
		}

		if s.NoDeps {
			dropUnmetDependencies(o.Spec, request.Objects, existing)
		}
	}

	if err := d.makePlan(request, existing); err != nil {
		return nil, err
	}

	if !s.IsForRun {
		p.warnOfOrphans(d.plan.Orphans)
	}

	return d, p.checkExistingData(ctx)
}

// keepReplicas raises the scale of each service to the number of deployed replicas, if that is higher.
func (p *Project) keepReplicas(ctx context.Context) error {
	members, err := p.Deployed(ctx, nil)
	if err != nil {
		return err
	}

	for name, service := range p.File.Services {
		if replicas := len(p.Selected(members, []string{name}).Jails()); replicas > service.GetScale() {
			service.SetScale(replicas)
			p.File.Services[name] = service
		}
	}

	return nil
}

// withLogin makes the user's registry logins available to the server, and returns the objects to store. On a single
// host, the logins only accompany this command's requests. For a cluster, withLogin adds a Secret with the logins,
// because any node may have to pull an image at any time.
func (p *Project) withLogin(objects, existing application.Objects) application.Objects {
	if !p.IsCluster() {
		p.LogIn(objects)
		return objects
	}

	login := registryauth.OfUser(compose.Images(p.File, nil)...)
	secret := application.Of(compose.LoginSecret(p.Application, login))

	for _, o := range objects.Where(application.Object.IsWorkload) {
		old, _ := existing.Find(o)
		hadLogin := len(old.Jails) > 0 && len(old.Jails[0].Record.Spec.Spec.ImagePullSecrets) > 0

		if (hadLogin && existing.Has(secret)) || (login != nil && registryauth.OfUser(o.Spec.Image) != nil) {
			o.Spec.ImagePullSecrets = []apijail.SecretRef{{Name: secret.Name}}
		}
	}

	// keel compose diff must not report a changed login as a difference in the application.
	if login == nil || (p.Results.DryRun && existing.Has(secret)) {
		return objects
	}

	return append(objects, secret)
}

// startAtScale starts a deployed Jail or Service. A Service is scaled to the number of replicas in
// the Compose file, even if it already has replicas.
func (p *Project) startAtScale(ctx context.Context, s *client.Client, o application.Object) drift.Result {
	o.Jails = nil

	return p.startWorkload(ctx, s, o)
}

// checkExistingData looks for existing data that the services would start without. It warns about data in Docker's
// volumes. It fails if the Compose file gives Docker's name for an existing Keel volume, and Keel would create an empty
// volume instead.
func (p *Project) checkExistingData(ctx context.Context) error {
	if len(p.File.Volumes) == 0 {
		return nil
	}

	volumes, err := client.Fetch[[]jailapi.Volume](ctx, &p.Client, jailapi.GetVolumes, "", nil)
	if err != nil {
		return err
	}

	var names []string
	for _, volume := range volumes {
		names = append(names, volume.Name)
	}

	for _, warning := range compose.DataInDocker(p.File, compose.DockerRoot(), names) {
		Warn(p.Env, warning.Error())
	}

	return report.Invalid(compose.CheckPinnedVolumes(p.File, names))
}

// CheckExternalVolumes fails if an external volume of the services does not exist. Otherwise a service would start on
// an empty volume where it expects data.
func (p *Project) CheckExternalVolumes(ctx context.Context, services []string) error {
	for _, name := range compose.ExternalVolumes(p.File, services) {
		_, err := p.Call(ctx, jailapi.GetVolume, name, nil)
		if report.CodeOf(err) == report.ExitNotFound {
			return report.Invalid(fmt.Errorf("volumes: the external volume %s does not exist: "+
				"create it with keel volume import, or remove the key external", name))
		}

		if err != nil {
			return err
		}
	}

	return nil
}

// dropUnmetDependencies removes each dependency from the spec that is neither up nor part of this deployment. The
// workload would otherwise wait for that dependency.
func dropUnmetDependencies(spec *apijail.Spec, deployed, existing application.Objects) {
	available := slices.Concat(deployed, existing.Where(application.Object.IsUp)).Where(application.Object.IsWorkload)

	spec.DependsOn = slices.DeleteFunc(slices.Clone(spec.DependsOn), func(dependency apijail.Dependency) bool {
		return !slices.ContainsFunc(available, func(o application.Object) bool { return o.Name == dependency.Name })
	})
}
