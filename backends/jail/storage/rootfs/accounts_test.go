package rootfs

import (
	"errors"
	"os"
	"strings"
	"testing"
)

func TestLookupUser_refusesIDsThatWouldBecomeRoot(t *testing.T) {
	const passwd = `wraps:x:4294967296:5::/:
huge:x:99999999999999999999999:5::/:
negative:x:-1:5::/:
word:x:five:5::/:
short:x
group:x:6:4294967296::/:
empty:x:7:::/:
member:x:8:8::/:

root:x:0:0::/root:
good:x:2147483647:9::/:
`

	root := t.TempDir()

	err := errors.Join(
		os.Mkdir(root+"/etc", 0o755),
		os.WriteFile(root+"/etc/passwd", []byte(passwd), 0o644),
		os.WriteFile(root+"/etc/group", []byte("wraps:x:4294967296:member\nword:x:five:\n"), 0o644),
	)
	if err != nil {
		t.Fatal(err)
	}

	for name := range strings.FieldsSeq("wraps huge negative word short group empty member good:wraps good:word 4294967296") {
		if u, err := LookupUser(root, name); err == nil {
			t.Errorf("%s is %+v", name, u)
		}
	}

	for _, name := range []string{"", "root", "good", "1000:1000"} {
		if _, err := LookupUser(root, name); err != nil {
			t.Error(err)
		}
	}
}
