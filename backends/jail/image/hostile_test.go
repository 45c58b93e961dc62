package image_test

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/types"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/image"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/test/support/await"
	"github.com/tlspu/keel/test/support/cases"
	"github.com/tlspu/keel/test/support/parts"
)

const wrongDigest = "does not match its digest"

// withBothStores runs a test with layers that are applied to one directory, as on FreeBSD, and with stacked ones.
func withBothStores(t *testing.T, test func(f *fixture)) {
	t.Run("flattened", func(t *testing.T) { test(newFixture(t)) })

	t.Run("stacked", func(t *testing.T) {
		f, _ := withLayers(t)
		test(f)
	})
}

func packDirectory(f *fixture, dir string) *bytes.Buffer {
	var packed bytes.Buffer

	w := tar.NewWriter(&packed)
	f.must(w.AddFS(os.DirFS(dir)))
	f.must(w.Close())

	return &packed
}

func indexOf(img v1.Image) v1.ImageIndex {
	return mutate.AppendManifests(empty.Index, mutate.IndexAddendum{Add: img})
}

// saveLayout returns the directory of an OCI image layout, in which a nested index leads to the image.
func saveLayout(f *fixture, img v1.Image) string {
	saved, err := layout.Write(f.TempDir(), empty.Index)
	f.must(err)
	f.must(saved.AppendIndex(indexOf(img)))

	return string(saved)
}

// Each blob of a trusted image is replaced in turn by that of another valid image.
func TestImport_checksEveryBlob(t *testing.T) {
	blobsOf := func(f *fixture, img v1.Image) map[string]v1.Hash {
		manifest, err := img.Manifest()
		f.must(err)

		own, _ := img.Digest()
		index, _ := indexOf(img).Digest()

		return map[string]v1.Hash{
			"index":         index,
			"manifest":      own,
			"configuration": manifest.Config.Digest,
			"layer":         manifest.Layers[0].Digest,
		}
	}

	withBothStores(t, func(f *fixture) {
		trusted := f.push("linux", runtime.GOARCH, archive(file("good", 1)))
		forged := f.push("linux", runtime.GOARCH, archive(file("evil", 1)))

		// The host then has the forged layer, so a configuration that names it needs no further blob.
		forgedDir := saveLayout(f, forged)
		f.must(f.store.Import(f.Context(), "localhost/first:1", packDirectory(f, forgedDir)))

		for kind, digest := range blobsOf(f, trusted) {
			dir := saveLayout(f, trusted)
			f.must(os.CopyFS(dir+"/blobs", os.DirFS(forgedDir+"/blobs")))
			f.must(os.Rename(dir+"/blobs/sha256/"+blobsOf(f, forged)[kind].Hex, dir+"/blobs/sha256/"+digest.Hex))

			err := f.store.Import(f.Context(), "localhost/second:1", packDirectory(f, dir))
			if !strings.Contains(fmt.Sprint(err), wrongDigest+" ("+kind) || f.count() != 1 {
				f.Errorf("%s: got %v and %d images", kind, err, f.count())
			}
		}
	})
}

func TestLayers_matchTheirDigestAndTheirDiffID(t *testing.T) {
	withBothStores(t, func(f *fixture) {
		lying := newLayer(gzipped(archive(file("evil", 1))))
		lying.diffID = newLayer(sharedLayer()).diffID

		saved := saveLayout(f, f.pushLayers("linux", runtime.GOARCH, lying))

		_, pullErr := f.pull()
		importErr := f.store.Import(f.Context(), "localhost/app:1", packDirectory(f, saved))

		// This is the right archive, but not in the compression that the manifest names.
		saved = saveLayout(f, f.push("linux", runtime.GOARCH, sharedLayer()))
		f.must(os.WriteFile(fmt.Sprintf("%s/blobs/sha256/%x", saved, sha256.Sum256(sharedLayer())), gzipped(sharedLayer()), 0o600))

		blobErr := f.store.Import(f.Context(), "localhost/app:1", packDirectory(f, saved))

		for i, err := range []error{pullErr, importErr, blobErr} {
			if !strings.Contains(fmt.Sprint(err), wrongDigest) || f.count() != 0 {
				f.Errorf("attempt %d: got %v and %d images", i, err, f.count())
			}
		}
	})
}

// The registry library takes the digest of a signed manifest from a header of the response.
func TestPull_trustsNoDigestThatTheRegistryClaims(t *testing.T) {
	f := newFixture(t)

	forged, err := f.push("linux", runtime.GOARCH, archive(file("evil", 1))).RawManifest()
	f.must(err)

	trusted := f.push("linux", runtime.GOARCH, archive(file("good", 1)))
	digest, _ := trusted.Digest()

	ref, err := name.ParseReference(f.ref)
	f.must(err)
	f.must(remote.WriteIndex(ref, indexOf(trusted), remote.WithTransport(f.server.Client().Transport)))

	f.intercept.Store(new(func(w http.ResponseWriter, r *http.Request) bool {
		if !strings.HasSuffix(r.URL.Path, "/manifests/"+digest.String()) {
			return false
		}

		w.Header().Set("Content-Type", string(types.DockerManifestSchema1Signed))
		w.Header().Set("Docker-Content-Digest", digest.String())
		_, _ = w.Write(forged)

		return true
	}))

	if _, err := f.store.Resolve(t.Context(), f.ref, true); !strings.Contains(fmt.Sprint(err), wrongDigest) {
		t.Errorf("got %v", err)
	}
}

// packFiles returns an archive. A content that begins with "->" is the target of a symlink, and "|" is a FIFO.
func packFiles(files map[string]string) *bytes.Buffer {
	var packed bytes.Buffer
	w := tar.NewWriter(&packed)

	for _, name := range slices.Sorted(maps.Keys(files)) {
		h := file(name, int64(len(files[name])))

		if target, isLink := strings.CutPrefix(files[name], "->"); isLink {
			h = link(tar.TypeSymlink, name, target)
		} else if files[name] == "|" {
			h = link(tar.TypeFifo, name, "")
		}

		_ = w.WriteHeader(&h)
		_, _ = w.Write([]byte(files[name])[:h.Size])
	}

	_ = w.Close()

	return &packed
}

func TestImport_dockerArchiveThatRepeatsALayer(t *testing.T) {
	withBothStores(t, func(f *fixture) {
		config, err := f.push("linux", runtime.GOARCH, sharedLayer(), sharedLayer()).RawConfigFile()
		f.must(err)

		outside := f.TempDir() + "/layer.tar"
		f.must(os.WriteFile(outside, sharedLayer(), 0o600))

		for second, want := range map[string]string{
			"->../1/layer.tar": "<nil>",
			"->" + outside:     "no regular file",
			"|":                "no regular file",
		} {
			err := f.store.Import(f.Context(), "localhost/app:1", packFiles(map[string]string{
				"manifest.json": `[{"Config": "config.json", "Layers": ["1/layer.tar", "2/layer.tar"]}]`,
				"config.json":   string(config),
				"1/layer.tar":   string(sharedLayer()),
				"2/layer.tar":   second,
			}))
			if !strings.Contains(fmt.Sprint(err), want) {
				f.Errorf("%s: got %v, want %s", second, err, want)
			}
		}
	})
}

func TestImport_limitsWhatItReadsIntoMemory(t *testing.T) {
	f := newFixture(t)
	f.must(f.store.Close())

	var err error

	f.options.MaxSize = 1 << 30
	f.store, err = image.Open(f.options)
	f.must(err)

	huge, err := json.Marshal(v1.IndexManifest{Manifests: []v1.Descriptor{{Size: 1 << 30, Digest: newLayer(nil).diffID}}})
	f.must(err)

	for want, files := range map[string]map[string]string{
		"larger than 4 MiB": {"oci-layout": "", "index.json": strings.Repeat(" ", 5<<20)},
		"implausible size":  {"oci-layout": "", "index.json": string(huge)},
		"at most 160":       {"manifest.json": `[{"Config": "c", "Layers": [` + strings.Repeat(`"a", `, 200) + `"a"]}]`},
	} {
		if err := f.store.Import(t.Context(), "localhost/app:1", packFiles(files)); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

// hostileLayer draws entries from few names, so that they replace each other and lead through each other.
func hostileLayer(random *rand.Rand, outside string) []byte {
	pick := func(choices ...string) string { return choices[random.IntN(len(choices))] }

	var entries []tar.Header

	for range 1 + random.IntN(6) {
		name := pick("a", "b", "a", "b", "dev")
		if random.IntN(2) == 0 {
			name += "/" + pick("a", "b", "victim", "new", ".wh.victim", ".wh.a", ".wh..wh..opq", ".wh..", ".wh...")
		}

		if random.IntN(25) == 0 {
			name = pick("../", outside+"/", strings.Repeat("d/", 1500), strings.Repeat("x", 100_000), ".wh..wh.plnk/") + name
		}

		target := pick("a", "b", "/a", "/b/../a", "..", "/", outside, outside+"/victim", strings.Repeat("../", 20)+outside)
		kinds := []byte{tar.TypeReg, tar.TypeDir, tar.TypeSymlink, tar.TypeSymlink, tar.TypeSymlink, tar.TypeLink, tar.TypeFifo, tar.TypeChar}

		entries = append(entries, tar.Header{
			Typeflag:   kinds[random.IntN(len(kinds))],
			Name:       name,
			Linkname:   target,
			Mode:       0o4777,
			Uid:        random.IntN(2),
			PAXRecords: map[string]string{"SCHILY.xattr.user.a": "x"},
		})
	}

	return gzipped(archive(entries...))
}

// describeTree returns the change time of each file, which any write, chmod, chown or link updates.
func describeTree(f *fixture, dir string) map[string]time.Time {
	tree := map[string]time.Time{}

	f.must(filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}

		info, err := entry.Info()
		if err == nil {
			tree[path] = host.ChangeTime(info)
		}

		return err
	}))

	return tree
}

func TestHostileLayers_changeNothingOutsideAndBlockNobody(t *testing.T) {
	withBothStores(t, func(f *fixture) {
		outside := f.TempDir()
		f.must(os.WriteFile(outside+"/victim", []byte("precious"), 0o600))

		before := describeTree(f, outside)

		for seed := range cases.Count(uint64(100)) {
			random := rand.New(rand.NewPCG(seed, 0))
			layers := [][]byte{hostileLayer(random, outside), hostileLayer(random, outside)}

			// The limits on time are longer, so a layer that blocks runs into this deadline.
			ctx, cancel := context.WithTimeout(f.Context(), time.Minute)

			saved := packDirectory(f, saveLayout(f, f.push("linux", runtime.GOARCH, layers[1], layers[0])))

			f.push("linux", runtime.GOARCH, layers...)
			hostile := f.resolve()

			f.push("linux", runtime.GOARCH, archive(file(fmt.Sprint("good", seed), 1)))
			good := f.resolve()

			// Some of these layers are valid, so only their effects matter.
			var attacks sync.WaitGroup
			attacks.Go(func() { _ = f.store.Pull(ctx, f.ref, hostile, func(jailapi.Progress) {}) })
			attacks.Go(func() { _ = f.store.Import(ctx, "localhost/app:1", saved) })
			attacks.Go(func() { _ = f.store.Import(ctx, fmt.Sprint("base/app", seed), bytes.NewReader(layers[0])) })

			err := f.store.Pull(ctx, f.ref, good, func(jailapi.Progress) {})
			attacks.Wait()

			if err != nil || ctx.Err() != nil {
				f.Fatalf("seed %d: the good pull: %v; the deadline: %v", seed, err, ctx.Err())
			}

			cancel()

			if diff := cmp.Diff(before, describeTree(f, outside)); diff != "" {
				f.Fatalf("seed %d has changed files outside the store:\n%s", seed, diff)
			}
		}
	})
}

func (f *fixture) resolve() *image.Image {
	img, err := f.store.Resolve(f.Context(), f.ref, true)
	f.must(err)

	return img
}

// trickle keeps the downloads of some layers alive without ever finishing them. It reports the start and the end of
// each request.
func (f *fixture) trickle(layers ...[]byte) (started, ended <-chan struct{}) {
	starts := make(chan struct{}, 10)
	ends := make(chan struct{}, 10)

	f.intercept.Store(new(func(w http.ResponseWriter, r *http.Request) bool {
		isRequested := func(l []byte) bool { return strings.HasSuffix(r.URL.Path, fmt.Sprintf("%x", sha256.Sum256(l))) }
		if r.Method != http.MethodGet || !slices.ContainsFunc(layers, isRequested) {
			return false
		}

		starts <- struct{}{}

		for tick := time.Tick(100 * time.Millisecond); r.Context().Err() == nil; <-tick {
			_, _ = w.Write([]byte{0})
			_ = http.NewResponseController(w).Flush()
		}

		ends <- struct{}{}

		return true
	}))

	return starts, ends
}

func (f *fixture) receive(what string, from <-chan struct{}) {
	f.Helper()

	select {
	case <-from:
	case <-time.After(time.Minute):
		f.Fatal("timed out waiting for " + what)
	}
}

// startPull returns a function that disconnects the client, and waits for it.
func (f *fixture) startPull(img *image.Image, report func(jailapi.Progress)) (leave func()) {
	ctx, cancel := context.WithCancel(f.Context())

	var client sync.WaitGroup
	client.Go(func() { _ = f.store.Pull(ctx, f.ref, img, report) })

	return func() {
		cancel()
		client.Wait()
	}
}

func TestPull_endsWithItsLastClient(t *testing.T) {
	f := newFixture(t)
	f.push("linux", runtime.GOARCH, sharedLayer())

	started, ended := f.trickle(sharedLayer())
	reported := make(chan struct{}, 100)

	leaveFirst := f.startPull(f.resolve(), func(jailapi.Progress) {})
	f.receive("the download", started)

	leaveSecond := f.startPull(f.resolve(), func(jailapi.Progress) { reported <- struct{}{} })
	f.receive("the second client", reported)

	leaveFirst()
	f.receive("progress after the first client has left", reported)

	leaveSecond()
	f.receive("the end of the download", ended)

	// The next client does not inherit the cancellation.
	f.intercept.Store(nil)
	f.must(os.Remove(f.cached(sharedLayer())))

	img := f.resolve()

	await.Until(t, "the image", func() bool {
		_, err := f.store.Ensure(t.Context(), f.ref, img)
		f.must(err)

		return f.count() == 1
	})
}

// stuckDatasets keeps a pull busy until that is cancelled.
type stuckDatasets struct {
	driver.Datasets

	cancelled atomic.Int32
}

func (d *stuckDatasets) List(ctx context.Context) (map[string]driver.Dataset, error) {
	<-ctx.Done()
	d.cancelled.Add(1)

	return nil, ctx.Err()
}

func TestEnsure_pullsOnlyWhileAJailKeepsAsking(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fixture{T: t}
		datasets := &stuckDatasets{}

		store, err := image.Open(image.Options{Now: time.Now, Driver: driver.Driver{Datasets: datasets}, Dir: t.TempDir()})
		f.must(err)

		defer func() { f.must(store.Close()) }()

		for range 10 {
			_, err := store.Ensure(t.Context(), "app", &image.Image{Digest: "sha256:1"})
			f.must(err)

			<-time.After(20 * time.Second)
		}

		whileAsking := datasets.cancelled.Load()
		<-time.After(time.Minute)

		if afterwards := datasets.cancelled.Load(); whileAsking != 0 || afterwards != 1 {
			t.Errorf("cancelled %d times while the jail was asking, and %d times afterwards", whileAsking, afterwards)
		}
	})
}

func TestPull_isNotBlockedByEndlessOnes(t *testing.T) {
	f := newFixture(t)

	endless := [][]byte{archive(file("first", 9)), archive(file("second", 9))}
	started, _ := f.trickle(endless...)

	for _, layer := range endless {
		f.push("linux", runtime.GOARCH, layer)

		leave := f.startPull(f.resolve(), func(jailapi.Progress) {})
		defer leave()

		f.receive("the download", started)
	}

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()

	f.push("linux", runtime.GOARCH, sharedLayer())
	f.must(f.store.Pull(ctx, f.ref, f.resolve(), func(jailapi.Progress) {}))
}

// The sandbox must let the child find and run the program xz.
func TestImport_xz(t *testing.T) {
	parts.Need(t, "xz")

	f := newFixture(t)

	xz := exec.CommandContext(t.Context(), "xz")
	xz.Stdin = bytes.NewReader(sharedLayer())

	compressed, err := xz.Output()
	f.must(err)
	f.must(f.store.Import(t.Context(), "base/app", bytes.NewReader(compressed)))

	_, err = os.Stat(f.datasets.Path("p/base/app") + "/a")
	f.must(err)
}
