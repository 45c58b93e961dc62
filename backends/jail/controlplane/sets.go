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

	// The last report of a node may be older than the keel compose down with which an application begins its move.
	poll := wait.Poll{Interval: 50 * time.Millisecond, Timeout: 2 * s.settings.HeartbeatInterval}

	_ = poll.Until(r.Context(), func() (isFree bool, _ error) { // otherwise the checks say why not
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

// A setCheck collects the verdicts of one set.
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

// A documentCheck makes the checks of one kind.
type documentCheck func(*cluster.Cluster) (comparison jailapi.Comparison, refusal error)

// add also checks the Secrets of a workload, and that a new image exists.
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

	// The lock must not outlast the operator's certificate.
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
