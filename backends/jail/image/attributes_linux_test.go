package image

import (
	"io/fs"
	"syscall"
	"testing"
	"testing/fstest"
)

func TestSameAttributes_sharesNoFileOfAnotherOwner(t *testing.T) {
	infoOf := func(stat syscall.Stat_t) fs.FileInfo {
		info, _ := fstest.MapFS{"a": {Sys: &stat}}.Stat("a")
		return info
	}

	for stat, want := range map[syscall.Stat_t]bool{{}: true, {Uid: 1}: false, {Gid: 1}: false, {Mode: syscall.S_ISUID}: false} {
		if got := sameAttributes(infoOf(stat), infoOf(syscall.Stat_t{})); got != want {
			t.Errorf("%+v: got %t", stat, got)
		}
	}
}
