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
