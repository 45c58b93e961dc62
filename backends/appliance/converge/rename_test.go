package converge

import (
	"testing"
)

func TestRename_toAQualifiedNameInAnotherDomain(t *testing.T) {
	r := newRenaming("db", "blog.example.net", "db.example.org", "")

	if got := (hostsFile{}).rename("127.0.1.1 db.example.org db\n", r); got != "127.0.1.1 blog.example.net blog\n" {
		t.Errorf("got %q", got)
	}
}
