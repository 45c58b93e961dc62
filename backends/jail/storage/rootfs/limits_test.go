package rootfs

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
)

func TestLookupUser_limitsItsWork(t *testing.T) {
	for _, content := range []string{strings.Repeat("a\n", maxAccounts+1), strings.Repeat("a::0:"+strings.Repeat(",", 99)+"\n", 2500)} {
		root := t.TempDir()
		if err := errors.Join(os.Mkdir(root+"/etc", 0o700), os.WriteFile(root+"/etc/group", []byte(content), 0o600)); err != nil {
			t.Fatal(err)
		}

		if _, err := LookupUser(root, "0"); !strings.Contains(fmt.Sprint(err), "shorten it") {
			t.Errorf("%.10q: got %v", content, err)
		}
	}
}
