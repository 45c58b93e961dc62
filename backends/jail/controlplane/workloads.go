package controlplane

import (
	"cmp"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"net/http"
	"reflect"
	"slices"
	"strings"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/document"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/controlplane/scheduler"
	"github.com/tlspu/keel/core/report"
)

func readDocument[T any](r *request, read func(*document.Value) (*T, error)) (doc *T, err error) {
	data, err := io.ReadAll(http.MaxBytesReader(r.w, r.Body, maxDocument))
	var v *document.Value
	if err == nil {
		v, err = document.ReadOne(data)
	}
	if err == nil && v == nil {
		err = errors.New("the document is empty")
	}
	if err == nil {
		doc, err = read(v)
	}
	if err != nil {
		return nil, scheduler.Errorf(http.StatusBadRequest, "%v", err)
	}
	if v.Get("metadata").Get("name").Text != r.name {
		return nil, scheduler.Errorf(http.StatusBadRequest, "metadata.name: must be %q, as in the request's path", r.name)
	}
	if len(compact(doc)) > 2*maxDocument { // aliases and escapes could exceed etcd's limit
		return nil, scheduler.Errorf(http.StatusRequestEntityTooLarge, "the expanded document is larger than %d KiB", 2*maxDocument>>10)
	}
	return doc, nil
}

func compact(v any) string {
	data, _ := json.Marshal(v) // documents consist of plain data
	return string(data)
}

func (r *request) recreate() bool { return r.URL.Query().Get("recreate") == "true" }

func (s *server) putJail(r *request) (any, error) {
	doc, err := readDocument(r, apijail.Read)
	if err != nil {
		return nil, err
	}
	var old apijail.Jail
	var image clusterapi.Image
	var status jailapi.JailStatus
	r.peek(func(c *scheduler.Cluster) {
		old, image = c.StoredJail(r.name)
		status, _ = c.Jail(r.name)
		err = c.CheckJail(doc, r.node, r.recreate())
	})
	if err == nil && (old.Spec.Image != doc.Spec.Image || r.recreate()) {
		image, err = s.resolve(r, doc.Spec.Image, cmp.Or(r.node, status.Node))
	}
	if err != nil {
		return nil, err
	}
	r.status = http.StatusAccepted
	return get(func(c *scheduler.Cluster, name string) (a jailapi.Applied, err error) {
		c.Fence()
		if a.Changed, err = c.ApplyJail(doc, image, r.node, r.recreate()); err == nil {
			a.JailStatus, err = c.Jail(name)
		}
		return a, err
	})(r)
}

func deleteJail(r *request) (any, error) {
	return get(func(c *scheduler.Cluster, name string) (any, error) {
		if err := c.DeleteJail(name, r.node); err != nil {
			return nil, err
		}
		if status, err := c.Jail(name); err == nil {
			r.status = http.StatusAccepted
			return status, nil
		}
		return struct{}{}, nil
	})(r)
}

func (s *server) putService(r *request) (any, error) {
	doc, err := readDocument(r, apijail.ReadService)
	if err != nil {
		return nil, err
	}
	var old apijail.Service
	var image clusterapi.Image
	r.peek(func(c *scheduler.Cluster) { old, image = c.StoredService(r.name) })
	if ref := doc.Spec.Template.Image; ref != old.Spec.Template.Image {
		if image, err = s.resolve(r, ref, ""); err != nil {
			return nil, err
		}
	}
	return change(func(c *scheduler.Cluster, _ string) (bool, error) { return c.ApplyService(doc, image) })(r)
}

func diffJail(r *request) (any, error) {
	doc, err := readDocument(r, apijail.Read)
	if err != nil {
		return nil, err
	}
	return get(func(c *scheduler.Cluster, name string) (jailapi.Comparison, error) {
		old, _ := c.StoredJail(name)
		s, missing := c.Jail(name)
		finished := s.Phase == jailapi.Stopped && !s.Record.Stopped && s.LastExit != nil && s.LastExit.Code != nil && *s.LastExit.Code == 0
		state := jailapi.Field{Value: (s.Ready || finished) && s.LastError == ""}
		if s.Phase == jailapi.Unknown {
			state = jailapi.Field{Unknown: cmp.Or(s.Message, s.LastError, "the node has not observed the jail yet")}
		}
		return compare(doc, old, missing == nil, state, c.DryRunJail(doc, r.node, r.recreate())), nil
	})(r)
}

func diffService(r *request) (any, error) {
	doc, err := readDocument(r, apijail.ReadService)
	if err != nil {
		return nil, err
	}
	return get(func(c *scheduler.Cluster, name string) (jailapi.Comparison, error) {
		old, _ := c.StoredService(name)
		status, missing := c.Service(name)
		return compare(doc, old, missing == nil, jailapi.Field{Value: status.Converged}, c.CheckService(doc)), nil
	})(r)
}

// compare compares a document with the stored one, and requires the workload to have converged.
func compare(doc, stored any, exists bool, converged jailapi.Field, conflict error) jailapi.Comparison {
	converged.Path = []string{"converged"}
	c := jailapi.Comparison{Declared: []jailapi.Field{{Path: converged.Path, Value: true}}, Observed: []jailapi.Field{converged}, Conflict: report.OneLine(conflict)}
	var declared, observed any
	_ = json.Unmarshal([]byte(compact(doc)), &declared)
	if exists {
		_ = json.Unmarshal([]byte(compact(stored)), &observed)
	}
	addFields(&c, nil, declared, observed)
	if !reflect.DeepEqual(declared, observed) {
		c.Steps = []jailapi.Step{{Text: "store the document", Result: report.Changed}}
	}
	return c
}

func addFields(c *jailapi.Comparison, path []string, declared, observed any) {
	want, _ := declared.(map[string]any)
	have, _ := observed.(map[string]any)
	if want != nil || have != nil {
		keys := slices.AppendSeq(slices.Collect(maps.Keys(want)), maps.Keys(have))
		slices.Sort(keys)
		for _, key := range slices.Compact(keys) {
			addFields(c, append(slices.Clip(path), key), want[key], have[key])
		}
		return
	}
	a, b := strings.Trim(compact(declared), `"`), strings.Trim(compact(observed), `"`)
	if holdsSecret(declared) || holdsSecret(observed) {
		if a, b = apijail.Withheld, apijail.Withheld; !reflect.DeepEqual(declared, observed) {
			b += ", different"
		}
	}
	c.Declared, c.Observed = append(c.Declared, jailapi.Field{Path: path, Value: a}), append(c.Observed, jailapi.Field{Path: path, Value: b})
}

func holdsSecret(value any) bool {
	items, _ := value.([]any)
	return slices.ContainsFunc(items, func(item any) bool {
		fields, _ := item.(map[string]any)
		return fields["sensitive"] == true
	})
}
