package cli_test

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/tlspu/keel/api/document"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/cli"
	"github.com/tlspu/keel/test/support/contract"
)

// listen serves h on a new socket and returns its path.
func listen(t *testing.T, h http.Handler) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "keel") // t.TempDir may be too long for a socket
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	socket := filepath.Join(dir, "s")
	l, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: h}
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = server.Serve(l)
	}()
	t.Cleanup(func() {
		_ = server.Close()
		<-done
	})
	return socket
}

// fake is an agent whose jails are entries of a map.
type fake struct {
	mu      sync.Mutex
	jails   map[string]*apijail.Jail
	volumes map[string]int64
}

func newFake(t *testing.T) string {
	f := &fake{jails: map[string]*apijail.Jail{}, volumes: map[string]int64{}}
	mux := http.NewServeMux()
	for pattern, h := range map[string]func(*http.Request) (int, any){
		jailapi.PutJail: f.put, jailapi.GetJail: f.get, jailapi.GetJails: f.list, jailapi.DeleteJail: f.remove, jailapi.DiffJail: f.diff,
		jailapi.CheckSet:  f.check,
		jailapi.GetVolume: f.volume, jailapi.GetVolumes: f.allVolumes, jailapi.DeleteVolume: f.removeVolume,
	} {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			f.mu.Lock()
			defer f.mu.Unlock()
			status, body := h(r)
			response(w, status, body)
		})
	}
	mux.HandleFunc(jailapi.GetLogs, f.logs)
	mux.HandleFunc(jailapi.ExecJail, f.exec)
	return listen(t, mux)
}

func response(w http.ResponseWriter, status int, body any) {
	if text, ok := body.(string); ok {
		body = jailapi.Error{Message: text}
	}
	data, _ := jailapi.Marshal(body, jailapi.YAML)
	w.WriteHeader(status)
	_, _ = w.Write(data)
}

func noJail(name string) string { return "no jail is called " + name }

func (f *fake) status(name string) (s jailapi.JailStatus) {
	j := f.jails[name]
	p, _ := netip.ParsePrefix(j.Spec.Network.Address)
	s = jailapi.JailStatus{Name: name, Record: jailapi.Record{Spec: j}, Phase: jailapi.Running, Running: true, Ready: true, PID: 1, Address: p.Addr().String(),
		Limits: jailapi.Limits{CPU: j.Spec.Resources.CPU, Memory: j.Spec.Resources.Memory}}
	for _, v := range j.Spec.Volumes {
		s.Volumes = append(s.Volumes, jailapi.MountedState{Name: v.Name})
	}
	if j.Spec.Image != "base/x" {
		s.Phase, s.Running, s.LastError = jailapi.BackOff, false, "image "+j.Spec.Image+" does not exist: create it"
	}
	return s
}

// read returns the document of a request and the conflict that it has.
func (f *fake) read(r *http.Request) (j *apijail.Jail, conflict string, err error) {
	text, err := io.ReadAll(r.Body)
	if err != nil {
		return nil, "", err
	}
	v, err := document.ReadOne(text)
	if err != nil {
		return nil, "", err
	}
	if j, err = apijail.Read(v); err != nil {
		return nil, "", err
	}
	name := r.PathValue("name")
	for other, has := range f.jails {
		if other != name && has.Spec.Network.Address == j.Spec.Network.Address {
			conflict = fmt.Sprintf("spec.network.address: %s is that of jail %s already", j.Spec.Network.Address, other)
		}
	}
	if has := f.jails[name]; has != nil {
		if err := apijail.Transition(has, j); err != nil {
			conflict = err.Error()
		}
	}
	return j, conflict, nil
}

func (f *fake) put(r *http.Request) (int, any) {
	name := r.PathValue("name")
	j, conflict, err := f.read(r)
	switch {
	case err != nil:
		return http.StatusBadRequest, err.Error()
	case conflict != "":
		return http.StatusConflict, conflict
	}
	changed := f.jails[name] == nil
	f.jails[name] = j
	for _, v := range j.Spec.Volumes {
		f.volumes[v.Name], _ = v.Size.Bytes()
	}
	a := jailapi.Applied{Changed: changed, JailStatus: f.status(name)}
	if !a.Running {
		return http.StatusAccepted, a
	}
	return http.StatusOK, a
}

func (f *fake) get(r *http.Request) (int, any) {
	if f.jails[r.PathValue("name")] == nil {
		return http.StatusNotFound, noJail(r.PathValue("name"))
	}
	return http.StatusOK, f.status(r.PathValue("name"))
}

func (f *fake) list(*http.Request) (int, any) {
	all := []jailapi.JailStatus{}
	for _, name := range slices.Sorted(maps.Keys(f.jails)) {
		all = append(all, f.status(name))
	}
	return http.StatusOK, all
}

func (f *fake) remove(r *http.Request) (int, any) {
	status, body := f.get(r)
	delete(f.jails, r.PathValue("name"))
	return status, body
}

func (f *fake) diff(r *http.Request) (int, any) {
	j, conflict, err := f.read(r)
	if err != nil {
		return http.StatusBadRequest, err.Error()
	}
	c := jailapi.Comparison{Conflict: conflict}
	has := cmp.Or(f.jails[r.PathValue("name")], &apijail.Jail{})
	field := func(name string, want, have any) {
		l := jailapi.Field{Path: []string{name}, Value: have}
		if want != have && conflict != "" {
			l.Note = conflict
		}
		c.Declared = append(c.Declared, jailapi.Field{Path: []string{name}, Value: want})
		c.Observed = append(c.Observed, l)
		if want != have {
			c.Steps = append(c.Steps, jailapi.Step{Text: "change " + name, Result: "would change"})
		}
	}
	field("image", j.Spec.Image, has.Spec.Image)
	field("memory", string(j.Spec.Resources.Memory), string(has.Spec.Resources.Memory))
	field("volumes", fmt.Sprint(j.Spec.Volumes), fmt.Sprint(has.Spec.Volumes))
	return http.StatusOK, c
}

// check takes a set of one jail.
func (f *fake) check(r *http.Request) (int, any) {
	text, _ := io.ReadAll(r.Body)

	set, err := jailapi.ReadSet(text)
	if err != nil {
		return http.StatusBadRequest, err.Error()
	}

	name := set.Jails[0].Metadata.Name
	text, _ = jailapi.Marshal(set.Jails[0], jailapi.YAML)

	r.SetPathValue("name", name)
	r.Body = io.NopCloser(bytes.NewReader(text))

	status, body := f.diff(r)
	c := body.(jailapi.Comparison)

	return status, []jailapi.Verdict{{ID: "jail/" + name, Refusal: c.Conflict, Reason: jailapi.Conflict, Comparison: c}}
}

func (f *fake) volumeNamed(name string) jailapi.Volume {
	v := jailapi.Volume{Name: name, Size: f.volumes[name]}
	for jail, j := range f.jails {
		if slices.ContainsFunc(j.Spec.Volumes, func(v apijail.Volume) bool { return v.Name == name }) {
			v.Jails = append(v.Jails, jail)
		}
	}
	return v
}

func (f *fake) volume(r *http.Request) (int, any) {
	name := r.PathValue("name")
	if _, ok := f.volumes[name]; !ok {
		return http.StatusNotFound, "no volume is called " + name
	}
	return http.StatusOK, f.volumeNamed(name)
}

func (f *fake) allVolumes(*http.Request) (int, any) {
	all := []jailapi.Volume{}
	for _, name := range slices.Sorted(maps.Keys(f.volumes)) {
		all = append(all, f.volumeNamed(name))
	}
	return http.StatusOK, all
}

func (f *fake) removeVolume(r *http.Request) (int, any) {
	status, body := f.volume(r)
	if v, ok := body.(jailapi.Volume); ok && len(v.Jails) > 0 {
		return http.StatusConflict, "volume " + v.Name + " belongs to jail " + strings.Join(v.Jails, ", ")
	}
	delete(f.volumes, r.PathValue("name"))
	return status, body
}

func (f *fake) known(w http.ResponseWriter, r *http.Request) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	name := r.PathValue("name")
	if f.jails[name] == nil {
		response(w, http.StatusNotFound, noJail(name))
	}
	return f.jails[name] != nil
}

func (f *fake) logs(w http.ResponseWriter, r *http.Request) {
	if !f.known(w, r) {
		return
	}
	_, _ = io.WriteString(w, "started\n")
	if r.URL.Query().Get("follow") == "true" {
		_ = http.NewResponseController(w).Flush()
		<-r.Context().Done()
	}
}

// exec copies the input to the output and exits with status 3.
func (f *fake) exec(w http.ResponseWriter, r *http.Request) {
	if !f.known(w, r) {
		return
	}
	_, _ = io.Copy(io.Discard, r.Body)
	conn, frames := upgrade(w)
	defer func() { _ = conn.Close() }()
	for {
		kind, data, err := frames.Receive()
		if err != nil {
			return
		}
		if kind == jailapi.Stdin && len(data) == 0 {
			break
		}
		_ = frames.Send(jailapi.Stdout, data)
	}
	_ = frames.Send(jailapi.Stderr, []byte("root\n"))
	_ = frames.Send(jailapi.Exited, []byte("3"))
}

// upgrade responds to a request of ExecJail whose body was read.
func upgrade(w http.ResponseWriter) (net.Conn, *jailapi.Frames) {
	conn, buf, err := http.NewResponseController(w).Hijack()
	if err != nil {
		panic(err)
	}
	_, _ = fmt.Fprintf(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: %s\r\n\r\n", jailapi.Protocol)
	return conn, jailapi.NewFrames(buf, conn)
}

func TestNodeAPI(t *testing.T) {
	contract.NodeAPI(t, contract.JailAgent{
		Kinds:    cli.Kinds(),
		Commands: cli.Commands(),
		Start:    newFake,
		Sleep:    []string{"/bin/sleep", "1d"},
		Talk:     []string{"/bin/talk"},
	})
}
