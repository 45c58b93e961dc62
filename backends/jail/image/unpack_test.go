package image

import (
	"archive/tar"
	"bytes"
	"errors"
	"maps"
	"strings"
	"testing"
)

func TestFilter_dropsDevicesAndTheAttributesOfAHost(t *testing.T) {
	const prefix = "SCHILY.xattr."

	records := map[string]string{}
	for name := range strings.FieldsSeq("user.a security.capability security.selinux trusted.overlay.redirect user.overlay.opaque") {
		records[prefix+name] = "x"
	}

	var in, out bytes.Buffer

	w := tar.NewWriter(&in)
	u := unpacker{budget: &budget{}}
	u.budget.left.Store(1 << 20)

	err := errors.Join(
		w.WriteHeader(&tar.Header{Name: "mem", Typeflag: tar.TypeChar}),
		w.WriteHeader(&tar.Header{Name: "sda", Typeflag: tar.TypeBlock}),
		w.WriteHeader(&tar.Header{Name: "file", Uid: 7, Gid: 8, Mode: 0o4710, PAXRecords: records}),
		u.filter(tar.NewReader(&in), tar.NewWriter(&out)),
	)
	if err != nil {
		t.Fatal(err)
	}

	got, err := tar.NewReader(&out).Next()
	if err != nil || got.Name != "file" || got.Uid != 7 || got.Gid != 8 || got.Mode != 0o4710 {
		t.Fatalf("got %+v, %v", got, err)
	}

	if !maps.Equal(got.PAXRecords, map[string]string{prefix + "user.a": "x", prefix + "security.capability": "x"}) {
		t.Errorf("got %v", got.PAXRecords)
	}
}
