package controlplane

import (
	"cmp"
	"errors"
	"io"
	"net/http"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/document"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/controlplane/cluster"
	"github.com/tlspu/keel/backends/jail/internal/application"
	"github.com/tlspu/keel/backends/jail/internal/docdiff"
)

// readDocument parses the document in the body of a request. The document's name must match the name in the path.
func readDocument[T any](r *request, read func(*document.Value) (*T, error)) (*T, error) {
	value, err := parseBody(r)
	if err != nil {
		return nil, jailapi.Invalid.Errorf("%v", err)
	}

	doc, err := read(value)
	if err != nil {
		return nil, jailapi.Invalid.Errorf("%v", err)
	}

	if value.Get("metadata").Get("name").Text != r.name {
		return nil, jailapi.Invalid.Errorf("metadata.name: must be %q, as in the request's path", r.name)
	}

	const maxExpanded = 2 * maxDocument // expanded YAML aliases and JSON escapes could exceed etcd's limit
	if len(compact(doc)) > maxExpanded {
		return nil, jailapi.TooLarge.Errorf("the expanded document is larger than %d KiB", maxExpanded>>10)
	}

	return doc, nil
}

func parseBody(r *request) (*document.Value, error) {
	data, err := io.ReadAll(http.MaxBytesReader(r.w, r.Body, maxDocument))
	if err != nil {
		return nil, err
	}

	value, err := document.ReadOne(data)
	if err == nil && value == nil {
		return nil, errors.New("the document is empty")
	}

	return value, err
}

func (r *request) recreate() bool { return r.URL.Query().Get("recreate") == "true" }

func (s *server) putJail(r *request) (any, error) {
	doc, err := readDocument(r, apijail.Read)
	if err != nil {
		return nil, err
	}

	// Check the document first, so that no node is asked to resolve the image of a document that will be rejected.
	r.peek(func(c *cluster.Cluster) { err = c.Jails().Check(doc, r.node, r.recreate()) })

	if err != nil {
		return nil, err
	}

	image, err := s.forwarder().imageOf(*r, application.Of(doc), r.recreate())
	if err != nil {
		return nil, err
	}

	var applied jailapi.Applied
	err = r.do(func(c *cluster.Cluster) (err error) {
		c.Journal().Fence()

		applied.Changed, err = c.Jails().Apply(doc, image.Image, r.node, r.recreate())
		if err != nil {
			return err
		}

		moveTag(c, application.Of(doc), image)

		if !applied.Changed && r.URL.Query().Get(jailapi.Start) == "true" {
			applied.Changed = c.Jails().RunAgain(r.name)
		}

		applied.JailStatus, err = c.Jails().Get(r.name)

		return err
	})

	r.status = http.StatusAccepted

	return applied, err
}

func deleteJail(r *request) (any, error) {
	return query(r, func(c *cluster.Cluster) (any, error) {
		if err := c.Jails().Delete(r.name, r.node); err != nil {
			return nil, err
		}

		if status, err := c.Jails().Get(r.name); err == nil {
			r.status = http.StatusAccepted
			return status, nil
		}

		return struct{}{}, nil
	})
}

func (s *server) putService(r *request) (any, error) {
	doc, err := readDocument(r, apijail.ReadService)
	if err != nil {
		return nil, err
	}

	object := application.Of(doc)

	image, err := s.forwarder().imageOf(*r, object, r.recreate())
	if err != nil {
		return nil, err
	}

	return modify(r, func(c *cluster.Cluster) (bool, error) {
		// Look the digest up again, because a rollback or a restart may have changed it since the call to imageOf.
		if current, isKnown := knownImage(c, object); isKnown && !r.recreate() {
			image = current
		}

		changed, err := c.Services().Apply(doc, image.Image)
		if err != nil {
			return false, err
		}

		moveTag(c, object, image)

		if r.URL.Query().Get(jailapi.NewRoot) == "true" {
			return c.Services().Restart(r.name, object.Spec.Image, image.Image)
		}

		return changed, nil
	})
}

func (s *server) restartService(r *request) (any, error) {
	var stored apijail.Service
	r.peek(func(c *cluster.Cluster) { stored, _ = c.Services().Stored(r.name) })

	ref := stored.Spec.Template.Image
	if ref == "" {
		return nil, clusterapi.Missing("service", r.name)
	}

	image, err := s.forwarder().inspect(r, &stored.Spec.Template, "")
	if err != nil {
		return nil, err
	}

	return modify(r, func(c *cluster.Cluster) (bool, error) {
		changed, err := c.Services().Restart(r.name, ref, image.Image)
		if err == nil {
			moveTag(c, application.Of(&stored), image)
		}

		return changed, err
	})
}

func undoService(r *request) (any, error) {
	var undo clusterapi.UndoRequest
	if err := r.decode(&undo, maxDocument); err != nil {
		return nil, err
	}

	return modify(r, func(c *cluster.Cluster) (bool, error) {
		return c.Services().Undo(r.name, undo.Revision)
	})
}

func diffJail(r *request) (any, error) {
	doc, err := readDocument(r, apijail.Read)
	if err != nil {
		return nil, err
	}

	return query(r, func(c *cluster.Cluster) (any, error) {
		comparison := compareJail(c, doc, c.Jails().DryRun(doc, r.node, r.recreate()))

		// Compare the node too. The document does not name it, so a jail that is not on the node given by --node would
		// otherwise look unchanged.
		if status, _ := c.Jails().Get(doc.Metadata.Name); r.node != "" && status.Node != "" {
			path := []string{"node"}

			comparison.Declared = append(comparison.Declared, jailapi.Field{Path: path, Value: r.node})
			comparison.Observed = append(comparison.Observed, jailapi.Field{Path: path, Value: status.Node})
		}

		return comparison, nil
	})
}

func compareJail(c *cluster.Cluster, doc *apijail.Jail, conflict error) jailapi.Comparison {
	stored, _ := c.Jails().Stored(doc.Metadata.Name)
	status, missing := c.Jails().Get(doc.Metadata.Name)

	return docdiff.Compare(doc, stored, missing == nil, jailConverged(status), conflict)
}

// jailConverged returns whether a jail has converged: it is ready, or it is a job that has succeeded, and it reports no
// failure. The result is unknown if the jail's phase is unknown.
func jailConverged(status jailapi.JailStatus) jailapi.Field {
	if status.Phase == jailapi.Unknown {
		return jailapi.Field{
			Unknown: cmp.Or(status.Message, status.LastError, "the node has not observed the jail yet"),
		}
	}

	finished := status.HasSucceeded()
	hasFailed := status.LastError != "" || status.FailedUpdate != ""

	return jailapi.Field{Value: (status.Ready || finished) && !hasFailed}
}

func diffService(r *request) (any, error) {
	doc, err := readDocument(r, apijail.ReadService)
	if err != nil {
		return nil, err
	}

	return query(r, func(c *cluster.Cluster) (any, error) {
		return compareService(c, doc, c.Services().Check(doc)), nil
	})
}

func compareService(c *cluster.Cluster, doc *apijail.Service, conflict error) jailapi.Comparison {
	stored, _ := c.Services().Stored(doc.Metadata.Name)
	status, missing := c.Services().Get(doc.Metadata.Name)

	return docdiff.Compare(doc, stored, missing == nil, jailapi.Field{Value: status.Converged}, conflict)
}
