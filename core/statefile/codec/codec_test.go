package codec_test

import (
	"errors"
	"net/netip"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/statefile/codec"
)

type record struct {
	Count   int8       `json:"count,omitzero"`
	Address netip.Addr `json:"address,omitzero"`
}

func TestEncode(t *testing.T) {
	tests := []struct {
		version int
		value   any
		want    string // empty: an error
	}{
		{2, record{Count: 1}, `{"formatVersion":2,"count":1}`},
		{1, record{}, `{"formatVersion":1}`},
		{0, record{}, ""},
		{1, []int{1}, ""},
	}
	for _, tt := range tests {
		got, err := codec.Encode(tt.version, tt.value)
		if string(got) != tt.want || (err != nil) != (tt.want == "") {
			t.Errorf("%v in version %d: got %s and %v, want %s", tt.value, tt.version, got, err, tt.want)
		}
	}
}

func TestDecode_tellsFailuresApartAndQuotesNoValue(t *testing.T) {
	const secret = "31337"

	tests := []struct {
		data   string
		strict bool
		want   string
	}{
		{`{"formatVersion":2,"count":1}`, true, "read"},
		{`{"count":1,"formatVersion":1}`, true, "read"},
		{`{"formatVersion":2,"count":1,"31337":1}`, false, "read"},
		{`{"formatVersion":2,"count":1,"31337":1}`, true, "corrupt"},
		{`{"formatVersion":2,"count":1} {}`, true, "corrupt"},
		{`{"formatVersion":2,"count":31337}`, false, "corrupt"},
		{`{"formatVersion":2,"address":"31337"}`, false, "corrupt"},
		{`{"formatVersion":2,"count":31337`, false, "corrupt"},
		{`{"formatVersion":"2","count":1}`, false, "corrupt"},
		{`{"count":1}`, false, "corrupt"},
		{`null`, false, "corrupt"},
		{`{"formatVersion":-1,"count":1}`, false, "corrupt"},
		{`["formatVersion",3]`, false, "corrupt"},
		{`{"count":1,"31337":1,"formatVersion":2}`, true, "corrupt"},
		{`{"a":{"formatVersion":1},"formatVersion":3}`, false, "newer"},
		{`{"formatVersion":3,"count":1}`, false, "newer"},
		{`{"formatVersion":3,"count":`, true, "newer"},
	}
	for _, tt := range tests {
		var into record
		err := codec.Decode("file", []byte(tt.data), 2, tt.strict, &into)

		results := map[string]bool{
			"read":    err == nil && into.Count == 1,
			"corrupt": errors.As(err, new(*codec.CorruptError)),
			"newer":   errors.As(err, new(*codec.NewerError)),
		}

		if !results[tt.want] {
			t.Errorf("%s: got %v and %v, want %s", tt.data, into, err, tt.want)
		}

		if err != nil && strings.Contains(err.Error(), secret) {
			t.Errorf("%s: the error quotes a value: %v", tt.data, err)
		}
	}
}
