package jailapi

import (
	"encoding/json"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestField_UnmarshalJSON(t *testing.T) {
	tests := []struct {
		name    string
		text    string
		want    Field
		wantErr bool
	}{
		{name: "size", text: `{"path": ["quota"], "value": 1073741824}`, want: Field{Path: []string{"quota"}, Value: int64(1 << 30)}},
		{name: "not compared", text: `{"value": 1073741824, "skip": "no quotas"}`, want: Field{Value: int64(1 << 30), Skip: "no quotas"}},
		{name: "negative", text: `{"value": -1}`, want: Field{Value: int64(-1)}},
		{name: "fraction", text: `{"value": 0.5}`, want: Field{Value: 0.5}},
		{name: "too large for an integer", text: `{"value": 1e30}`, want: Field{Value: 1e30}},
		{name: "digits in a string", text: `{"value": "80"}`, want: Field{Value: "80"}},
		{name: "absent", text: `{"value": null}`},
		{name: "key of a newer server", text: `{"value": true, "later": 1}`, want: Field{Value: true}},
		{name: "malformed", text: `{"path": "quota"}`, wantErr: true},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			var got Field

			if err := json.Unmarshal([]byte(tt.text), &got); (err != nil) != tt.wantErr {
				t.Fatalf("got the error %v", err)
			}

			if diff := cmp.Diff(tt.want, got); diff != "" {
				t.Errorf("(-want +got):\n%s", diff)
			}
		})
	}
}
