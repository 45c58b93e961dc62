package agent

import (
	"bytes"
	"context"
	"io"
	"net/http"

	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/agent/member"
	"github.com/tlspu/keel/backends/jail/manager"
	"github.com/tlspu/keel/backends/jail/volume"
)

// An access checks which jails and volumes the clients of one API listener may use. Root, at the
// agent's Unix socket, may do everything except delete a jail that the cluster would create again.
// The control plane and the other nodes may only use the cluster's jails and volumes, and not those
// that root has created on this host.
//
// The node enforces this itself, because a cluster's operator can read the cluster's keys, and
// could use them to pose as the control plane.
type access struct {
	caller  jailapi.Owner
	manager *manager.Manager
	member  *member.Member // nil on a standalone host
}

func (a *api) accessOf(callers jailapi.Callers) access {
	caller := jailapi.ClusterOwner
	if callers == jailapi.Local {
		caller = jailapi.HostOwner
	}

	return access{caller: caller, manager: a.manager, member: a.member}
}

type accessKey struct{}

// accessFrom returns the access that [access.guard] has stored in the context of a request.
func accessFrom(ctx context.Context) access {
	found, _ := ctx.Value(accessKey{}).(access) // guard sets it for every handler

	return found
}

// guard wraps a handler, and refuses a request if the caller may not touch the jail or the volume in its path.
func (a access) guard(e jailapi.Endpoint, next handler) handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		ctx := context.WithValue(r.Context(), accessKey{}, a)

		// An operation may involve more than the volume in its path, such as the other volumes of a snapshot. This mark
		// makes package volume check the ownership of those volumes too.
		if a.caller == jailapi.ClusterOwner {
			ctx = volume.ForCluster(ctx)
		}

		r = r.WithContext(ctx)

		switch e.Object() {
		case jailapi.JailObject:
			return a.guardJail(e, next, w, r)
		case jailapi.VolumeObject:
			if err := a.checkVolume(ctx, r.PathValue("name")); err != nil {
				return err
			}
		}

		return next(w, r)
	}
}

// guardJail checks that the caller may touch the jail in the request's path, and then calls the next handler. For a
// streamed response, it repeats the check before each write. Otherwise a stream from a jail of the cluster could
// outlast that jail, and go on to read from a new jail to which root has given the same name.
func (a access) guardJail(e jailapi.Endpoint, next handler, w http.ResponseWriter, r *http.Request) error {
	check := func() error { return a.checkJail(e, r.PathValue("name")) }

	// Read the body before the check. Otherwise a caller could pass the check, and then delay the body until the name
	// belongs to another jail.
	body, err := read(w, r)
	if err != nil {
		return err
	}

	r.Body = io.NopCloser(bytes.NewReader(body))

	if err := check(); err != nil {
		return err
	}

	if e.Response == jailapi.Streamed {
		w = checkedWriter{ResponseWriter: w, check: check}
	}

	return next(w, r)
}

func (a access) checkJail(e jailapi.Endpoint, name string) error {
	status, exists := a.manager.StatusOf(name)
	isClusters := exists && a.isClusters(status)

	switch {
	case a.caller == jailapi.ClusterOwner && exists && !isClusters:
		return jailapi.Forbidden.Errorf("jail %s does not belong to the cluster, so only root on its node can use it: "+
			"run the command there with --context-file=", document.Printable(name))
	case a.caller == jailapi.HostOwner && isClusters && e.Pattern == jailapi.DeleteJail:
		return jailapi.Conflict.Errorf("jail %s belongs to the cluster: delete it through the control plane, "+
			"with --context-file", name)
	default:
		return nil
	}
}

func (a access) checkVolume(ctx context.Context, name string) error {
	if a.caller == jailapi.HostOwner {
		return nil
	}

	return a.manager.Volumes.Owners.Check(ctx, a.caller, name)
}

func (a access) isClusters(status jailapi.JailStatus) bool {
	return a.member != nil && a.member.Owns(status)
}

// hides reports whether a jail must be omitted from a list, because the caller may not read it.
func (a access) hides(jail string) bool {
	if a.caller == jailapi.HostOwner {
		return false
	}

	status, exists := a.manager.StatusOf(jail)

	return !exists || !a.isClusters(status)
}

// A checkedWriter repeats the access check before each write, because a stream such as keel logs -f can stay open
// indefinitely.
type checkedWriter struct {
	http.ResponseWriter

	check func() error
}

func (w checkedWriter) Write(p []byte) (int, error) {
	if err := w.check(); err != nil {
		return 0, err
	}

	return w.ResponseWriter.Write(p)
}

// Unwrap lets an http.ResponseController flush the response.
func (w checkedWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }
