package cli

import (
	"strings"
	"testing"

	"github.com/tlspu/keel/core/report"
)

func TestRolloutKinds_parse(t *testing.T) {
	kinds := rolloutKinds{
		{Name: "service"},
		{Name: "nodeconfig", Aliases: []string{"nc"}, Default: true},
	}

	tests := []struct {
		args    string
		want    string
		wantErr string
	}{
		{args: "motd", want: "nodeconfig/motd"},
		{args: "nc/motd", want: "nodeconfig/motd"},
		{args: "Service/web", want: "service/web"},
		{args: "service web", want: "service/web"},
		{args: "", wantErr: "specify one object"},
		{args: "service/", wantErr: "specify one object"},
		{args: "service/web service/db", wantErr: "specify one object"},
		{args: "servce/web", wantErr: "servce"},
	}

	for _, test := range tests {
		kind, name, err := kinds.parse(strings.Fields(test.args))
		if test.wantErr == "" {
			if got := kind.Name + "/" + name; err != nil || got != test.want {
				t.Errorf("%q: got %s, %v; want %s", test.args, got, err, test.want)
			}

			continue
		}

		if codeOf(err) != report.ExitUsage || !strings.Contains(err.Error(), test.wantErr) {
			t.Errorf("%q: got %v, want a usage error with %q", test.args, err, test.wantErr)
		}
	}
}

func TestRolloutKinds_parseAll(t *testing.T) {
	kinds := rolloutKinds{{Name: "kataconfig"}, {Name: "nodeconfig", Aliases: []string{"nc"}, Default: true}}

	for args, want := range map[string]string{
		"a b":            "nodeconfig/a nodeconfig/b",
		"kataconfig a b": "kataconfig/a kataconfig/b",
		"kataconfig/a b": "kataconfig/a nodeconfig/b",
		"a kata/b":       "",
	} {
		objects, err := kinds.parseAll(strings.Fields(args), true)

		var got []string
		for _, o := range objects {
			got = append(got, o.kind.Name+"/"+o.name)
		}

		if strings.Join(got, " ") != want || (err != nil) != (want == "") {
			t.Errorf("%q: got %q, %v; want %q", args, got, err, want)
		}
	}
}
