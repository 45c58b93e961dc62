package dir

import (
	"testing"

	filehandler "github.com/tlspu/keel/plugins/file"
)

func TestDirectory_followsAContentFileOnceItIsComplete(t *testing.T) {
	d := newTestDirectory(t)
	d.handlers.Register("file", filehandler.New())
	d.write(t, "a.txt", "first")
	d.write(t, "a.yaml", "{apiVersion: keel.tlspu.io/v1alpha1, kind: NodeConfig, metadata: {name: a}, "+
		"spec: {type: file, params: {path: /a, contentFile: a.txt}}}")
	d.poll(t)

	d.write(t, "a.txt", "second")

	if changed, err := d.scan(t.Context(), false); changed || err != nil {
		t.Errorf("while the file may still be written: changed %t, %v", changed, err)
	}

	if !d.poll(t) {
		t.Error("the new content was not read")
	}
}
