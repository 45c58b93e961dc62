package ingress

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/document"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/internal/docdiff"
	"github.com/tlspu/keel/backends/jail/manager"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/statefile"
	"github.com/tlspu/keel/core/wait"
)

const standaloneFile = "/ingresses.json"

func standaloneFormat() statefile.Format { return statefile.Format{Version: 1, MaxSize: 16 << 20} }

// standaloneRecord is the content of standaloneFile. It may have private keys.
type standaloneRecord struct {
	Generation uint64                                  `json:"generation"` // of the last change; 0: there never was an Ingress
	Ingresses  map[string]clusterapi.IngressAssignment `json:"ingresses"`
}

// Standalone takes the place of a control plane on a single host: it stores Ingresses, whose backends are jails, and
// assigns them to the Controller. It is safe for concurrent use.
type Standalone struct {
	files *host.Tree
	wake  wait.Signal

	mu sync.Mutex // held while the file is being changed

	node *Controller // see KeepServing; may be nil
}

// OpenStandalone returns the store for the Ingresses of a single host. It does no I/O. files is the agent's state
// directory.
func OpenStandalone(files *host.Tree) *Standalone {
	return &Standalone{files: files, wake: wait.NewSignal()}
}

func (s *Standalone) load() (standaloneRecord, error) {
	var record standaloneRecord

	if err := standaloneFormat().Load(s.files, standaloneFile, &record); err != nil && !statefile.IsMissing(err) {
		return record, err
	}

	for name, stored := range record.Ingresses {
		if stored.Ingress == nil {
			return record, fmt.Errorf("%s in the state directory lacks the document of %s", standaloneFile, name)
		}
	}

	if record.Ingresses == nil {
		record.Ingresses = map[string]clusterapi.IngressAssignment{}
	}

	return record, nil
}

func (s *Standalone) save(ctx context.Context, record standaloneRecord) error {
	defer s.wake.Notify()

	return standaloneFormat().Save(ctx, s.files, standaloneFile, record, host.Attr{})
}

// checkHosts fails if another Ingress has one of the hosts of a document.
func (r standaloneRecord) checkHosts(doc *apijail.Ingress) error {
	for _, name := range slices.Sorted(maps.Keys(r.Ingresses)) {
		if err := doc.CheckHostsAgainst(r.Ingresses[name].Ingress); err != nil {
			return jailapi.Conflict.Errorf("%v", err)
		}
	}

	return nil
}

// compare compares a document with the stored one.
func (r standaloneRecord) compare(doc *apijail.Ingress, ready bool) jailapi.Comparison {
	stored, exists := r.Ingresses[doc.Metadata.Name]
	old := cmp.Or(stored.Ingress, &apijail.Ingress{})
	converged := jailapi.Field{Value: ready}

	return docdiff.Compare(docdiff.WithoutPEM(*doc), docdiff.WithoutPEM(*old), exists, converged, r.checkHosts(doc))
}

// Apply stores a valid Ingress.
func (s *Standalone) Apply(ctx context.Context, doc *apijail.Ingress) (changed bool, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	record, err := s.load()
	if err != nil {
		return false, err
	}

	if err := record.checkHosts(doc); err != nil {
		return false, err
	}

	if len(record.compare(doc, true).Steps) == 0 {
		return false, nil
	}

	record.Generation++
	record.Ingresses[doc.Metadata.Name] = clusterapi.IngressAssignment{Generation: record.Generation, Ingress: doc}

	return true, s.save(ctx, record)
}

// Delete removes an Ingress. It is listed until nginx no longer serves it.
func (s *Standalone) Delete(ctx context.Context, name string) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	record, err := s.load()
	if err != nil {
		return err
	}

	if _, exists := record.Ingresses[name]; !exists {
		return noIngress(name)
	}

	delete(record.Ingresses, name)

	return s.save(ctx, record)
}

// OfApplication returns the Ingresses of an application, sorted by name.
func (s *Standalone) OfApplication(application string) (docs []*apijail.Ingress, err error) {
	record, err := s.load()

	for _, name := range slices.Sorted(maps.Keys(record.Ingresses)) {
		if doc := record.Ingresses[name].Ingress; err == nil && doc.Metadata.Application() == application {
			docs = append(docs, doc)
		}
	}

	return docs, err
}

// Restore replaces all Ingresses of an application in one step. It changes nothing if another application has taken
// one of their names or hosts meanwhile.
func (s *Standalone) Restore(ctx context.Context, application string, docs []*apijail.Ingress) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	record, err := s.load()
	if err != nil {
		return err
	}

	before := maps.Clone(record.Ingresses)

	maps.DeleteFunc(record.Ingresses, func(_ string, stored clusterapi.IngressAssignment) bool {
		return stored.Ingress.Metadata.Application() == application
	})

	for _, doc := range docs {
		name := doc.Metadata.Name

		if _, isTaken := record.Ingresses[name]; isTaken {
			return jailapi.Conflict.Errorf("ingress %s now belongs to another application", name)
		}

		if err := record.checkHosts(doc); err != nil {
			return err
		}

		record.Ingresses[name] = before[name]

		if !reflect.DeepEqual(before[name].Ingress, doc) {
			record.Generation++
			record.Ingresses[name] = clusterapi.IngressAssignment{Generation: record.Generation, Ingress: doc}
		}
	}

	if reflect.DeepEqual(before, record.Ingresses) {
		return nil
	}

	return s.save(ctx, record)
}

func noIngress(name string) error {
	return jailapi.NotFound.Errorf("there is no ingress %s: keel get ingresses lists them", document.Quote(name))
}

// Compare returns what Apply would do. served is the Report of the Controller.
func (s *Standalone) Compare(
	doc *apijail.Ingress, served clusterapi.IngressReport, replacing ...string,
) (jailapi.Comparison, error) {
	record, err := s.load()
	if err != nil {
		return jailapi.Comparison{}, err
	}

	for _, id := range replacing {
		delete(record.Ingresses, strings.TrimPrefix(id, "ingress/"))
	}

	return record.compare(doc, record.status(doc.Metadata.Name, record.withOwnNames(served)).Ready), nil
}

// List returns the status of all Ingresses, sorted by name.
func (s *Standalone) List(served clusterapi.IngressReport) ([]clusterapi.Ingress, error) {
	record, err := s.load()
	if err != nil {
		return nil, err
	}

	served = record.withOwnNames(served)

	names := slices.AppendSeq(slices.Collect(maps.Keys(record.Ingresses)), maps.Keys(served.States))
	slices.Sort(names)

	all := []clusterapi.Ingress{}
	for _, name := range slices.Compact(names) {
		all = append(all, s.noteTakenHosts(record.status(name, served)))
	}

	return all, nil
}

// Get is List for one Ingress.
func (s *Standalone) Get(name string, served clusterapi.IngressReport) (clusterapi.Ingress, error) {
	all, err := s.List(served)
	for _, status := range all {
		if status.Name == name {
			return status, nil
		}
	}

	return clusterapi.Ingress{}, cmp.Or(err, noIngress(name))
}

func (r standaloneRecord) status(name string, served clusterapi.IngressReport) clusterapi.Ingress {
	state := served.States[name]

	stored, exists := r.Ingresses[name]
	if !exists {
		return clusterapi.Ingress{Name: name, Message: "deleting", LastError: state.LastError}
	}

	if state.Generation != stored.Generation {
		state = clusterapi.IngressState{Message: "waiting for nginx", Expires: state.Expires}
	}

	spec := &stored.Ingress.Spec

	return clusterapi.Ingress{
		Name:      name,
		Labels:    stored.Ingress.Metadata.Labels,
		Hosts:     spec.Hosts(),
		Backend:   spec.Backend,
		Paths:     spec.Paths,
		Ready:     state.Ready,
		Expires:   state.Expires,
		Message:   state.Message,
		LastError: state.LastError,
	}
}

// JailsChanged says that the address of a backend may be out of date. It does not block.
func (s *Standalone) JailsChanged() { s.wake.Notify() }

// Run runs a Controller until ctx is done.
func (s *Standalone) Run(ctx context.Context, manager *manager.Manager, c *Controller) {
	var controller sync.WaitGroup
	defer controller.Wait()

	controller.Go(func() { c.Run(ctx, func() {}) })

	// A probe changes the readiness of a backend without a run.
	for s.wake.Wait(ctx, time.Second) == nil {
		want := s.desired(manager.BackendOf)
		if want != nil && !reflect.DeepEqual(c.desired.Swap(want), want) {
			c.wake.Notify()
		}
	}
}

// A backendLookup is [manager.Manager.BackendOf].
type backendLookup func(jail string) (manager.Backend, bool)

// desired returns nil if nginx and the certificates must be left as they are. Without a file, they may be those
// of a cluster whose credentials are missing.
func (s *Standalone) desired(backendOf backendLookup) *desired {
	record, err := s.load() // List reports the error
	if err != nil || record.Generation == 0 {
		return nil
	}

	return record.desired(backendOf)
}

func (r standaloneRecord) desired(backendOf backendLookup) *desired {
	chosen := map[string]manager.Backend{}
	backends := map[string]jailBackend{}
	served := maps.Clone(r.Ingresses)

	for name, stored := range r.Ingresses {
		routes := stored.Ingress.Spec.Routes()

		for i, route := range routes {
			jail := route.Backend.Service

			// All routes to a jail must get the same answer, even if its surge replica takes over meanwhile.
			backend, exists := chosen[jail]
			if !exists {
				backend, exists = backendOf(jail)
			}

			if exists {
				chosen[jail] = backend
				backends[jail] = newJailBackend(backend)
				routes[i].Backend.Port = portOf(backend.Active, *stored.Ingress.Spec.Request(route))
			}
		}

		stored.Ingress = new(*stored.Ingress)
		stored.Ingress.Spec.Backend = routes[0].Backend
		stored.Ingress.Spec.Paths = routes[1:]
		served[name] = stored
	}

	return &desired{Assignments: &clusterapi.Assignments{Ingresses: served}, jails: backends}
}

// portOf returns the port on which a jail gets the requests of a route. When a release changes that port, the jail and
// its Ingress are not updated at the same moment, so the version that is serving decides.
func portOf(status jailapi.JailStatus, request apijail.HTTPGetAction) int {
	declared := status.Record.Spec.Spec.Update.Request()
	if declared != nil && declared.Host == request.Host && declared.Path == request.Path {
		return declared.Port
	}

	return request.Port
}

// A jailBackend is a jail that gets requests, whether or not it is ready: there is no other.
type jailBackend struct {
	name    string // of the jail that the Ingress names, or of its surge replica
	address netip.Addr
	backup  netip.Addr // see manager.Backend
	surge   string     // see manager.Backend
	bridge  string
	ready   bool
	pid     int
}

func newJailBackend(chosen manager.Backend) jailBackend {
	active := chosen.Active

	backend := jailBackend{
		name:    active.Name,
		address: addressOf(active),
		surge:   chosen.Surge,
		bridge:  cmp.Or(active.Record.Spec.Spec.Network.Bridge, apijail.DefaultBridge),
		ready:   chosen.Ready,
		pid:     active.PID,
	}

	if chosen.Backup != nil {
		backend.backup = addressOf(*chosen.Backup)
	}

	return backend
}

// addressOf returns the address at which nginx reaches a jail.
func addressOf(status jailapi.JailStatus) netip.Addr {
	address, _ := netip.ParseAddr(cmp.Or(status.Gateway, status.Address)) // every record has one

	return address
}

// routeToJails returns all routes, and the first reason why one of them cannot work.
func routeToJails(declared []apijail.Route, jails map[string]jailBackend) (routes []route, first error) {
	for _, wanted := range declared {
		name := wanted.Backend.Service
		backend, exists := jails[name]

		routes = append(routes, route{
			Prefix:  wanted.Prefix,
			Service: fmt.Sprintf("%d.%s", wanted.Backend.Port, name),
			VIP:     netip.AddrPortFrom(backend.address, uint16(wanted.Backend.Port)),
			Backup:  netip.AddrPortFrom(backend.backup, uint16(wanted.Backend.Port)),
		})

		switch {
		case first != nil:
		case !exists:
			first = fmt.Errorf("there is no jail %s: apply it", name)
		case backend.bridge != apijail.DefaultBridge:
			first = fmt.Errorf("nginx cannot reach jail %s on %s: move it to %s", name, backend.bridge, apijail.DefaultBridge)
		case !backend.ready:
			first = fmt.Errorf("jail %s is not ready: see keel get jails", name)
		}
	}

	return routes, first
}
