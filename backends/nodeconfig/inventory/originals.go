package inventory

import (
	"slices"

	"github.com/tlspu/keel/core/accounts"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
)

// chooseFiles selects those of the intact files whose originals may return.
func (r *Restoration) chooseFiles(intact []string) error {
	byPath, _ := r.fileRecords()
	r.files = map[string]bool{}

	for _, file := range intact {
		records := byPath[file]

		reason, err := r.objection(records[len(records)-1])
		if err != nil {
			return err
		}

		if reason == "" {
			r.files[file] = true
		} else {
			r.keep(file+" as it is", reason)
		}
	}

	return nil
}

// objection returns why the original of a file must not return, or "".
func (o *Object) objection(original *host.UndoRecord) (string, error) {
	file := string(original.File.Path)

	switch {
	case onlyMetadata(original):
		return "", nil
	case original.File.Absent:
		return o.objectionToRemoval(file), nil
	case hasPath(o.Obsolete, file):
		return "its original is obsolete, because someone has written to it since", nil
	}

	for offered, checksum := range o.offeredVersions(file) {
		if !slices.Contains(o.Offered, checksum) {
			return "its original is obsolete: see " + offered, nil
		}
	}

	current, earlier, areTexts, err := o.versions(original)

	grants := accounts.IsAccessFile(file)
	if areTexts {
		grants = accounts.Grants(file, string(current), string(earlier))
	}

	if grants {
		return handler.WouldGrant, err
	}

	return "", err
}

// offeredVersions returns the checksums of the new versions that package managers have put beside a configuration
// file that was changed, by their paths.
func (o *Object) offeredVersions(file string) map[string]string {
	checksums := map[string]string{}

	for _, suffix := range []string{".dpkg-dist", ".ucf-dist", ".rpmnew", ".pacnew", ".apk-new", ".pkgnew"} {
		if state, err := o.store.tree.Fingerprint(file + suffix); err == nil && !state.Absent {
			checksums[file+suffix] = state.SHA256
		}
	}

	return checksums
}

// objectionToRemoval keeps a new file that revokes someone's access.
func (o *Object) objectionToRemoval(file string) string {
	current, _ := o.store.tree.Read(file, maxCompared) // such a file is a small text
	if accounts.Grants(file, string(current), "") {
		return handler.WouldGrant
	}

	return ""
}

// maxCompared is the size of the largest file whose text is searched or shown, in bytes.
const maxCompared = 4 << 20

// versions returns the content of a file, and that of its original. That of a missing file is empty. areTexts is
// false if one of them is too large, or if the original is a symlink.
func (o *Object) versions(original *host.UndoRecord) (current, earlier []byte, areTexts bool, err error) {
	info, current, err := o.store.tree.Load(string(original.File.Path), false, maxCompared)
	if err != nil && !host.IsMissing(err) {
		return nil, nil, false, err
	}

	areTexts = info.Size() <= maxCompared && original.File.Link == nil
	if original.File.SHA256 == "" {
		return current, nil, areTexts, nil
	}

	if original.Backup != nil && original.Backup.Size > maxCompared {
		return current, nil, false, nil
	}

	earlier, err = o.log.TextBefore(original)

	return current, earlier, areTexts, err
}

// editsGrantAccess reports whether undoing the edits to shared files would let someone in.
func (o *Object) editsGrantAccess() (bool, error) {
	for _, e := range o.Edits {
		current, err := o.text(e.Path)
		if err != nil {
			return false, err
		}

		if current != nil && accounts.Grants(string(e.Path), string(current), string(e.revertedIn(current))) {
			return true, nil
		}
	}

	return false, nil
}
