package user

import (
	"cmp"
	"context"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/accounts"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
)

// parseKeys parses the parameter authorizedKeys. It rejects a line that is not a public key, has options that sshd
// would reject, or repeats an earlier key.
func parseKeys(text string) ([]accounts.Key, error) {
	keys := []accounts.Key{}
	n := 0
	for line := range strings.Lines(text) {
		n++

		if accounts.IsComment(line) {
			continue
		}

		key, ok := accounts.ParseKey(line)
		switch {
		case !ok || !key.Complete():
			return keys, fmt.Errorf(
				"line %d is not a public key: copy the whole line from a file such as id_ed25519.pub",
				n)
		case !key.ValidOptions():
			return keys, fmt.Errorf(
				`line %d has options that sshd rejects: check their names and values; values need quotes and networks must have no host bits, as in from="192.0.2.0/24"`,
				n)
		case accounts.IndexOfKey(keys, key) >= 0:
			return keys, fmt.Errorf("line %d repeats an earlier key: remove one of them", n)
		}

		keys = append(keys, key)
	}

	return keys, nil
}

// show returns the declared value of the field "authorizedKeys": a short description of each key, or a drift.Secret if
// the parameters are sensitive.
func show(keys []accounts.Key, sensitive bool) any {
	lines := ""
	names := []string{}
	for _, k := range keys {
		lines += k.Line + "\n"
		names = append(names, k.String())
	}

	if sensitive {
		return drift.NewSecret([]byte(lines))
	}

	return names
}

// keysOf returns the path of the authorized_keys file in a home directory.
func keysOf(home string) string { return path.Join(home, ".ssh/authorized_keys") }

const (
	maxKeys = 1 << 20 // bytes of an authorized_keys file

	fileMode fs.FileMode = 0o600
	dirMode  fs.FileMode = 0o700

	// strict is the value of the field strictModes if sshd accepts the file.
	strict = "as sshd requires"
)

// A keyFile holds the observed state of a user's authorized_keys file, and the content that the file must get.
type keyFile struct {
	path    string
	uid     int
	gid     int
	next    string
	second  string   // the path of authorized_keys2 if that file must be removed, because sshd reads it too
	found   []string // the keys that the two files contain now
	command bool     // sshd also runs an AuthorizedKeysCommand
	same    bool     // the keys are as declared
	modes   string   // the constant strict, or a description of a path that sshd rejects
	refusal string   // why Keel cannot change the file
	err     error    // why the state of the file is unknown
}

// attr returns the attributes that give a file or directory the given mode, and make the user its owner.
func (k keyFile) attr(mode fs.FileMode) host.Attr {
	return host.Attr{Mode: &mode, UID: &k.uid, GID: &k.gid, Last: host.Follow}
}

// readKeys compares the authorized_keys file of a user with the declared keys.
func readKeys(files *host.View, entry []string, want []accounts.Key) keyFile {
	k := keyFile{path: keysOf(entry[homeField]), modes: strict}
	k.err = k.read(files, entry, want)

	return k
}

func (k *keyFile) read(files *host.View, entry []string, want []accounts.Key) (err error) {
	k.uid, err = accounts.Number(entry[uidField])
	if err != nil {
		return err
	}

	k.gid, err = accounts.Number(entry[gidField])
	if err != nil {
		return err
	}

	k.command, err = checkSSHD(files, entry[0], entry[homeField], k.uid)
	if err != nil {
		return err
	}

	info, text, err := files.Inspecting().Load(k.path, true, maxKeys)
	missing := host.IsMissing(err)

	switch {
	case missing: // a missing file has no keys
	case err != nil:
		return err
	case !info.Mode().IsRegular():
		return fmt.Errorf("read %s: the path is %s, not a regular file", k.path, info.Kind())
	}

	k.next, k.found = accounts.MergeKeys(string(text), want)
	k.readSecondFile(files)

	// Do not preserve the comments of a file that the user cannot read. The user may have renamed someone else's
	// private file to authorized_keys, so that Keel would copy its comments into a file that the user can read.
	if !missing && info.UID != k.uid && info.Mode()&0o004 == 0 && !k.acceptable(info, false) {
		k.next, _ = accounts.MergeKeys("", want)
	}

	isOversized := !missing && text == nil // the user must not be able to keep a key by padding the file
	if isOversized {
		k.found = append(k.found, "authorized_keys, which is too large to read")
	}

	k.same = k.next == string(text) && k.second == "" && !isOversized
	if k.same && missing {
		return nil // there are no keys, and none are wanted
	}

	if err := k.checkModes(files, path.Clean(entry[homeField])); err != nil || k.refusal != "" {
		return err
	}

	k.checkWritable(files)
	return nil
}

// readSecondFile adds the keys in authorized_keys2 to k.found, because sshd reads that file too. If the file has keys
// or cannot be read, it is marked for removal.
func (k *keyFile) readSecondFile(files *host.View) {
	text, err := files.Read(k.path+"2", maxKeys)
	_, keys := accounts.MergeKeys(string(text), nil)

	if err != nil && !host.IsMissing(err) { // the user must not be able to block Keel with an unreadable file
		keys = []string{"authorized_keys2, which Keel cannot read"}
	}

	if len(keys) > 0 {
		k.second = k.path + "2"
		k.found = append(k.found, keys...)
	}
}

// checkModes stores in k.modes any owner or mode that would make sshd ignore the user's keys. It
// checks home, .ssh and authorized_keys. Keel does not correct the home directory, so a problem
// there also blocks the change (k.refusal).
func (k *keyFile) checkModes(files *host.View, home string) error {
	for _, name := range []string{home, path.Dir(k.path), k.path} {
		info, err := files.Stat(name)
		switch {
		case host.IsMissing(err) && name == home:
			k.refusal = "the home directory " + home + " does not exist: create it first"
			return nil
		case host.IsMissing(err):
			continue
		case err != nil:
			return err
		case k.acceptable(info, name == home):
			continue
		}

		k.modes = fmt.Sprintf("%s has mode %04o and belongs to user %d", name, info.Mode().Perm(), info.UID)
		if name == home {
			k.refusal = "sshd ignores the keys, since " + k.modes + ": correct its owner, or run chmod go-w on it"
			return nil
		}
	}

	return nil
}

// acceptable reports whether sshd can read a file or directory, and will trust it. sshd reads the keys with the user's
// permissions.
func (k *keyFile) acceptable(info host.Info, isHome bool) bool {
	readers := fs.FileMode(0o005)
	if info.GID == k.gid || isHome {
		readers = 0o055
	}

	writableByOthers := info.Mode()&0o022 != 0
	readableOfRoot := info.UID == 0 && info.Mode()&readers != 0

	return !writableByOthers && (info.UID == k.uid || readableOfRoot)
}

// checkWritable sets k.refusal if Keel could not write authorized_keys or remove authorized_keys2.
func (k *keyFile) checkWritable(files *host.View) {
	err := files.CanPut(k.path, []byte(k.next), k.putAttr())
	if err == nil && k.second != "" {
		err = files.CanRemove(k.second)
	}

	if err != nil {
		k.refusal = err.Error()
	}
}

// commandWarning is reported if sshd has an AuthorizedKeysCommand. That is not an error, because cloud images set the
// command by default, and revoking a key must still work on them.
const commandWarning = "sshd also accepts the keys from its AuthorizedKeysCommand, which Keel does not manage"

// checkSSHD returns an error unless sshd reads the managed file and no other file with keys. authorized_keys2 is
// exempt, because Keel removes it. The first result reports whether sshd also runs an AuthorizedKeysCommand for the
// user.
func checkSSHD(files *host.View, user, home string, uid int) (hasCommand bool, err error) {
	config, err := accounts.LoadSSHDConfig(files)
	if err != nil {
		return false, err
	}

	names, err := config.KeyFiles(user, home, uid)
	if err != nil {
		return false, err
	}

	managed := keysOf(home)
	if !slices.Contains(names, managed) {
		return false, fmt.Errorf(
			"sshd does not read %s: add it to AuthorizedKeysFile, or manage %q with the file handler",
			managed, names)
	}

	for _, name := range names {
		if name == managed || name == managed+"2" {
			continue
		}

		text, err := files.Read(name, maxKeys)
		if err != nil && !host.IsMissing(err) {
			return false, err
		}

		if _, keys := accounts.MergeKeys(string(text), nil); len(keys) > 0 {
			return false, fmt.Errorf(
				"sshd also accepts the keys in %s: empty that file, or remove it from AuthorizedKeysFile",
				name)
		}
	}

	return config.HasKeysCommand(user), nil
}

func (k keyFile) putAttr() host.Attr {
	attr := k.attr(fileMode)
	attr.Parents = dirMode
	return attr
}

// write writes authorized_keys, gives the file and its directory the owner and modes that sshd's StrictModes requires,
// and removes authorized_keys2 if necessary.
func (k keyFile) write(ctx context.Context, tree *host.Tree) (changed bool, err error) {
	if k.same && k.modes == strict {
		return false, nil
	}

	if k.modes != strict {
		changed, err = tree.Chattr(path.Dir(k.path), k.attr(dirMode))
		if err != nil {
			return changed, err
		}
	}

	wrote, err := tree.Put(ctx, k.path, strings.NewReader(k.next), k.putAttr())
	changed = changed || wrote
	if err != nil || k.second == "" {
		return changed, err
	}

	removed, err := tree.Remove(k.second)
	return changed || removed, err
}

// keyEffects describes, for a dry run, the changes to the user's key files. The user does not have to exist yet.
func (d desired) keyEffects(files *host.View) []drift.Effect {
	if d.keys == nil {
		return nil
	}

	home, _ := accounts.Home(files, d.name) // after an error, Home returns the default directory
	file := keysOf(cmp.Or(d.home, home))
	text, _ := accounts.MergeKeys("", *d.keys)

	return []drift.Effect{{Path: file, Follow: true, Content: []byte(text)}, {Path: file + "2", Absent: true}}
}
