package download

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/statefile"
)

const (
	stateDir = "/var/lib/keel/downloads"
	// spoolFile temporarily holds the downloaded archive. One fixed name is enough, because the host lock prevents
	// concurrent downloads.
	spoolFile = stateDir + "/archive"

	maxMembers = 50_000
	maxName    = 4096

	unpacked = "unpacked"
)

// A manifest maps the relative path of each unpacked archive entry to its type, checksum and other expected properties.
// It is stored on the host, so that Observe can detect drift without the archive.
type manifest map[string]fingerprint

// manifestRecord is the content of the state file that lists the files unpacked from an archive. See
// handler.ManifestFormat.
type manifestRecord struct {
	Files manifest `json:"files"`
}

func (d desired) manifestFile() string {
	identity := fmt.Appendf(nil, "%q %s %d %q", d.path, d.sha256, d.strip, d.include)
	return fmt.Sprintf("%s/%x.json", stateDir, sha256.Sum256(identity))
}

// observeArchive compares the files on the host with the list that Keel stored when it unpacked the archive. The result
// is the observed value of the field "files", such as "missing or altered: bin/tool". It is nil if the list is missing
// or corrupt.
func (d desired) observeArchive(ctx context.Context, files *host.View) any {
	var record manifestRecord

	err := handler.ManifestFormat().Load(files, d.manifestFile(), &record)
	rebuild := statefile.IsMissing(err) || statefile.IsCorrupt(err)
	if err != nil && !rebuild {
		return drift.UnknownFrom(err)
	}

	members := record.Files
	if rebuild || len(members) == 0 {
		return nil // unpacking rebuilds the manifest
	}

	var differ []string
	for _, name := range slices.Sorted(maps.Keys(members)) {
		same, err := d.matches(ctx, files, name, members[name])
		if err := errors.Join(err, ctx.Err()); err != nil {
			return drift.UnknownFrom(err)
		}

		if !same {
			differ = append(differ, name)
		}
	}

	if differ != nil {
		return "missing or altered: " + handler.Listed(differ)
	}

	if dirs := d.misowned(files, members); dirs != nil {
		return "wrong owner: " + handler.Listed(dirs)
	}

	return unpacked
}

// matches reports whether an unpacked file still has the type, mode and content that it had in the archive. A regular
// file must also have the declared owner.
func (d desired) matches(ctx context.Context, files *host.View, name string, want fingerprint) (bool, error) {
	name = path.Join(d.path, name)
	if want.Mode.IsDir() {
		name += "/." // also accept a symlink to a directory
	}

	found, owner, err := inspect(ctx, files, name, want.Size)
	if host.IsMissing(err) {
		return false, nil
	}

	return found == want && (owner == d.owner || !want.Mode.IsRegular()), err
}

// checkOverlap returns an error if unpacking would replace a file of another NodeConfig's archive.
func (d desired) checkOverlap(ctx context.Context, req handler.Request, members manifest) error {
	var replaced []string

	for _, name := range slices.Sorted(maps.Keys(members)) {
		file := path.Join(d.path, name)
		if _, err := req.Files.Lstat(file); err != nil {
			continue
		}

		if same, _ := d.matches(ctx, req.Files, name, members[name]); !same {
			replaced = append(replaced, file)
		}
	}

	if req.Listed == nil || len(replaced) == 0 {
		return nil
	}

	if file, by := req.Listed(replaced); file != "" {
		return fmt.Errorf("%s belongs to an archive of the NodeConfig %s: leave it out with include, or choose another path", file, by)
	}

	return nil
}

// ensureArchive downloads and unpacks an archive. It checks the whole archive before it writes the first file.
func (h Handler) ensureArchive(ctx context.Context, want desired, c handler.Call) (changed bool, err error) {
	tree := c.Tree

	_, err = h.fetch(ctx, want.source, tree.Own(), spoolFile, host.Attr{Parents: 0o755, Unsynced: true})
	if err != nil {
		return false, err
	}

	archive, err := tree.Open(spoolFile)
	if err != nil {
		return false, err
	}
	defer archive.Close() //nolint:errcheck // only read

	if _, err := tree.Own().Remove(spoolFile); err != nil {
		return false, err
	}

	members, err := want.scan(ctx, archive)
	if err == nil {
		err = want.checkDestinations(&tree.View, members)
	}
	if err == nil {
		err = want.checkOverlap(ctx, c.Request, members)
	}
	if err != nil {
		return false, fmt.Errorf("unpack: %w", err)
	}

	err = handler.ManifestFormat().Save(ctx, tree.Own(), want.manifestFile(), manifestRecord{Files: members}, attr(0o644))
	if err != nil {
		return false, err
	}

	return want.extract(ctx, tree, archive, members)
}

// extract writes the selected archive entries to the destination, and then sets the owner of their directories.
func (d desired) extract(ctx context.Context, tree *host.Tree, archive *os.File, members manifest) (changed bool, err error) {
	isNew, err := tree.Mkdir(d.path, 0o755)
	if err == nil && isNew && !d.owner.isKeel() {
		_, err = d.owner.take(tree, d.path)
	}
	if err != nil {
		return isNew, err
	}

	changed = isNew

	err = walkArchive(archive, func(entry member) error {
		name := d.selected(entry.name)
		if name == "" {
			return nil
		}

		wrote, err := d.write(ctx, tree, path.Join(d.path, name), members[name], entry)
		changed = changed || wrote
		return err
	})
	if err != nil {
		return changed, err
	}

	given, err := handler.EnsureEach(d.misowned(&tree.View, members), func(dir string) (bool, error) {
		return d.owner.take(tree, dir)
	})

	return changed || given, err
}

// selected applies the parameters stripComponents and include to the name of an archive entry. It returns the entry's
// path relative to the destination, or "" if the entry is not to be unpacked.
func (d desired) selected(name string) string {
	parts := strings.Split(path.Clean(name), "/")
	name = path.Join(parts[min(d.strip, len(parts)):]...)

	excluded := d.include != nil &&
		!slices.ContainsFunc(d.include, func(pattern string) bool { return includes(pattern, name) })
	if name == "." || excluded {
		return ""
	}

	return name
}

// includes reports whether a pattern matches a path, or one of the path's parent directories.
func includes(pattern, name string) bool {
	for ; name != "." && name != "/"; name = path.Dir(name) {
		if ok, _ := path.Match(path.Clean(pattern), name); ok {
			return true
		}
	}

	return false
}

// scan validates an archive without unpacking it, and returns the path and expected state of each entry to unpack.
func (d desired) scan(ctx context.Context, archive *os.File) (manifest, error) {
	members := manifest{}
	room := d.maxBytes

	err := walkArchive(archive, func(entry member) (err error) {
		room -= entry.size
		switch {
		case !filepath.IsLocal(entry.name) || len(entry.name) > maxName:
			return fmt.Errorf("member %.200q escapes the directory", entry.name)
		case entry.size < 0 || room < 0:
			return fmt.Errorf("the content is larger than %d MiB: raise maxMiB", d.maxBytes>>20)
		case len(members) >= maxMembers:
			return fmt.Errorf("the archive has more than %d members: select fewer with include", maxMembers)
		}

		name := d.selected(entry.name)
		if name == "" {
			return ctx.Err()
		}
		if !utf8.ValidString(name + entry.link) { // the manifest is JSON, which can only hold UTF-8
			return fmt.Errorf("member %q has a name or target that is not UTF-8: leave it out with include", name)
		}

		earlier, twice := members[name]
		bothDirectories := earlier.Mode.IsDir() && entry.mode.IsDir()
		if twice && !bothDirectories {
			return fmt.Errorf("member %q occurs twice: check stripComponents", name)
		}

		members[name], err = d.describe(ctx, name, entry, members)
		return errors.Join(err, ctx.Err())
	})
	if err != nil {
		return nil, err
	}

	names := slices.Collect(maps.Keys(members))
	for _, pattern := range d.include {
		if !slices.ContainsFunc(names, func(name string) bool { return includes(pattern, name) }) {
			return nil, fmt.Errorf("no member matches %q: check include and stripComponents", pattern)
		}
	}

	if len(members) == 0 {
		return nil, errors.New("nothing to unpack: check stripComponents")
	}

	return members, nil
}

// describe returns the type, checksum and other properties that an archive entry will have once it is unpacked. A hard
// link becomes a copy of the file that it refers to, which must come earlier in the archive.
func (d desired) describe(ctx context.Context, name string, entry member, earlier manifest) (fingerprint, error) {
	switch {
	case entry.mode.IsDir():
		return fingerprint{Mode: fs.ModeDir}, nil
	case entry.mode.Type() == fs.ModeSymlink:
		// The target is cleaned, because ".." after another symlink, as in "link/..", could lead out of the directory.
		if path.IsAbs(entry.link) || !filepath.IsLocal(path.Join(path.Dir(name), entry.link)) {
			return fingerprint{}, fmt.Errorf("symlink %q escapes the directory: leave it out with include", name)
		}
		return fingerprint{Mode: fs.ModeSymlink, Target: path.Clean(entry.link)}, nil
	case !entry.mode.IsRegular():
		return fingerprint{}, fmt.Errorf("member %q is a device or a pipe: leave it out with include", name)
	case entry.link == "":
		sum, err := checksum(ctx, entry.content)
		return fingerprint{Mode: entry.mode & 0o755, Size: entry.size, SHA256: sum}, err
	}

	original := earlier[d.selected(entry.link)]
	if original.SHA256 == "" {
		return original, fmt.Errorf("hard link %q does not refer to an unpacked file", name)
	}

	return original, nil
}

// checkDestinations returns an error if an archive entry cannot be written. It also rejects an entry whose path leads
// through a symlink from the archive, or through an existing symlink that points outside the destination. Such an entry
// could overwrite any file on the host.
func (d desired) checkDestinations(files *host.View, m manifest) error {
	top, err := files.Resolve(d.path)
	if err != nil && !host.IsMissing(err) {
		return err
	}

	checked := map[string]bool{".": true}
	for _, name := range slices.Sorted(maps.Keys(m)) {
		if m[name].Mode.IsDir() {
			name += "/.keel" // check a directory by testing whether a file can be written in it
		}

		for dir := path.Dir(name); !checked[dir]; dir = path.Dir(dir) {
			checked[dir] = true

			if parent, ok := m[dir]; ok && !parent.Mode.IsDir() {
				return fmt.Errorf("member %q has members below it but is not a directory", dir)
			}

			real, err := files.Resolve(path.Join(d.path, dir))
			if err == nil && !strings.HasPrefix(real+"/", top+"/") {
				return fmt.Errorf("%s escapes the directory: it leads to %s", path.Join(d.path, dir), real)
			}
		}

		if err := files.CanPut(path.Join(d.path, name), nil, attr(0o644)); err != nil {
			return err
		}
	}

	return nil
}

func (d desired) write(
	ctx context.Context,
	tree *host.Tree,
	to string,
	want fingerprint,
	entry member,
) (changed bool, err error) {
	switch {
	case want.Mode.IsDir():
		changed, err = tree.Mkdir(path.Dir(to), 0o755)
		if err != nil {
			return changed, err
		}

		made, err := tree.Mkdir(to, entry.mode&0o755|0o700)
		return changed || made, err
	case want.Mode == fs.ModeSymlink:
		changed, err = tree.Mkdir(path.Dir(to), 0o755)
		if err != nil {
			return changed, err
		}

		linked, err := tree.Symlink(want.Target, to)
		return changed || linked, err
	case entry.link != "":
		original, err := tree.Open(path.Join(d.path, d.selected(entry.link)))
		if err != nil {
			return false, err
		}
		defer original.Close() //nolint:errcheck // only read

		// Verify the checksum while copying. A user who can write to the directory may have renamed a private file to
		// the name of the original, and the copy would reveal that file.
		entry.content = &checkedCopy{from: io.LimitReader(original, want.Size), sum: sha256.New(), want: want.SHA256}
	}

	return tree.Put(ctx, to, entry.content, d.owner.attr(want.Mode))
}

// A checkedCopy reads an unpacked file again, and fails at the end unless the content has the expected checksum.
type checkedCopy struct {
	from io.Reader
	sum  hash.Hash
	want string
}

func (c *checkedCopy) Read(b []byte) (int, error) {
	n, err := io.TeeReader(c.from, c.sum).Read(b)
	if errors.Is(err, io.EOF) && hex.EncodeToString(c.sum.Sum(nil)) != c.want {
		return n, errors.New("another process has replaced the file that this hard link refers to: run again")
	}

	return n, err
}
