package restart

import (
	"context"
	"errors"
	"io/fs"
	"path"
	"strings"

	"github.com/tlspu/keel/core/host"
)

// An Entry is one restart journal that List has found in a directory. If Err is set, the journal is unreadable and
// Record is empty.
type Entry struct {
	Name   string // file name without the suffix
	Path   string // the path on the machine
	Record Record
	Err    error
}

// List reads the journals in a directory of a machine, sorted by name. A journal is any file whose name ends in suffix.
// List changes nothing. It returns no entries if the directory is missing, and an error if the directory is unreadable.
func List(ctx context.Context, tree *host.Tree, dir, suffix string) ([]Entry, error) {
	files, err := tree.List(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	var list []Entry
	for _, file := range files {
		name, ok := strings.CutSuffix(file, suffix)
		if !ok {
			continue
		}

		journalPath := path.Join(dir, file)
		rec, open, err := NewFile(tree, journalPath).Load(ctx)
		if err == nil && !open {
			continue // removed in the meantime
		}

		list = append(list, Entry{Name: name, Path: journalPath, Record: rec, Err: err})
	}

	return list, nil
}
