package controlplane

import (
	"context"
	"io"
	"net/http"
	"slices"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/controlplane/cluster"
	"github.com/tlspu/keel/backends/jail/internal/application"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/wait"
)

func readSet(r *request) (*jailapi.Set, error) {
	body, err := io.ReadAll(http.MaxBytesReader(r.w, r.Body, jailapi.MaxSetSize))
	if err != nil {
		return nil, jailapi.Invalid.Errorf("read the request: %v", err)
	}

	return jailapi.ReadSet(body)
}

func (s *server) checkSet(r *request) (any, error) {
	set, err := readSet(r)
	if err != nil {
		return nil, err
	}

	// An application moves from a host into the cluster with keel compose down, followed by keel compose up. The node's
	// last report may still list the local jails that were just removed, so wait for a newer report.
	poll := wait.Poll{Interval: 50 * time.Millisecond, Timeout: 2 * s.settings.HeartbeatInterval}

	_ = poll.Until(r.Context(), func() (isFree bool, _ error) { // after a timeout, the checks report the conflict
		r.peek(func(c *cluster.Cluster) { isFree = !slices.ContainsFunc(set.Services, c.Services().RunsLocally) })

		return isFree, nil
	})

	check := setCheck{request: *r, forwarder: s.forwarder(), set: set, verdicts: []jailapi.Verdict{}}

	for _, doc := range set.Jails {
		check.jail(doc)
	}

	for _, doc := range set.Services {
		check.service(doc)
	}

	return check.verdicts, nil
}

// A setCheck is the dry run of a set of documents. It collects one result for each Jail and Service, which says whether
// the document would be accepted and what it would change.
type setCheck struct {
	request   request
	forwarder forwarder
	set       *jailapi.Set
	verdicts  []jailapi.Verdict
}

func (s *setCheck) jail(doc *apijail.Jail) {
	object := application.Of(doc)

	s.add(object, func(c *cluster.Cluster) (jailapi.Comparison, error) {
		err := c.Jails().DryRun(doc, s.request.node, slices.Contains(s.set.Recreate, object.ID()))

		comparison := compareJail(c, doc, err)
		if status, _ := c.Jails().Get(object.Name); s.set.Start && status.Phase == jailapi.Stopped {
			comparison.Steps = append(comparison.Steps, jailapi.Step{Text: "run it again", Result: report.Changed})
		}

		return comparison, err
	})
}

func (s *setCheck) service(doc *apijail.Service) {
	s.add(application.Of(doc), func(c *cluster.Cluster) (jailapi.Comparison, error) {
		err := c.Services().Check(doc, s.set.Leaving...)

		return compareService(c, doc, err), err
	})
}

// refusesRepeats reports whether a version that has failed needs --retry. That applies to keel compose up, which a CI
// job runs for every commit. It applies neither to a preview, nor to keel apply.
func (s *setCheck) refusesRepeats() bool { return s.set.Start && !s.set.Retry && !s.set.Compare }

// A documentCheck runs the checks that are specific to a Jail or a Service. It returns how the document differs from
// the stored one, and why the document would be refused.
type documentCheck func(*cluster.Cluster) (comparison jailapi.Comparison, refusal error)

// add runs the given check on a workload, and records the verdict. It also checks the workload's Secrets, and that its
// image can be resolved.
func (s *setCheck) add(object application.Object, check documentCheck) {
	verdict := jailapi.Verdict{ID: object.ID()}

	var storedImage clusterapi.Image
	var err error

	s.request.peek(func(c *cluster.Cluster) {
		_, storedImage = storedWorkload(c, object)

		verdict.Comparison, err = check(c)
		if err == nil {
			err = c.Secrets().Check(object.Spec, s.set.Secrets)
		}
	})

	if err == nil {
		var image clusterapi.ResolvedImage

		image, err = s.forwarder.imageOf(s.request, object, slices.Contains(s.set.Recreate, object.ID()), s.set.Secrets...)
		verdict.ImageVolumes = image.Volumes

		if service, ok := object.Document.(*apijail.Service); ok && err == nil {
			s.request.peek(func(c *cluster.Cluster) {
				verdict.Warning = c.Services().Warning(service, image.Image)
				err = c.Services().CheckAdoption(service, image.Volumes)

				if err == nil && s.refusesRepeats() {
					err = c.Services().CheckRepeat(service, image.Image, s.set.Secrets)
				}
			})
		}

		if len(verdict.Comparison.Steps) == 0 && image.Image != storedImage {
			verdict.Comparison.Steps = []jailapi.Step{{Text: "update it to " + image.Ref, Result: report.Changed}}
		}
	}

	verdict.Refusal = report.OneLine(err)
	verdict.Reason = jailapi.ReasonOf(err)
	s.verdicts = append(s.verdicts, verdict)
}

func lockApplication(r *request) (any, error) {
	held, release := context.WithCancel(r.ctx)
	defer release()

	// Check every second, so that the lock is released when the operator's certificate is revoked or replaced.
	go func() {
		for wait.Sleep(held, time.Second) == nil {
			if r.cluster.Identities().Authenticate(r.peer) != nil {
				release()
			}
		}
	}()

	return nil, r.applications.Serve(held, r.w, r.Request)
}

func scaleService(r *request) (any, error) {
	var scale clusterapi.ScaleRequest
	if err := r.decode(&scale, maxDocument); err != nil {
		return nil, err
	}

	return modify(r, func(c *cluster.Cluster) (bool, error) { return c.Services().Scale(r.name, scale.Replicas) })
}
