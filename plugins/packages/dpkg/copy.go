package dpkg

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"path"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/lazy/regexp"
	"github.com/tlspu/keel/core/statefile"
)

const (
	// workDir is private. While the copies are made, it holds the unpacked package of each worker.
	workDir = "/var/lib/keel/packages/work"

	// maxWorkers limits how many packages are copied at once, so that the host's services keep some of the disk's time.
	maxWorkers = 4

	copyTimeout = 30 * time.Minute
)

// A manifest accompanies the copy of a package. It holds what Restore needs to know beyond the content of the archive.
type manifest struct {
	// Files are the paths in the copy, except for directories that hold other paths.
	Files     []string                 `json:"files"`
	Conffiles map[string]conffileState `json:"conffiles,omitempty"`
	// Offered lists the conffiles that already had a .dpkg-dist file.
	Offered []string `json:"offered,omitempty"`
	// Spares maps each edited conffile to the path of a copy, for the case that a newer version moves or deletes it.
	Spares map[string]string `json:"spares,omitempty"`
	// Capabilities maps the paths of programs to their file capabilities.
	Capabilities map[string]string `json:"capabilities,omitempty"`
	// Auto is apt's mark for a package that is installed only as a dependency.
	Auto bool `json:"auto,omitempty"`
}

func manifestFormat() statefile.Format { return statefile.Format{Version: 1, MaxSize: 2 * maxOutput} }

func manifestOf(c host.PackageChange) string { return c.Copy + ".json" }

// WithCopies returns the transaction with the paths at which Copy is to store the packages, in a new directory.
func WithCopies(t host.Transaction) host.Transaction {
	dir := path.Join(host.PackageCopies, rand.Text()[:12])
	t = slices.Clone(t)

	for i, c := range t {
		if c.From != "" {
			t[i].Copy = path.Join(dir, copyName(c))
		}
	}

	return t
}

// copyName returns the name of the file with a package's copy. apt would split the path at a colon.
func copyName(c host.PackageChange) string { return strings.ReplaceAll(c.Name, ":", "_") + ".deb" }

// copied returns the changes that have a copy.
func copied(t host.Transaction) host.Transaction {
	return slices.DeleteFunc(slices.Clone(t), func(c host.PackageChange) bool { return c.Copy == "" })
}

// Copy rebuilds the installed packages that a transaction from WithCopies would change or remove. The copies are on the
// disk when Copy returns. After an error, none remain.
func (w Writer) Copy(ctx context.Context, t host.Transaction) error {
	if t.OnlyAdds() {
		return nil
	}

	err := errors.Join(w.copyAll(ctx, copied(t)), w.run(context.WithoutCancel(ctx), nil, "rm", "-rf", "--", workDir))
	if err != nil {
		return errors.Join(fmt.Errorf("copy the installed packages for a rollback: %w", err), w.Discard(t))
	}

	return nil
}

// Discard deletes the copies of a transaction that has changed nothing.
func (w Writer) Discard(t host.Transaction) error {
	if t.OnlyAdds() {
		return nil
	}

	return w.Tree.RemoveFlat(path.Dir(copied(t)[0].Copy))
}

func (w Writer) copyAll(ctx context.Context, t host.Transaction) error {
	db, err := w.database(ctx)
	if err != nil {
		return err
	}

	for _, c := range t {
		if db[c.Name].version != c.From {
			return fmt.Errorf("another program has just changed %s: try again", c.Name)
		}
	}

	workers := min(runtime.GOMAXPROCS(0), maxWorkers)
	all := make([]archive, len(t))

	err = distribute(ctx, workers, len(t), func(ctx context.Context, _, i int) (err error) {
		all[i], err = w.archiveOf(ctx, db[t[i].Name])
		all[i].change = t[i]

		return err
	})
	if err != nil {
		return err
	}

	// The largest come first, so that the workers finish together.
	slices.SortStableFunc(all, func(a, b archive) int { return cmp.Compare(b.size, a.size) })

	room, err := w.makeRoom(ctx, path.Dir(t[0].Copy))
	if err == nil {
		workers, err = workersFor(all, room, workers)
	}
	if err != nil {
		return err
	}

	auto, err := w.query(ctx, "apt-mark", "showauto")
	if err != nil {
		return err
	}

	compression := w.compression(ctx)

	if err := w.run(ctx, nil, "sh", "-ec", `rm -rf "$0"; mkdir -m 700 "$0"`, workDir); err != nil {
		return err
	}

	return distribute(ctx, workers, len(all), func(ctx context.Context, worker, i int) error {
		a := all[i]
		a.Auto = slices.Contains(strings.Fields(auto), a.change.Name)

		return w.copyOne(ctx, a, compression, path.Join(workDir, strconv.Itoa(worker)))
	})
}

// distribute calls f for the numbers below n, in several workers. It stops at the first error, and returns that error.
func distribute(ctx context.Context, workers, n int, f func(ctx context.Context, worker, i int) error) error {
	group, ctx := errgroup.WithContext(ctx)

	var taken atomic.Int64

	for worker := range workers {
		group.Go(func() error {
			for i := int(taken.Add(1)) - 1; i < n; i = int(taken.Add(1)) - 1 {
				if err := f(ctx, worker, i); err != nil {
					return err
				}
			}

			return nil
		})
	}

	return group.Wait()
}

// copyOne makes the copy of a package. It replaces the directory buildRoot with the package's files.
func (w Writer) copyOne(ctx context.Context, a archive, compression, buildRoot string) (err error) {
	if err := w.build(ctx, a, compression, buildRoot); err != nil {
		return err
	}

	a.Spares, err = w.saveEdits(ctx, a.Conffiles, a.change.Copy)
	if err != nil {
		return err
	}

	// The manifest is written last, so that it proves that the copy is complete.
	return manifestFormat().Save(ctx, w.Tree, manifestOf(a.change), a.manifest, host.Attr{})
}

// saveEdits copies the edited conffiles to paths that start with prefix, and returns the value for manifest.Spares.
func (w Writer) saveEdits(ctx context.Context, conffiles map[string]conffileState, prefix string) (map[string]string, error) {
	spares := map[string]string{}

	for name, state := range conffiles {
		if info, err := w.Files.Inspecting().Lstat(name); state != edited || err != nil || info.IsDir() {
			continue
		}

		spares[name] = fmt.Sprintf("%s.conffile%d", prefix, len(spares))

		if err := w.copyFile(ctx, name, spares[name]); err != nil {
			return nil, err
		}
	}

	return spares, nil
}

// copyFile copies a file or a symlink with its attributes, atomically and durably.
func (w Writer) copyFile(ctx context.Context, from, to string) error {
	const script = `cp -aT -- "$1" "$2.dpkg-tmp"; [ -L "$1" ] || sync -- "$2.dpkg-tmp"; mv -T -- "$2.dpkg-tmp" "$2"`

	return w.run(ctx, nil, "sh", "-ec", script, "copy", from, to)
}

// makeRoom creates the directory for the copies, and returns the free space of its disk in bytes.
func (w Writer) makeRoom(ctx context.Context, dir string) (room int64, _ error) {
	if _, err := w.Tree.Mkdir(host.PackageCopies, 0o755); err != nil {
		return 0, err
	}

	if _, err := w.Tree.Mkdir(dir, 0o700); err != nil {
		return 0, err
	}

	var blocks, blockSize int64

	out, err := w.query(ctx, "stat", "--file-system", "--format=%a %S", dir)
	if err == nil {
		_, err = fmt.Sscan(out, &blocks, &blockSize)
	}

	return blocks * blockSize, err
}

// workersFor returns how many workers fit on the disk, up to a limit. The disk needs room for all packages without
// compression, which leaves some for apt's downloads, and for one more package per worker in workDir. The archives must
// be sorted with the largest first.
func workersFor(all []archive, room int64, limit int) (workers int, _ error) {
	var needed int64
	for _, a := range all {
		needed += a.size
	}

	for _, a := range all[:min(limit, len(all))] {
		needed += a.size
		if needed > room {
			break
		}

		workers++
	}

	if workers == 0 {
		return 0, fmt.Errorf("%s has room for %d MiB, but %d MiB are needed: free some space there",
			host.PackageCopies, room>>20, needed>>20+1)
	}

	return workers, nil
}

// compression returns the fastest compression that dpkg-deb has. Debian 11 lacks zstd.
func (w Writer) compression(ctx context.Context) string {
	if help, _ := w.query(ctx, "dpkg-deb", "--help"); strings.Contains(help, "zstd") {
		return "zstd"
	}

	return "gzip"
}

// An archive is the plan for the copy of one package.
type archive struct {
	manifest

	change  host.PackageChange
	control string
	sources []string // the paths to read
	renames []string // options of tar, for the sources that have another name in the package
	size    int64    // of the sources, in bytes
}

func (w Writer) archiveOf(ctx context.Context, e entry) (a archive, _ error) {
	d, err := w.describe(ctx, e)
	if err != nil {
		return a, err
	}

	scripts, err := w.query(ctx, "dpkg-query", "--control-path", "--", e.qualified)
	if err != nil {
		return a, err
	}

	a.control = d.control
	a.Conffiles = d.conffiles

	for _, script := range strings.Fields(scripts) {
		a.add(script, "/DEBIAN/"+strings.TrimPrefix(path.Ext(script), "."))
	}

	var programs []string

	isCounted := map[uint64]bool{} // by inode, because hard links take no further room

	for _, f := range d.files {
		state, isConffile := d.conffiles[f.path]
		if isConffile && w.exists(f.path+".dpkg-dist") {
			a.Offered = append(a.Offered, f.path)
		}

		info, err := w.Files.Inspecting().Lstat(f.location)

		switch {
		case f.isParent && w.exists(f.path+"/."):
			a.sources = append(a.sources, "."+f.path+"/.")
		case f.isParent, host.IsMissing(err): // for example because of dpkg's --path-exclude
		case isConffile && state != pristine:
			// dpkg would take an edited file for the original, and the next upgrade would silently overwrite the edit.
			// The file is saved separately; see saveEdits.
		default:
			a.add(f.location, f.path)
			a.Files = append(a.Files, f.path)

			if !isCounted[info.Inode()] {
				a.size += info.Size()
			}

			isCounted[info.Inode()] = true

			if info.Mode().IsRegular() && info.Mode().Perm()&0o111 != 0 {
				programs = append(programs, f.location)
			}
		}
	}

	a.Capabilities, err = w.capabilities(ctx, programs)

	return a, err
}

// These match the characters that are special in the two parts of a sed expression whose delimiter is a comma.
var (
	specialInPattern     = regexp.MustCompile(`[\\.*\[^$,]`)
	specialInReplacement = regexp.MustCompile(`[\\&,]`)
)

// add includes the file at location under the given name.
func (a *archive) add(location, name string) {
	a.sources = append(a.sources, "."+location)

	if location != name {
		a.renames = append(a.renames, fmt.Sprintf(`--transform=flags=rh;s,^\.%s$,.%s,`,
			specialInPattern.ReplaceAllString(location, `\$0`), specialInReplacement.ReplaceAllString(name, `\$0`)))
	}
}

// assemble is a script that fills a new directory $0 with the files on its standard input. Its arguments are options of
// tar.
const assemble = `rm -rf "$0"; mkdir -m 755 "$0" "$0/DEBIAN"
tar -C / --no-recursion --null --verbatim-files-from "$@" -T - -cf - | tar -C "$0" -xpf -`

func (w Writer) build(ctx context.Context, a archive, compression, buildRoot string) error {
	argv := append([]string{"bash", "-euo", "pipefail", "-c", assemble, buildRoot}, a.renames...)
	if err := w.run(ctx, []byte(strings.Join(a.sources, "\x00")), argv...); err != nil {
		return err
	}

	var conffiles []byte

	for name, state := range a.Conffiles {
		if state == pristine || state == deleted {
			conffiles = append(conffiles, name+"\n"...)
		}

		// Without a placeholder, dpkg would forget that the file was deleted, and the next upgrade would bring it back.
		if state == deleted {
			if err := w.run(ctx, nil, "install", "-D", "-m", "644", "/dev/null", buildRoot+name); err != nil {
				return err
			}
		}
	}

	if err := w.Tree.Append(buildRoot+"/DEBIAN/control", []byte(a.control)); err != nil {
		return err
	}

	if err := w.Tree.Append(buildRoot+"/DEBIAN/conffiles", conffiles); err != nil {
		return err
	}

	return w.run(ctx, nil, "dpkg-deb", "--nocheck", "-Z"+compression, "-z1", "--build", buildRoot, a.change.Copy) // which syncs the file
}

func (w Writer) run(ctx context.Context, stdin []byte, argv ...string) error {
	_, err := w.Run.Run(ctx, command.Cmd{Argv: argv, Stdin: stdin, Env: []string{"TMPDIR=" + workDir}, Timeout: copyTimeout})
	return err
}
