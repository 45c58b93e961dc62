package controlplane

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/url"
	"strconv"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/controlplane/cluster"
	"github.com/tlspu/keel/core/wait"
)

const (
	// isolationTimeout is how long a recovery waits for the other nodes to drop their routes to a lost node.
	isolationTimeout = 15 * time.Second

	maxBackupList = 32 << 20 // in bytes
)

func recoveryRequest(r *request) (cluster.RecoveryRequest, error) {
	query := r.URL.Query()

	var values apijail.SecretData

	// Do not return the decoder's error, because it could quote a secret value.
	if err := json.NewDecoder(io.LimitReader(r.Body, maxDocument)).Decode(&values); err != nil && !errors.Is(err, io.EOF) {
		return cluster.RecoveryRequest{}, jailapi.Invalid.Errorf("the body is not the content of a Secret")
	}

	return cluster.RecoveryRequest{
		RestoreOptions: jailapi.ParseRestoreOptions(query),
		Volume:         r.name,
		Node:           r.node,
		Secret:         query.Get("secret"),
		StartEmpty:     query["startEmpty"],
		Values:         values,
	}, nil
}

// listBackups lists the backups of a volume. It normally asks the volume's node. If that node is dead or has lost the
// volume, it has a node search the repository instead.
func (f forwarder) listBackups(r *request) (any, error) {
	var isGone bool

	r.peek(func(c *cluster.Cluster) {
		volume, _ := c.Volumes().Get(r.name) // an unknown volume has an empty Node
		home, _ := c.Nodes().Get(volume.Node)

		isGone = home.Status == clusterapi.Dead || c.Volumes().Lost(r.name, home.Name)
	})

	if isGone {
		return f.findBackups(r)
	}

	return f.forwardToVolume(jailapi.GetBackups)(r)
}

func (f forwarder) findBackups(r *request) (any, error) {
	wanted, err := recoveryRequest(r)
	if err != nil {
		return nil, err
	}

	var node string
	var source cluster.BackupSource

	r.peek(func(c *cluster.Cluster) { node, source, err = c.Recoveries().Locate(wanted) })

	if err != nil {
		return nil, err
	}

	return askAboutVolume[[]jailapi.Backup](f, r, node, jailapi.FindBackups, source, url.Values{})
}

func (f forwarder) restoreBackup(r *request) (any, error) {
	wanted, err := recoveryRequest(r)
	if err != nil {
		return nil, err
	}

	var node string
	var source cluster.BackupSource

	r.peek(func(c *cluster.Cluster) { node, source, err = c.Recoveries().InPlace(wanted) })

	ids := r.URL.Query()["backup"]

	switch {
	case err != nil:
		return nil, err
	case node == "":
		return f.recoverVolume(r, wanted, ids)
	case len(ids) > 1 || len(wanted.StartEmpty) > 0:
		return nil, jailapi.Invalid.Errorf("volume %s is not lost: specify only one backup, and leave out --start-empty",
			r.name)
	}

	result, err := askAboutVolume[jailapi.Recovered](f, r, node, jailapi.RestoreBackup, source, wanted.Query(ids...))
	result.Node = node

	return result, err
}

// chooseBackups returns the backup to restore for each volume of the plan. The caller passes the IDs of the backups
// that the operator has named, if any.
func (f forwarder) chooseBackups(r *request, plan *cluster.RecoveryPlan, ids []string) (chosen []jailapi.Backup, err error) {
	available := map[string][]jailapi.Backup{}

	for _, source := range plan.Sources {
		listed := source
		listed.Volume = source.From

		// With one volume and one ID, search the backups of all volumes, because an ID alone identifies a backup.
		if len(plan.Sources) == 1 && len(ids) == 1 && source.From == source.Volume {
			listed.Volume = jailapi.AllVolumes
		}

		available[source.From], err = askAboutVolume[[]jailapi.Backup](f, r, plan.Node, jailapi.FindBackups, listed, url.Values{})
		if err != nil {
			return nil, err
		}
	}

	return plan.Choose(available, ids)
}

// recoverVolume restores a lost volume, and the volumes that belong with it, from backups. It changes the cluster's
// state only after the destination node has all the data.
func (f forwarder) recoverVolume(r *request, wanted cluster.RecoveryRequest, ids []string) (any, error) {
	var plan cluster.RecoveryPlan

	err := doOnceIsolated(r, func(c *cluster.Cluster) (err error) {
		plan, err = c.Recoveries().Plan(wanted)
		return err
	})
	if err != nil {
		return nil, err
	}

	chosen, err := f.chooseBackups(r, &plan, ids)
	if err != nil {
		return nil, err
	}

	result := jailapi.Recovered{Node: plan.Node}

	for i, source := range plan.Sources {
		query := plan.Options(source, chosen[i]).Query(chosen[i].ID)
		query.Set("epoch", strconv.FormatUint(plan.Epoch, 10))

		one, err := askAboutVolume[jailapi.Recovered](f, r, plan.Node, jailapi.RestoreBackup, source, query)
		if err != nil {
			return nil, err
		}

		for _, restored := range one.Volumes {
			result.Volumes = append(result.Volumes, restored)
			plan.Identities[source.Volume] = restored.Identity
		}
	}

	err = doOnceIsolated(r, func(c *cluster.Cluster) (err error) {
		result.Jails, err = c.Recoveries().Complete(plan)
		return err
	})

	return result, err
}

// doOnceIsolated runs a step of a recovery. It repeats the step for up to isolationTimeout while some node has not
// confirmed that it has no route to the lost node. That happens just after the node was declared lost, and again
// whenever an agent restarts or the cluster's routes change.
func doOnceIsolated(r *request, step func(*cluster.Cluster) error) (err error) {
	poll := wait.Poll{Interval: 100 * time.Millisecond, Timeout: isolationTimeout}

	_ = poll.Until(r.Context(), func() (bool, error) { // after a timeout, err says what is still missing
		err = r.do(step)

		return !errors.As(err, new(*cluster.NotIsolatedError)), nil
	})

	return err
}

// askAboutVolume sends a node a request about source.Volume, and decodes the JSON response. The request includes the
// Secret of the volume's backup repository, if source has one.
func askAboutVolume[T any](
	f forwarder, r *request, node, pattern string, source cluster.BackupSource, query url.Values,
) (response T, err error) {
	query.Set("secret", source.Secret)

	forwarded := *r
	forwarded.Request = r.Clone(r.Context())
	forwarded.URL.RawQuery = query.Encode()

	res, err := f.sendToNode(&forwarded, node, pattern, source.Volume, []byte(compact(source.Values)))
	if err != nil {
		return response, err
	}
	defer res.Body.Close() //nolint:errcheck // read-only

	if err := json.NewDecoder(io.LimitReader(res.Body, maxBackupList)).Decode(&response); err != nil {
		return response, fmt.Errorf("read the response of node %s: %w", node, err)
	}

	return response, nil
}
