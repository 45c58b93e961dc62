package agent

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/document"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/image"
	"github.com/tlspu/keel/backends/jail/member"
	"github.com/tlspu/keel/backends/jail/restic"
	"github.com/tlspu/keel/backends/jail/supervisor"
	"github.com/tlspu/keel/backends/jail/volumefs"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/wait"
)

// An api serves the node API.
type api struct {
	log      *slog.Logger
	manager  *jail.Manager
	member   *member.Member // nil on a standalone host
	drv      driver.Driver
	runs     *supervisor.Supervisor
	images   *image.Store
	now      func() time.Time
	timeout  time.Duration // for handling one request
	commands sync.RWMutex  // read-locked by each exec, write-locked at shutdown
}

type request struct {
	name      string
	body      []byte
	recreate  bool
	replacing []string
}

// An endpoint handles a request for the named object. reasonOf maps its error to an HTTP
// status.
type endpoint func(ctx context.Context, r request) (status int, response any, err error)

// shared returns the endpoints that neither stream nor destroy data.
func (a *api) shared() *http.ServeMux {
	endpoints := map[string]endpoint{
		jailapi.PutJail:      a.put,
		jailapi.GetJails:     a.list,
		jailapi.GetJail:      a.get,
		jailapi.DeleteJail:   a.remove,
		jailapi.DiffJail:     a.diff,
		jailapi.GetVolumes:   a.volumes,
		jailapi.GetVolume:    a.volume,
		jailapi.GetSnapshots: a.listSnapshots,
		jailapi.GetImages:    a.listImages,
		jailapi.GetUsage:     a.usage,
		jailapi.PutSecret:    a.putSecret,
		jailapi.DiffSecret:   a.diffSecret,
		jailapi.GetSecrets:   a.listSecrets,
		jailapi.GetSecret:    a.getSecret,
		jailapi.StopJail:     a.control(a.manager.Stop),
		jailapi.StartJail:    a.control(a.manager.Start),
		jailapi.RestartJail:  a.control(a.manager.Restart),
	}

	mux := http.NewServeMux()
	for pattern, e := range endpoints {
		mux.HandleFunc(pattern, a.handle(e))
	}

	patterns := []string{
		"PUT /jails/{name}/replicate-to",
		"GET /replica-targets/{name}",
		"POST /replicas/{name}/force-repin",
		"POST /backup/{name}",
		"POST /restore/{name}",
	}
	for _, pattern := range patterns {
		mux.HandleFunc(pattern, a.always(jailapi.NotImplemented,
			"this version of keel does not replicate volumes, and has its backups below /volumes"))
	}

	mux.HandleFunc("/", a.always(jailapi.NotFound, "the jail agent has no such endpoint"))
	return mux
}

// always returns a handler that always fails with the given status.
func (a *api) always(reason jailapi.Reason, why string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		a.sendError(w, r, reason.Errorf("%s %s: %s", r.Method, document.Printable(r.URL.Path), why))
	}
}

// local returns all endpoints. Those that run commands, print output or destroy data are
// added here. They end with ctx.
func (a *api) local(ctx context.Context) http.Handler {
	mux := http.NewServeMux()
	mux.Handle("/", a.shared())
	mux.HandleFunc(jailapi.DeleteVolume, a.handle(a.removeVolume))
	mux.HandleFunc(jailapi.DeleteSecret, a.handle(a.removeSecret))
	mux.HandleFunc(jailapi.Shutdown, a.handle(a.shutdown))

	mux.HandleFunc(jailapi.DeleteImage, a.handle(a.removeImage))
	mux.HandleFunc(jailapi.PruneImages, a.handle(a.pruneImages))
	mux.HandleFunc(jailapi.PullImage, a.pullImage)
	mux.HandleFunc(jailapi.ImportImage, a.importImage)
	mux.HandleFunc(jailapi.GetLogs, func(w http.ResponseWriter, r *http.Request) { a.logs(ctx, w, r) })
	mux.HandleFunc(jailapi.ExecJail, func(w http.ResponseWriter, r *http.Request) { a.exec(ctx, w, r) })

	for pattern, handler := range a.copyEndpoints() {
		mux.HandleFunc(pattern, handler)
	}

	return mux
}

// handle returns a handler that sends the result of an endpoint.
func (a *api) handle(e endpoint) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		body, err := read(w, r)
		if err != nil {
			a.sendError(w, r, err)
			return
		}

		ctx, cancel := context.WithTimeout(r.Context(), a.timeout)
		defer cancel()

		query := r.URL.Query()

		status, response, err := e(ctx, request{
			name:      r.PathValue("name"),
			body:      body,
			recreate:  query.Get("recreate") == "true",
			replacing: query[jailapi.Replacing],
		})
		if err != nil {
			a.sendError(w, r, err)
			return
		}

		a.send(w, r, status, response)
	}
}

func (a *api) send(w http.ResponseWriter, r *http.Request, status int, body any) {
	kind := jailapi.Accepted(r.Header.Get("Accept"))
	text, err := jailapi.Marshal(body, kind)
	if err != nil {
		a.log.Error("cannot encode the response", "err", err)
		status = http.StatusInternalServerError
		text = nil
	}

	w.Header().Set("Content-Type", kind)
	w.WriteHeader(status)
	_, _ = w.Write(text) // the client may be gone
}

// sendError sends an error.
func (a *api) sendError(w http.ResponseWriter, r *http.Request, err error) {
	a.send(w, r, int(reasonOf(err)), jailapi.Error{Message: err.Error()})
}

// reasonOf is [jailapi.ReasonOf], and also classifies the errors of archives, registries, restic and validation.
func reasonOf(err error) jailapi.Reason {
	switch {
	case errors.Is(err, volumefs.ErrBadArchive):
		return jailapi.Invalid
	case errors.As(err, new(*image.PullError)), errors.Is(err, restic.ErrFailed):
		return jailapi.UpstreamFailed
	case errors.As(err, new(*apijail.ImmutableError)):
		return jailapi.Conflict
	default:
		return jailapi.ReasonOf(err)
	}
}

// maxBody is the maximum size of a document.
const maxBody = 256 << 10

// read returns the body of a request.
func read(w http.ResponseWriter, r *http.Request) ([]byte, error) {
	text, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxBody))
	if large := (*http.MaxBytesError)(nil); errors.As(err, &large) {
		return nil, jailapi.TooLarge.Errorf("the document is larger than %d KiB", maxBody>>10)
	}

	if err != nil {
		return nil, jailapi.Invalid.Errorf("the request is incomplete: %v", err)
	}

	return text, nil
}

// readJail reads the document of the named jail.
func readJail(name string, body []byte) (*apijail.Jail, error) {
	v, err := document.ReadOne(body)
	if err == nil && v == nil {
		err = errors.New("the document is empty")
	}

	var j *apijail.Jail
	if err == nil {
		j, err = apijail.Read(v)
	}
	if err == nil && j.Metadata.Labels[clusterapi.ClusterLabel] != "" {
		err = errors.New("metadata.labels: only a control plane sets " + clusterapi.ClusterLabel)
	}
	if err == nil && j.Metadata.Name != name {
		err = fmt.Errorf("metadata.name: is %s, but the request is for jail %s", j.Metadata.Name, document.Quote(name))
	}
	if err != nil {
		return nil, jailapi.Invalid.Errorf("%v", err)
	}

	return j, nil
}

func (a *api) put(ctx context.Context, r request) (int, any, error) {
	j, err := readJail(r.name, r.body)
	if err != nil {
		return 0, nil, err
	}

	res, err := a.manager.Apply(ctx, j, r.recreate)
	return a.applied(ctx, r.name, res, err)
}

// control returns the endpoint for stopping, starting or restarting a jail.
func (a *api) control(do func(context.Context, string) (drift.Result, error)) endpoint {
	return func(ctx context.Context, r request) (int, any, error) {
		if _, err := a.known(r.name); err != nil {
			return 0, nil, err
		}

		res, err := do(ctx, r.name)
		return a.applied(ctx, r.name, res, err)
	}
}

func (a *api) shutdown(ctx context.Context, _ request) (int, any, error) {
	return http.StatusOK, struct{}{}, unlessBusy(ctx, a.manager.Shutdown(ctx))
}

// applied returns the response to a change of a jail.
func (a *api) applied(ctx context.Context, name string, res drift.Result, err error) (int, any, error) {
	if err != nil {
		return 0, nil, unlessBusy(ctx, err)
	}

	applied := jailapi.Applied{Changed: res.Changed, Steps: jail.Steps(res, false)}
	if now := a.find(name); now != nil {
		applied.JailStatus = *now
	}

	if res.Err != nil {
		return http.StatusAccepted, applied, nil
	}

	return http.StatusOK, applied, nil
}

// unlessBusy returns the error of a request, with status 503 if the agent did not begin
// with it.
func unlessBusy(ctx context.Context, err error) error {
	why := ""
	switch {
	case errors.Is(err, drift.ErrStopped):
		why = "shutting down"
	case errors.Is(err, context.DeadlineExceeded) && ctx.Err() != nil:
		why = "busy with this jail"
	default:
		return err
	}

	return jailapi.Unavailable.Errorf("the jail agent is %s, and has changed nothing: try again", why)
}

func (a *api) list(context.Context, request) (int, any, error) {
	return http.StatusOK, a.manager.Status(), nil
}

func (a *api) usage(ctx context.Context, _ request) (int, any, error) {
	return http.StatusOK, a.manager.Usage.Measure(ctx), nil
}

// find returns the status of a jail, or nil.
func (a *api) find(name string) *jailapi.JailStatus {
	if status, exists := a.manager.StatusOf(name); exists {
		return &status
	}

	return nil
}

// known returns the status of a jail, or an error.
func (a *api) known(name string) (*jailapi.JailStatus, error) {
	if now := a.find(name); now != nil {
		return now, nil
	}
	return nil, noJail(name)
}

func noJail(name string) error {
	return jailapi.NotFound.Errorf("there is no jail %s: keel get jails lists them", document.Quote(name))
}

func (a *api) get(_ context.Context, r request) (int, any, error) {
	now, err := a.known(r.name)
	return http.StatusOK, now, err
}

// remove waits until the command has exited and the jail is gone, or ctx is done.
func (a *api) remove(ctx context.Context, r request) (int, any, error) {
	now := a.find(r.name)
	if now != nil && a.member != nil && a.member.Owns(*now) {
		return 0, nil, jailapi.Conflict.Errorf("jail %s belongs to the cluster: delete it with --context-file", r.name)
	}

	res, err := a.manager.Delete(ctx, r.name)
	if errors.Is(err, driver.ErrNotFound) {
		return 0, nil, noJail(r.name)
	}
	if err != nil {
		return 0, nil, unlessBusy(ctx, err)
	}

	for {
		waiting, ok := errors.AsType[*drift.Wait](res.Err)
		if !ok || wait.Sleep(ctx, waiting.Until.Sub(a.now())) != nil {
			break
		}

		res, err = a.manager.Continue(ctx, r.name)
		if err != nil {
			res.Err = err // its status reports whether it is gone
		}
	}

	if now := a.find(r.name); res.Err != nil && now != nil && now.Record.Deleting {
		return http.StatusAccepted, now, nil
	}

	return http.StatusOK, struct{}{}, nil
}

func (a *api) diff(ctx context.Context, r request) (int, any, error) {
	j, err := readJail(r.name, r.body)
	if err != nil {
		return 0, nil, err
	}

	c, err := a.manager.Compare(ctx, j, r.recreate)
	return http.StatusOK, c, err
}

func (a *api) volumes(ctx context.Context, _ request) (int, any, error) {
	all, err := a.manager.Volumes(ctx)
	return http.StatusOK, all, err
}

func (a *api) volume(ctx context.Context, r request) (int, any, error) {
	all, err := a.manager.Volumes(ctx)
	if err != nil {
		return 0, nil, err
	}

	i := slices.IndexFunc(all, func(v jailapi.Volume) bool { return v.Name == r.name })
	if i < 0 {
		return 0, nil, jailapi.NotFound.Errorf("there is no volume %s: keel get volumes lists them", document.Quote(r.name))
	}

	return http.StatusOK, all[i], nil
}

func (a *api) removeVolume(ctx context.Context, r request) (int, any, error) {
	return http.StatusOK, struct{}{}, unlessBusy(ctx, a.manager.DeleteVolume(ctx, r.name))
}
