package jail

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tlspu/keel/api/document"
)

func errorOf[T any](read func(*document.Value) (T, error)) func(*document.Value) error {
	return func(v *document.Value) error {
		_, err := read(v)
		return err
	}
}

func TestRead_refusesReservedLabels(t *testing.T) {
	const workload = "{image: 'nginx:1', restartPolicy: Always}"

	kinds := map[string]func(*document.Value) error{
		"Jail, spec: " + workload:                                                        errorOf(Read),
		"Service, spec: {replicas: 1, template: " + workload + "}":                       errorOf(ReadService),
		"Secret, stringData: {a: b}":                                                     errorOf(ReadSecret),
		"Ingress, spec: {host: a.test, protocol: HTTP, backend: {service: a, port: 80}}": errorOf(ReadIngress),
	}

	for metadata, isReserved := range map[string]bool{
		"labels: {" + SurgeLabel + ": web}":        true,
		"labels: {" + SurgeLabel + ": ''}":         true,
		"labels: {keel.tlspu.io/future: a}":        true,
		"labels: {" + ApplicationLabel + ": shop}": false,
		"labels: {example.com/keel.tlspu.io/a: b}": false,
	} {
		for kind, read := range kinds {
			v, err := document.ReadOne([]byte("{apiVersion: keel/v1, metadata: {name: a, " + metadata + "}, kind: " + kind + "}"))
			if err != nil {
				t.Fatal(err)
			}

			err = read(v)
			if (err != nil) != isReserved || strings.Contains(fmt.Sprint(err), "is reserved") != isReserved {
				t.Errorf("%s with %s: got %v", kind, metadata, err)
			}
		}
	}
}
