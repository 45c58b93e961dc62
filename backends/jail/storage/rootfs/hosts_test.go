package rootfs

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// update returns the offset of each line after an update.
func update(t *testing.T, path string, lines ...string) (offsets map[string]int, size int) {
	t.Helper()

	if err := UpdateHosts(path, lines); err != nil {
		t.Fatal(err)
	}

	content, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}

	var found []string
	offsets = map[string]int{}

	for line := range strings.Lines(string(content)) {
		if text := strings.TrimSpace(line); text != "" {
			found = append(found, text)
			offsets[text] = size
		}

		size += len(line)
	}

	if diff := cmp.Diff(slices.Sorted(slices.Values(lines)), slices.Sorted(slices.Values(found))); diff != "" {
		t.Fatalf("(-want +got):\n%s", diff)
	}

	return offsets, size
}

func TestUpdateHosts_movesNoLineAndReusesRoom(t *testing.T) {
	const stays = "10.0.0.3 db"

	path := t.TempDir() + "/hosts"
	first, _ := update(t, path, "10.0.0.2 web", stays)

	for i := range 100 {
		offsets, size := update(t, path, fmt.Sprintf("10.0.0.%d %s", i+4, strings.Repeat("x", i%50+1)), stays)
		if offsets[stays] != first[stays] || size > 8*slotSize {
			t.Fatalf("after %d updates the line is at %d of %d bytes", i, offsets[stays], size)
		}
	}
}

func TestUpdateHosts_repairs(t *testing.T) {
	path := t.TempDir() + "/hosts"
	if err := os.WriteFile(path, []byte("\x00\x00\n10.0.0.2 web\n10.0.0.2 web\n10.0.0.3 d"), 0o600); err != nil {
		t.Fatal(err)
	}

	update(t, path, "10.0.0.2 web", "10.0.0.3 db")
}

func TestHasOwnHosts(t *testing.T) {
	tests := map[string]bool{
		"# 10.0.0.1 example\n::1 localhost\n127.0.1.1 me\nff02::1 ip6-allnodes\n": false,
		"127.0.0.1 localhost\n10.0.0.1 ldap\n":                                    true,
	}

	for content, want := range tests {
		root := t.TempDir()
		if err := os.Mkdir(root+"/etc", 0o755); err != nil {
			t.Fatal(err)
		}

		if err := os.WriteFile(root+"/etc/hosts", []byte(content), 0o644); err != nil {
			t.Fatal(err)
		}

		if got := HasOwnHosts(root); got != want {
			t.Errorf("%q: got %t", content, got)
		}
	}
}
