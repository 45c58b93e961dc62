package nodeconfig

import (
	"fmt"
	"io/fs"
	"strings"
	"testing"

	"github.com/tlspu/keel/api/v1alpha1"
)

func TestCollect_unknownIsNotAbsent(t *testing.T) {
	good, invalid, nameless := secretDocument("a"), secretDocument("a"), secretDocument("a")
	invalid.Valid = false
	invalid.Err = fs.ErrInvalid
	nameless.Data.Name = ""
	nameless.Err = fs.ErrInvalid

	for _, tt := range []struct {
		docs     []*DataDocument
		readErr  error
		required bool
		want     string
	}{
		{want: "<nil>"},
		{docs: []*DataDocument{good}, required: true, want: "<nil>"},
		{required: true, want: "not found"},
		{docs: []*DataDocument{good, good}, want: "remove one"},
		{docs: []*DataDocument{invalid}, want: "is invalid"},
		{docs: []*DataDocument{nameless}, want: "unreadable document"},
		{readErr: fs.ErrPermission, want: "unreadable document"},
	} {
		spec := v1alpha1.NodeConfigSpec{Secrets: []v1alpha1.DataRef{{Namespace: "a", Name: "s", Optional: !tt.required}}}

		_, err := collect(spec, func(key string) (*v1alpha1.Data, error) { return Index(tt.docs).FindIn(key, tt.readErr) })
		if !strings.Contains(fmt.Sprint(err), tt.want) {
			t.Errorf("%+v: got %v", tt, err)
		}
	}
}

func TestDataDocument_noticesARotatedSecret(t *testing.T) {
	spec := v1alpha1.NodeConfigSpec{Secrets: []v1alpha1.DataRef{{Namespace: "a", Name: "s"}}}
	identity := func(d *DataDocument) [2]any {
		read, err := collect(spec, Index([]*DataDocument{d}).Find)
		if err != nil {
			t.Fatal(err)
		}

		return [2]any{read.digest, read.sum}
	}

	for name, edit := range map[string]func(*DataDocument){
		"nothing": func(*DataDocument) {},
		"value":   func(d *DataDocument) { *d = *secretDocument("b") },
		"UID":     func(d *DataDocument) { d.Data.UID = "b" },
		"version": func(d *DataDocument) { d.Data.ResourceVersion = "2" },
	} {
		before := secretDocument("a")
		after := secretDocument("a")
		edit(after)

		if same := name == "nothing"; before.Same(after) != same || (identity(before) == identity(after)) != same {
			t.Errorf("%s changes: want same to be %t", name, same)
		}
	}
}
