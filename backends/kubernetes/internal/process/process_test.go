package process

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"
)

func TestFind_ignoresImpostors(t *testing.T) {
	root := t.TempDir()

	for pid, p := range []struct {
		name string
		root string
	}{
		{"kubelet", t.TempDir()},
		{"kubelet", root + "/unknown"},
		{"kubelet2", root},
		{"kubelet", root},
	} {
		dir := fmt.Sprint(root, "/proc/", pid)

		err := errors.Join(
			os.MkdirAll(dir, 0o700),
			os.WriteFile(dir+"/comm", []byte(p.name+"\n"), 0o600),
			os.WriteFile(dir+"/cmdline", nil, 0o600),
			os.Symlink(p.root, dir+"/root"),
		)
		if err != nil {
			t.Fatal(err)
		}
	}

	if got, err := Find(root, "kubelet"); len(got) != 1 || got[0].Dir != root+"/proc/3" {
		t.Errorf("got %v, %v", got, err)
	}
}

func TestFlag_theLastOneWins(t *testing.T) {
	for _, args := range []string{"--config=a --config b", "--config a --config=b --config-dir=c", "--config=b --config"} {
		if got, _ := (Process{Args: strings.Fields(args)}).Flag("config"); got != "b" {
			t.Errorf("%s: got %q", args, got)
		}
	}
}

func TestStartTime_isNeverEarly(t *testing.T) {
	p := Process{Dir: t.TempDir() + "/7"}
	now := func() time.Time { return time.Unix(100, 0) }

	if err := errors.Join(os.Mkdir(p.Dir, 0o700), os.WriteFile(p.Dir+"/../uptime", []byte("60.00 1.00"), 0o600)); err != nil {
		t.Fatal(err)
	}

	if got, err := p.StartTime(now); err == nil {
		t.Errorf("a process that is gone began at %v", got)
	}

	if err := os.WriteFile(p.Dir+"/stat", []byte("7 (a) "+strings.Repeat("0 ", 19)+"500"), 0o600); err != nil {
		t.Fatal(err)
	}

	if got, err := p.StartTime(now); got.UnixMilli() != 45010 {
		t.Errorf("got %v, %v", got, err)
	}
}
