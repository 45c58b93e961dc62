package cluster

import (
	"cmp"
	"slices"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/controlplane/heartbeat"
	"github.com/tlspu/keel/backends/jail/controlplane/primary"
	"github.com/tlspu/keel/backends/jail/controlplane/scheduler"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
	"github.com/tlspu/keel/backends/jail/volume/backup"
)

// Recoveries restores volumes from backups if they are lost or new to the cluster. The caller gets a plan from
// [Recoveries.Plan], tells the plan's node to restore the backups, and then calls [Recoveries.Complete]. Nothing is
// stored in between, so an interrupted recovery can simply be repeated.
type Recoveries struct {
	state   *state.State
	monitor *heartbeat.Monitor
}

// A RecoveryRequest holds the arguments of keel volume restore: the volume, and optionally the target node and the
// repository's Secret.
type RecoveryRequest struct {
	jailapi.RestoreOptions

	Volume     string
	Node       string             // the destination; empty to let the scheduler choose
	Secret     string             // names the repository's Secret; overrides the one that the jails declare
	Values     apijail.SecretData // if set, these values are used instead of a stored Secret
	StartEmpty []string           // the volumes that start empty instead of being restored
}

// A RecoveryPlan says which volumes a recovery restores, from which repositories, and on which node.
type RecoveryPlan struct {
	From    string // the node that had the volumes; empty if the volumes are new to the cluster
	Node    string
	Sources []BackupSource // the requested volume comes first
	Epoch   uint64         // the lowest epoch that the restored copies may get

	// Identities is filled in by the caller with the identity that the node has given each restored volume.
	Identities map[string]jailapi.VolumeIdentity

	request RecoveryRequest
	empty   []string // the volumes that start empty
	jails   []*state.Jail
}

// A BackupSource says in which restic repository the backups of one volume are.
type BackupSource struct {
	Volume string
	From   string // the name of the volume in its backups
	Secret string
	Values apijail.SecretData

	// Schedule is the same for volumes that are backed up at one instant, and empty if it is unknown.
	Schedule string

	identity jailapi.VolumeIdentity // see backup.Volume
	lostID   string                 // the ID of the volume that the cluster had under this name
	optional bool                   // the volume was never created, and is only restored if it has backups
}

// Choose selects the backup to restore for each volume in p.Sources. available holds the existing
// backups by volume name ([BackupSource.From]), and ids lists any backups that the operator has
// asked for. A volume that was never created and has no backups is dropped from the plan.
func (p *RecoveryPlan) Choose(available map[string][]jailapi.Backup, ids []string) ([]jailapi.Backup, error) {
	p.Sources = slices.DeleteFunc(p.Sources, func(s BackupSource) bool { return s.optional && len(available[s.From]) == 0 })

	var wanted []backup.Volume
	for _, source := range p.Sources {
		wanted = append(wanted, backup.Volume{Name: source.From, Identity: source.identity, Schedule: source.Schedule})
	}

	chosen, err := backup.Select(wanted, available, ids)

	for i, one := range chosen {
		if source := p.Sources[i]; source.lostID != "" && one.Volume != source.Volume && !p.request.Replace {
			return nil, backup.NameInUse(source.Volume, one)
		}
	}

	return chosen, err
}

// Options returns the options with which a node must restore the chosen backup. They make the
// restored volume replace the original if the backup is of the volume that was lost, or if the
// operator has passed --take-over. Otherwise the restore creates an independent volume.
func (p *RecoveryPlan) Options(source BackupSource, chosen jailapi.Backup) jailapi.RestoreOptions {
	return jailapi.RestoreOptions{
		TakeOver:         p.request.TakeOver || chosen.Series == source.lostID,
		AllowUnencrypted: p.request.AllowUnencrypted,
	}
}

// InPlace checks whether a restore request merely overwrites an existing volume on a live node. If
// so, it returns that node and where the backups are. Otherwise node is "", and the caller must use
// [Recoveries.Plan].
func (r Recoveries) InPlace(request RecoveryRequest) (node string, source BackupSource, err error) {
	volumes := Volumes{r.state}
	name := request.Volume

	node, _ = volumes.Locate(name, "") // if this fails, Plan reports the reason
	home := r.state.Nodes[node]

	switch {
	case home == nil, !home.Alive(), request.TakeOver, cmp.Or(request.Node, node) != node:
		return "", source, nil
	case volumes.Lost(name, node), r.state.Volumes.Record(name).Empty, r.isLeftover(name):
		return "", source, nil
	}

	source = BackupSource{Volume: name}

	// Unless the request names another source, the node already knows the repository.
	if request.Secret != "" || request.From != "" {
		source, err = r.sourceOf(name, r.state.UsersOf([]string{name}), request)
	}

	return node, source, cmp.Or(checkNoSplitBrain(r.state, name), err)
}

// isLeftover reports whether a volume only exists because an earlier restore was interrupted.
func (r Recoveries) isLeftover(volume string) bool {
	isComplete := func(c jailapi.NodeCopy) bool { return !c.Pending }

	return r.state.Volumes.Recorded[volume] == "" && !slices.ContainsFunc(r.state.Volumes.Copies(volume), isComplete)
}

// tiedTo returns the given volume, followed by all volumes that must be on the same node, and the jails that use these
// volumes.
func (r Recoveries) tiedTo(volume string) (volumes []string, jails []*state.Jail) {
	others, _ := r.state.Colocated(volume)
	others = slices.DeleteFunc(others, func(other string) bool { return other == volume })

	volumes = append([]string{volume}, others...)

	return volumes, r.state.UsersOf(volumes)
}

// Locate returns a node that can list the backups of a volume, and the repository that the node must read. It prefers
// the volume's own node, but also works if that node is gone.
func (r Recoveries) Locate(request RecoveryRequest) (node string, source BackupSource, err error) {
	_, jails := r.tiedTo(request.Volume)

	source, err = r.sourceOf(request.Volume, jails, request)
	if err != nil {
		return "", source, err
	}

	if home := r.state.Nodes[r.state.Volumes.Recorded[request.Volume]]; home != nil && home.Alive() && request.Node == "" {
		return home.Name, source, nil
	}

	if len(jails) == 0 {
		request.Node = cmp.Or(request.Node, r.nodeWithRepository(request))
	}

	node, err = r.destination(request, jails)

	return node, source, err
}

// nodeWithRepository returns a live node that already has the Secret of the request's repository, or "". It prefers the
// node of the volume that request.From names.
func (r Recoveries) nodeWithRepository(request RecoveryRequest) string {
	for _, volume := range append([]string{request.From}, state.SortedKeys(r.state.Volumes.Recorded)...) {
		record := r.state.Volumes.Record(volume)
		hasSecret := volume == request.From || (request.Secret != "" && record.Backup.Secret == request.Secret)

		if node := r.state.Nodes[record.Node]; node != nil && node.Alive() && hasSecret {
			return node.Name
		}
	}

	return ""
}

// Plan works out which volumes a recovery has to restore, and on which node. It changes nothing. It refuses a recovery
// that could result in two copies being used at once, or in an empty volume that nobody has asked for.
func (r Recoveries) Plan(request RecoveryRequest) (RecoveryPlan, error) {
	volumes, jails := r.tiedTo(request.Volume)

	if len(jails) == 0 && len(r.state.Volumes.Nodes(request.Volume)) == 0 {
		request.Node = cmp.Or(request.Node, r.nodeWithRepository(request))
	}

	plan := RecoveryPlan{request: request, jails: jails, Identities: map[string]jailapi.VolumeIdentity{}}
	plan.Epoch = primary.NextEpoch(r.state, volumes...)

	if err := checkNoSplitBrain(r.state, volumes...); err != nil {
		return plan, err
	}

	missing, err := r.findMissing(&plan, volumes)
	if err != nil {
		return plan, err
	}

	if err := r.checkStartEmpty(plan, missing); err != nil {
		return plan, err
	}

	if err := r.checkVersions(jails); err != nil {
		return plan, err
	}

	for _, volume := range missing {
		neverCreated := volume != request.Volume && !r.state.Volumes.HasData(volume)
		waitsForChoice := r.awaitsPromotion(volume)

		if (neverCreated && !waitsForChoice) || slices.Contains(request.StartEmpty, volume) {
			plan.empty = append(plan.empty, volume)
			continue
		}

		source, err := r.sourceOf(volume, jails, request)
		if err != nil {
			return plan, err
		}

		source.optional = neverCreated
		plan.Sources = append(plan.Sources, source)
	}

	plan.Node, err = r.destination(plan.request, jails)

	return plan, err
}

// awaitsPromotion reports whether a volume may be waiting for a restore: it has backup settings and
// is assigned to a live node, but that node has not created it. A node refuses to create an empty
// volume if backups with the same name exist.
func (r Recoveries) awaitsPromotion(volume string) bool {
	record := r.state.Volumes.Record(volume)

	return record.Empty && record.Backup.Secret != "" && r.state.Nodes[record.Node].Alive()
}

// findMissing returns those of the given volumes that have to be restored from backups, and sets
// plan.From to the node that has lost them. The volumes must stay together, so if one belongs on a
// live node, that node becomes the plan's destination.
func (r Recoveries) findMissing(plan *RecoveryPlan, volumes []string) (missing []string, err error) {
	for _, volume := range volumes {
		home := r.state.Nodes[r.state.Volumes.Recorded[volume]]

		switch {
		case home == nil:
			if volume == plan.request.Volume {
				missing = append(missing, volume)
				err = r.requireNoOtherCopy(plan.request)
			}
		case home.Lost:
			plan.From = home.Name
			missing = append(missing, volume)
			err = r.requireIsolated(home)
		case !home.Alive():
			err = errMayWrite(home, volume)
		case Volumes{r.state}.Lost(volume, home.Name), r.awaitsPromotion(volume):
			plan.From = home.Name
			missing = append(missing, volume)
			err = plan.confineTo(home.Name, volume)
		default:
			err = plan.confineTo(home.Name, volume)
		}

		if err != nil {
			return nil, err
		}
	}

	if len(missing) == 0 {
		return nil, jailapi.Conflict.Errorf(
			"volume %s is on node %s, which is Alive: to replace the volume's content, leave out --take-over",
			plan.request.Volume, plan.request.Node)
	}

	return missing, nil
}

// checkStartEmpty validates the list of volumes that the operator wants to start empty instead of restoring them. Each
// name must be a volume that was lost. The list must include every hostPath volume on a lost node, because that
// directory remains on the lost host.
func (r Recoveries) checkStartEmpty(plan RecoveryPlan, missing []string) error {
	known := slices.Clone(missing)

	for _, jail := range plan.jails {
		node := r.state.Nodes[jail.Node]

		for _, volume := range jail.Document.Spec.Volumes {
			if volume.HostPath == "" || node == nil || !node.Lost {
				continue
			}

			known = append(known, volume.Name)

			if !slices.Contains(plan.request.StartEmpty, volume.Name) {
				return jailapi.Conflict.Errorf("volume %s is the directory %s of the lost host: "+
					"to use the same directory on the new host, add --start-empty %[1]s", volume.Name, volume.HostPath)
			}
		}
	}

	for _, volume := range plan.request.StartEmpty {
		if !slices.Contains(known, volume) {
			return jailapi.Invalid.Errorf("volume %s was not lost with %s: leave it out of --start-empty",
				volume, plan.request.Volume)
		}
	}

	return nil
}

// checkVersions returns an error if one of the jails is on a lost node, and its last update was
// rolled back there. The control plane still stores the version that failed, so recovering the jail
// on another node would start that broken version.
func (r Recoveries) checkVersions(jails []*state.Jail) error {
	for _, jail := range jails {
		node := r.state.Nodes[jail.Node]
		if node == nil || !node.Lost || jail.FailedUpdate == "" {
			continue
		}

		service := r.state.Services[jail.Service]

		switch {
		case service == nil:
			return jailapi.Conflict.Errorf("the last update of jail %s was rolled back: delete the jail, "+
				"restore each of its volumes with --secret and --node, and apply a version that works", jail.Name())
		case service.Template == jail.Template:
			return jailapi.Conflict.Errorf("the last update of jail %s was rolled back: first apply a version that works",
				jail.Name())
		}
	}

	return nil
}

// confineTo sets node as the node on which the backups are restored, because the named volume
// already belongs there. It fails if the plan has another destination.
func (p *RecoveryPlan) confineTo(node, volume string) error {
	if p.request.Node != "" && p.request.Node != node {
		return jailapi.Conflict.Errorf("volume %s belongs on node %s, which is Alive: leave out --node", volume, node)
	}

	p.request.Node = node

	return nil
}

func (r Recoveries) requireIsolated(lost *state.Node) error {
	if err := r.monitor.CheckIsolated(lost); err != nil {
		return &NotIsolatedError{jailapi.Conflict.Errorf("%v", err)}
	}

	return nil
}

// A NotIsolatedError refuses a recovery while some nodes may still send traffic to the node that was declared lost.
// They usually drop their routes within seconds, so the caller can retry.
type NotIsolatedError struct{ error }

// Unwrap returns the underlying [jailapi.Conflict] error.
func (e *NotIsolatedError) Unwrap() error { return e.error }

// requireNoOtherCopy refuses a volume that is new to the cluster, but that another node already has.
func (r Recoveries) requireNoOtherCopy(request RecoveryRequest) error {
	_, err := Volumes{r.state}.LocateImport(request.Volume, request.Node)

	return err
}

// sourceOf returns the backup repository from which to restore volume. It uses the credentials
// given in request, or else the backup Secret that one of the jails declares for the volume, or
// else the Secret that was last stored for the volume.
func (r Recoveries) sourceOf(volume string, jails []*state.Jail, request RecoveryRequest) (BackupSource, error) {
	record := r.state.Volumes.Record(volume)
	record.Backup = state.BackupOf(r.state, volume)

	source := BackupSource{Volume: volume, From: volume, Secret: record.Backup.Secret, Values: request.Values, lostID: record.ID}

	if record.Backup.Secret != "" {
		source.Schedule = record.Backup.Jail + "/" + record.Backup.Every
	}

	if !record.Unconfirmed {
		source.identity = record.VolumeIdentity
	}

	for _, jail := range slices.Backward(jails) {
		for _, declared := range jail.Document.Spec.Volumes {
			if declared.Name == volume && declared.Backup.IsSet() {
				source.Secret = declared.Backup.Secret
				source.Schedule = jail.Name() + "/" + declared.Backup.Every
			}
		}
	}

	if volume == request.Volume && cmp.Or(request.From, volume) != volume {
		source.From = request.From
		source.Secret = cmp.Or(state.BackupOf(r.state, request.From).Secret, source.Secret)
		source.Schedule = ""
		source.identity = r.state.Volumes.Record(request.From).VolumeIdentity
	}

	source.Secret = cmp.Or(request.Secret, source.Secret)

	switch {
	case source.Values != nil:
		return source, nil
	case source.Secret != "":
	case len(jails) == 0:
		return source, jailapi.Invalid.Errorf("no jail declares volume %s: name the Secret of its repository with --secret",
			volume)
	default:
		return source, jailapi.Conflict.Errorf("no jail declares a backup for volume %s: "+
			"name its repository with --secret, or discard its data with --start-empty %[1]s", volume)
	}

	values, err := r.state.Secrets.Lookup(source.Secret)
	if err != nil {
		return source, jailapi.Invalid.Errorf("%v", err)
	}

	source.Values = values

	return source, nil
}

// destination chooses the node on which the volumes are restored. That node receives the Secret of the jails' backups,
// so it must be a node on which all of the jails can run.
func (r Recoveries) destination(request RecoveryRequest, jails []*state.Jail) (string, error) {
	if request.Node != "" && r.state.Nodes[request.Node] == nil {
		return "", clusterapi.Missing("node", request.Node)
	}

	if len(jails) == 0 {
		request.Node = cmp.Or(request.Node, onlyNode(r.state))
	}

	if request.Volume == jailapi.AllVolumes && request.Node == "" {
		return "", jailapi.Invalid.Errorf(
			"a node has to read the repository, and will receive the repository's password: choose one with --node")
	}

	if len(jails) == 0 && request.Node == "" {
		return "", jailapi.Invalid.Errorf("no jail declares volume %s: choose a node with --node", request.Volume)
	}

	if len(jails) == 0 {
		return request.Node, nil
	}

	node, reason := scheduler.Group{Jails: jails, Requested: request.Node}.Pick(r.state)
	if node == "" {
		return "", jailapi.NoCapacity.Errorf("%s, for the jails of volume %s", reason, request.Volume)
	}

	return node, nil
}

// Complete records that the plan's node has restored the volumes, and returns the names of the jails that can now start
// there. It fails if the cluster has changed since the plan was made, for example because the lost node has returned.
func (r Recoveries) Complete(restored RecoveryPlan) (jails []string, err error) {
	plan, err := r.confirm(restored)
	if err != nil {
		return nil, err
	}

	relocation := state.Relocation{Node: plan.Node, Empty: plan.empty, Identities: restored.Identities}

	for _, volume := range plan.empty {
		if slices.Contains(plan.request.StartEmpty, volume) {
			relocation.Identities[volume] = newIdentity(r.state, volume)
		}
	}

	for _, source := range plan.Sources {
		relocation.Volumes = append(relocation.Volumes, source.Volume)
	}

	r.state.Relocate(relocation)

	for _, volume := range relocation.Volumes {
		r.state.Events.Record("volume/"+volume, clusterapi.VolumeRecovered, "on %s, from a backup", plan.Node)
	}

	for _, volume := range relocation.Empty {
		r.state.Events.Record("volume/"+volume, clusterapi.VolumeDiscarded, "its jails start on %s with an empty volume",
			plan.Node)
	}

	for _, jail := range plan.jails {
		jails = append(jails, jail.Name())
	}

	return jails, nil
}

// confirm plans a recovery again from the current state, and returns the new plan. It fails if the new plan no longer
// matches the volumes that were restored.
func (r Recoveries) confirm(restored RecoveryPlan) (RecoveryPlan, error) {
	request := restored.request
	request.Node = restored.Node

	changed := jailapi.Conflict.Errorf("volume %s or its jails have changed meanwhile: run the command again",
		request.Volume)

	// If the volumes were restored on their previous node, that node may already report them. A new plan would then
	// find nothing missing, so keep the old plan.
	if restored.From == restored.Node {
		if r.state.Volumes.Recorded[request.Volume] != restored.Node {
			return restored, changed
		}

		_, restored.jails = r.tiedTo(request.Volume)

		return restored, nil
	}

	if from := r.state.Nodes[restored.From]; from != nil && !from.Lost {
		return restored, jailapi.Conflict.Errorf("node %s has returned, so its own volumes remain in use: "+
			"remove the restored copy with keel volume rm %s --node %s --yes", from.Name, request.Volume, restored.Node)
	}

	current, err := r.Plan(request)
	if err != nil {
		return current, err
	}

	sameVolume := func(a, b BackupSource) bool { return a.Volume == b.Volume }
	sameVolumes := slices.EqualFunc(current.Sources, restored.Sources, sameVolume) &&
		slices.Equal(current.empty, restored.empty)

	if current.From != restored.From || !sameVolumes {
		return current, changed
	}

	return current, nil
}
