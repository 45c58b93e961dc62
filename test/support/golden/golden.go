// Package golden compares what a test has made with a checked-in file. It defines the flag -update,
// which rewrites such files, for every test that imports it.
//
// test/fixtures holds trees of machines and the expected output for them, with the exit code in the file name.
package golden

import (
	"flag"
	"os"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// Update is the value of the flag. It is for tests that need more than [Check].
var Update = flag.Bool("update", false, "rewrite the checked-in files that tests compare their results with")

// Check fails the test unless the file at path has the content got. With -update, it writes the file.
func Check(t testing.TB, path, got string) {
	t.Helper()

	if *Update {
		if err := os.WriteFile(path, []byte(got), 0o644); err != nil {
			t.Fatal(err)
		}

		return
	}

	want, err := os.ReadFile(path)
	if err != nil {
		t.Errorf("%v: run this test with -update to create it", err)
		return
	}

	if diff := cmp.Diff(string(want), got); diff != "" {
		t.Errorf("%s is out of date: run this test with -update (-file +got):\n%s", path, diff)
	}
}
