package download

import (
	"os"
	"testing"

	"github.com/tlspu/keel/test/support/contract"
)

func TestEnsure_sparesTheFilesOfAnotherArchive(t *testing.T) {
	for listed, want := range map[string]string{"": "a", "/opt/x/a": "theirs"} {
		root := t.TempDir()
		contract.Files("opt/x/a", "theirs")(t, root)

		p, _ := serve(t, tarball(t, "a"), params{"unpack": "true"})
		c := contract.Call(t, root, nil, p)
		c.Listed = func([]string) (file, by string) { return listed, "other" }

		_, err := New().Ensure(t.Context(), c)
		if got, _ := os.ReadFile(root + "/opt/x/a"); string(got) != want {
			t.Errorf("got %q, %v; want %q", got, err, want)
		}
	}
}
