package imagefs

import (
	"archive/tar"
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
	"time"
)

func pack(t *testing.T, headers ...tar.Header) *bytes.Buffer {
	t.Helper()

	var packed bytes.Buffer
	w := tar.NewWriter(&packed)

	for _, h := range headers {
		h.Mode |= 0o700

		if err := w.WriteHeader(&h); err != nil {
			t.Fatal(err)
		}

		_, _ = w.Write(bytes.Repeat([]byte("x"), int(h.Size)))
	}

	if err := w.Close(); err != nil {
		t.Fatal(err)
	}

	return &packed
}

func symlink(name, target string) tar.Header {
	return tar.Header{Typeflag: tar.TypeSymlink, Name: name, Linkname: target}
}

func TestFilter_dropsDevicesAndTheAttributesOfAHost(t *testing.T) {
	const prefix = "SCHILY.xattr."

	records := map[string]string{}
	for name := range strings.FieldsSeq("user.a security.capability security.selinux trusted.overlay.redirect user.overlay.opaque") {
		records[prefix+name] = "x"
	}

	in := pack(t,
		tar.Header{Name: "mem", Typeflag: tar.TypeChar},
		tar.Header{Name: "sda", Typeflag: tar.TypeBlock},
		tar.Header{Name: "file", Uid: 7, Gid: 8, Mode: 0o4710, PAXRecords: records},
	)

	got, err := tar.NewReader(newFilter(in, Archive{Dir: t.TempDir(), MaxSize: 1 << 20}, new(Meter))).Next()
	if err != nil || got.Name != "file" || got.Uid != 7 || got.Gid != 8 || got.Mode != 0o4710 {
		t.Fatalf("got %+v, %v", got, err)
	}

	if !maps.Equal(got.PAXRecords, map[string]string{prefix + "user.a": "x", prefix + "security.capability": "x"}) {
		t.Errorf("got %v", got.PAXRecords)
	}
}

func TestUnpack_refuses(t *testing.T) {
	fifo := tar.Header{Name: "a", Typeflag: tar.TypeFifo}
	deep := strings.Repeat("d/", 100)

	attribute := func(size int) map[string]string {
		return map[string]string{"SCHILY.xattr.user.a": strings.Repeat("x", size)}
	}

	for name, tt := range map[string]struct {
		entries []tar.Header
		want    string
	}{
		"whiteout in a FIFO":  {[]tar.Header{fifo, {Name: "a/.wh.x"}}, "is not a directory"},
		"opaque FIFO":         {[]tar.Header{fifo, {Name: "a/.wh..wh..opq"}}, "is not a directory"},
		"FIFO in a FIFO":      {[]tar.Header{fifo, {Name: "a/b", Typeflag: tar.TypeFifo}}, "is not a directory"},
		"FIFO behind a link":  {[]tar.Header{fifo, symlink("b", "/a"), {Name: "b/.wh.x"}}, "is not a directory"},
		"escape":              {[]tar.Header{{Name: "a/../../x"}}, "leads out"},
		"long name":           {[]tar.Header{{Name: strings.Repeat("./", 3000) + "a"}}, "longer than 4096"},
		"long target":         {[]tar.Header{symlink("a", strings.Repeat("x", 5000))}, "longer than 4096"},
		"large attributes":    {[]tar.Header{{Name: "a", PAXRecords: attribute(200 << 10)}}, "larger than 128 KiB"},
		"deep path":           {[]tar.Header{{Name: strings.Repeat("d/", 1500) + "x"}}, "more than 128 directories"},
		"deep behind a link":  {[]tar.Header{symlink("a", deep), {Name: "a/" + deep + "x"}}, "more than 128 directories"},
		"implied directories": {[]tar.Header{{Name: "a/" + deep + "x"}, {Name: "b/" + deep + "x"}, {Name: "c/" + deep + "x"}}, ErrTooLarge.Error()},
		"empty files":         {slices.Repeat([]tar.Header{{Name: "a"}}, 300), ErrTooLarge.Error()},

		"attributes beside files": {
			append(slices.Repeat([]tar.Header{{Name: "a"}}, 240), tar.Header{Name: "b", PAXRecords: attribute(100 << 10)}),
			ErrTooLarge.Error(),
		},
	} {
		for _, forOverlay := range []bool{false, true} {
			err := Unpack(pack(t, tt.entries...), Archive{Dir: t.TempDir(), ForOverlay: forOverlay, MaxSize: 1 << 20}, new(Meter))
			if !strings.Contains(fmt.Sprint(err), tt.want) {
				t.Errorf("%s, for an overlay %t: got %.300v, want %s", name, forOverlay, err, tt.want)
			}
		}
	}
}

func TestUnpack_limitsWhatFollowsTheLastEntry(t *testing.T) {
	err := Unpack(bytes.NewReader(make([]byte, 2<<20)), Archive{Dir: t.TempDir(), MaxSize: 1 << 20}, new(Meter))
	if !errors.Is(err, ErrTooLarge) {
		t.Errorf("got %v", err)
	}
}

func TestUnpack_keepsOrdinaryEntriesAndChecksTheDiffID(t *testing.T) {
	deep := strings.Repeat("node_modules/a/", 60) + "index.js"

	packed := pack(t,
		tar.Header{Name: "./", Typeflag: tar.TypeDir},
		tar.Header{Name: "usr/lib/", Typeflag: tar.TypeDir},
		symlink("lib", "/usr/lib"),
		tar.Header{Name: "/lib/large", Size: 100_001},
		tar.Header{Name: "same", Typeflag: tar.TypeLink, Linkname: "lib/large"},
		tar.Header{Name: "run/control", Typeflag: tar.TypeFifo},
		tar.Header{Name: deep, Size: 3},
	).Bytes()

	a := Archive{Dir: t.TempDir(), DiffID: fmt.Sprintf("%x", sha256.Sum256(packed)), MaxSize: 1 << 20}
	if err := Unpack(bytes.NewReader(packed), a, new(Meter)); err != nil {
		t.Fatal(err)
	}

	for name, size := range map[string]int64{"usr/lib/large": 100_001, "same": 100_001, "run/control": 0, deep: 3} {
		if info, err := os.Lstat(a.Dir + "/" + name); err != nil || info.Size() != size {
			t.Errorf("%s: got %v, %v", name, info, err)
		}
	}

	if err := Unpack(pack(t, tar.Header{Name: "forged"}), a, new(Meter)); !errors.Is(err, ErrWrongDigest) {
		t.Errorf("another archive: got %v", err)
	}
}

func TestMeter_Check(t *testing.T) {
	for name, tt := range map[string]struct {
		read, written, entries int64
		isWaiting              bool
		cpu, elapsed           time.Duration
		want                   string
	}{
		"small and expensive": {read: 100 << 10, cpu: 15 * time.Second, want: "CPU time"},
		"large":               {read: 10 << 20, cpu: 5 * time.Minute, want: "<nil>"},
		"well compressed":     {written: 16 << 30, cpu: 15 * time.Minute, want: "<nil>"},
		"many empty files":    {entries: 1_000_000, cpu: 15 * time.Minute, want: "<nil>"},
		"stuck":               {elapsed: 3 * time.Minute, want: "no progress"},
		"slow download":       {isWaiting: true, elapsed: time.Hour, want: "<nil>"},
		"slow disk":           {entries: 1, elapsed: time.Hour, want: "<nil>"},
	} {
		var m Meter

		m.read.Store(tt.read)
		m.written.Store(tt.written)
		m.entries.Store(tt.entries)
		m.waiting.Store(tt.isWaiting)

		if err := m.Check(tt.cpu, tt.elapsed); !strings.Contains(fmt.Sprint(err), tt.want) {
			t.Errorf("%s: got %v, want %s", name, err, tt.want)
		}
	}
}
