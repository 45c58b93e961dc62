package restic

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
)

// configFile is the file that makes a directory a repository.
const configFile = "config"

// layout returns the directories in which a repository keeps its files. restic treats every file there as its own.
// See https://restic.readthedocs.io/en/stable/100_references.html#repository-layout.
func layout() []string {
	return []string{"data", "index", "keys", "locks", "snapshots"}
}

// checkNotNested refuses to create a local repository that would share files with another one. Pruning the outer
// repository would delete the files of the inner one, and the inner files would look like damage in the outer one.
// A cluster's operator could otherwise harm the host's repository in these ways, without knowing its password.
func checkNotNested(dir string) error {
	if isRepository(dir) {
		return nil
	}

	if isInsideRepository(dir) {
		return &failure{message: "the repository's directory is among the files of another repository: " +
			"choose a separate directory"}
	}

	for _, name := range layout() {
		if containsRepository(filepath.Join(dir, name)) {
			return &failure{message: "the repository's subdirectory " + name + " holds another repository: choose a separate directory"}
		}
	}

	return nil
}

func isRepository(dir string) bool {
	config, err := os.Stat(filepath.Join(dir, configFile))
	if err != nil || !config.Mode().IsRegular() {
		return false
	}

	keys, err := os.Stat(filepath.Join(dir, "keys"))

	return err == nil && keys.IsDir()
}

// isInsideRepository reports whether dir is at or below a directory in which a repository keeps its files; see layout.
func isInsideRepository(dir string) bool {
	for dir = filepath.Clean(dir); dir != "/"; dir = filepath.Dir(dir) {
		if slices.Contains(layout(), filepath.Base(dir)) && isRepository(filepath.Dir(dir)) {
			return true
		}
	}

	return false
}

// containsRepository reports whether dir or a directory below it is a repository.
func containsRepository(dir string) (found bool) {
	// Ignore errors: a directory that root cannot read also makes restic fail, with a better message.
	_ = filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Name() == configFile && isRepository(filepath.Dir(path)) {
			found = true
			return fs.SkipAll
		}

		return nil
	})

	return found
}
