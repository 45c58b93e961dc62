package handler

import (
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestResource_Claims(t *testing.T) {
	a := Part("/etc/app.toml", "key", "a")
	b := Part("/etc/app.toml", "key", "b")
	port := Claim{Kind: "port", Name: "23"}

	r := Manages(Object{ID: a}, Object{ID: b}, Object{Script: &Script{}}, Object{ID: port, Also: []Claim{Path("/etc/23")}})

	want := []Claim{Shared("/etc/app.toml"), a, b, port, Path("/etc/23")}
	if diff := cmp.Diff(want, r.Claims()); diff != "" {
		t.Errorf("claims (-want +got):\n%s", diff)
	}
}

// With a name, it would conflict with the same part of every other unknown file.
func TestPart_withoutAFileIsUnknown(t *testing.T) {
	if got := Part("", "line", "^Port"); got.Name != "" || got.IsZero() {
		t.Errorf("got %#v", got)
	}
}

func TestClaim_String(t *testing.T) {
	for want, claim := range map[string]Claim{
		"/etc/motd":              File("/etc/motd"),
		"package curl":           {Kind: KindPackage, Name: "curl"},
		"key a.b in /etc/c.toml": Part("/etc/c.toml", "key", "a.b"),
		"attributes /etc/motd":   Part("/etc/motd", "attributes", "/etc/motd"),
		"archive in /opt":        Part("/opt", KindArchive, "/manifest.json"),
	} {
		if got := claim.String(); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
