package cli_test

import (
	"slices"
	"testing"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/test/support/await"
	"github.com/tlspu/keel/test/support/must"
)

type object = map[string]any

// An operatorDocument is a document with the endpoints of its kind.
type operatorDocument struct {
	put    string
	get    string
	delete string
	body   object
}

// documentsWith returns a document of each kind, with the given name and one label.
func documentsWith(name, key, value string) []operatorDocument {
	document := func(kind, field string, content object) object {
		metadata := object{"name": name, "labels": object{key: value}}

		return object{"apiVersion": apijail.APIVersion, "kind": kind, "metadata": metadata, field: content}
	}

	workload := func(field string, content any) object {
		spec := object{"image": "localhost/app:1", "command": []string{"/app"}, "restartPolicy": "Always"}
		spec[field] = content

		return spec
	}

	jail := func(spec object) operatorDocument {
		return operatorDocument{jailapi.PutJail, jailapi.GetJail, jailapi.DeleteJail, document(apijail.Kind, "spec", spec)}
	}

	withVolume := workload("volumes", []object{{"name": name, "mountPath": "/data"}})
	service := object{"replicas": 1, "minReadySeconds": 0, "template": workload("network", object{})}
	ingress := object{"host": "a.test", "protocol": "HTTP", "backend": object{"service": "web", "port": 80}}

	// The annotations of a Compose file become parameters.
	annotated := jail(workload("parameters", object{key: value}))
	annotated.body["metadata"] = object{"name": name}

	return []operatorDocument{
		jail(withVolume),
		annotated,
		{jailapi.PutService, jailapi.GetService, jailapi.DeleteService, document(apijail.ServiceKind, "spec", service)},
		{jailapi.PutIngress, jailapi.GetIngress, jailapi.DeleteIngress, document(apijail.IngressKind, "spec", ingress)},
		{jailapi.PutSecret, jailapi.GetSecret, jailapi.DeleteSecret, document(apijail.SecretKind, "stringData", object{"a": "b"})},
	}
}

// FuzzOperatorMetadata sends documents from the API of a real control plane to a real agent. The control plane must
// refuse a document, or the node must handle and delete it. The agent runs in this process, so a panic fails the test.
func FuzzOperatorMetadata(f *testing.F) {
	for _, key := range []string{
		apijail.SurgeLabel, apijail.ApplicationLabel, apijail.ComponentLabel, apijail.OneOffLabel, apijail.HostFilesLabel,
		clusterapi.ClusterLabel, clusterapi.GenerationLabel, clusterapi.ServiceLabel,
		clusterapi.MonitorLabel, clusterapi.UpdateLabel, clusterapi.NewPortLabel,
	} {
		f.Add("app", key, "web-0")
	}

	f.Add("app", apijail.SurgeLabel, "missing")
	f.Add("app", apijail.ApplicationLabel, "../\x00\n\"")
	f.Add("app", "allow.mlock", "false")
	f.Add("app", "", "")
	f.Add(apijail.IngressJail, "a", "b")
	f.Add(apijail.SurgeName(apijail.IngressJail), "a", "b")
	f.Add(apijail.SurgeName("web-0"), "a", "b")
	f.Add("web-1", "a", "b")
	f.Add("0", "a", "b")

	c := startSimulatedCluster(f)

	neighbour := documentsWith("web", "a", "b")[2]
	neighbour.body["spec"].(object)["port"] = 80
	must.NoError(f, c.operator.Call(f.Context(), neighbour.put, "web", neighbour.body, new(any)))

	f.Fuzz(func(t *testing.T, name, key, value string) {
		if name == "web" {
			return // the Service of that name has to stay
		}

		for _, doc := range documentsWith(name, key, value) {
			if err := c.operator.Call(t.Context(), doc.put, name, doc.body, new(any)); err != nil {
				t.Logf("%s: %v", doc.put, err)
				continue
			}

			c.awaitNode(t, doc, name)
			must.NoError(t, c.operator.Call(t.Context(), doc.delete, name, nil, new(any)))

			await.Until(t, "the end of "+doc.delete, func() bool {
				return jailapi.ReasonOf(c.operator.Call(t.Context(), doc.get, name, nil, new(any))) == jailapi.NotFound
			})
		}

		await.Until(t, "only web-0 is left on the node", func() bool { return slices.Equal(c.jailsOnNode(t), []string{"web-0"}) })
	})
}

// awaitNode waits until the node runs a document, or has said why it cannot.
func (c *simulatedCluster) awaitNode(t *testing.T, doc operatorDocument, name string) {
	get := doc.get

	switch get {
	case jailapi.GetSecret:
		return
	case jailapi.GetService:
		get = jailapi.GetJail
		name += "-0"
	}

	await.Until(t, "the node's report after "+doc.put, func() bool {
		var fields object
		err := c.operator.Call(t.Context(), get, name, nil, &fields)

		problem, _ := fields["lastError"].(string)

		return err == nil && (fields["ready"] == true || problem != "")
	})
}

func (c *simulatedCluster) jailsOnNode(t *testing.T) (names []string) {
	var jails []jailapi.JailStatus

	node := simulatedHost{t: t, dir: c.node.dir} // a fuzz target must not use the testing.F
	node.get("/jails", &jails)

	for _, jail := range jails {
		names = append(names, jail.Name)
	}

	return names
}
