package appliance

import (
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
)

// A file is what hostFiles knows of a path.
type file struct {
	attributes string
	content    string // or the target of a symlink
}

type hostFiles map[string]file

// readFiles reads the configuration and the home directories.
func (h host) readFiles() hostFiles {
	h.t.Helper()

	s := hostFiles{}

	for _, dir := range []string{"/etc", "/home", "/root"} {
		h.must(filepath.Walk(h.Root()+dir, func(path string, info fs.FileInfo, err error) error {
			if err != nil {
				return err
			}

			owner := info.Sys().(*syscall.Stat_t)
			f := file{attributes: fmt.Sprint(info.Mode(), owner.Uid, owner.Gid)}

			if info.Mode().IsRegular() {
				var content []byte
				content, err = os.ReadFile(path)
				f.content = string(content)
			} else if info.Mode()&fs.ModeSymlink != 0 {
				f.content, err = os.Readlink(path)
			}

			s[strings.TrimPrefix(path, h.Root())] = f
			return err
		}))
	}

	// The spec is the test's own, and the order in the alias database is arbitrary.
	delete(s, "/etc/keel/instance.yaml")
	delete(s, "/etc/aliases.db")

	// The account tools leave backups, and add a member at the end.
	maps.DeleteFunc(s, func(path string, _ file) bool { return strings.HasSuffix(path, "-") })

	for _, path := range []string{"/etc/group", "/etc/gshadow"} {
		s[path] = file{attributes: s[path].attributes, content: memberList.ReplaceAllStringFunc(s[path].content, sortMembers)}
	}

	return s
}

var memberList = regexp.MustCompile(`\w+(,\w+)+`)

func sortMembers(list string) string {
	return strings.Join(slices.Sorted(strings.SplitSeq(list, ",")), ",")
}

// changed returns the paths that differ.
func (f hostFiles) changed(other hostFiles) (paths []string) {
	all := maps.Clone(f)
	maps.Copy(all, other)

	for _, path := range slices.Sorted(maps.Keys(all)) {
		if f[path] != other[path] {
			paths = append(paths, path)
		}
	}

	return paths
}

// commandEffects has the paths that a command in a plan may change.
var commandEffects = map[string]*regexp.Regexp{
	"useradd ":           regexp.MustCompile(`^/etc/(passwd|g?shadow|group|sub[ug]id)-?$|^/home/\w+(/\.(bash\w+|profile))?$`),
	"usermod ":           regexp.MustCompile(`^/etc/(passwd|g?shadow|group)-?$`),
	"systemctl enable ":  regexp.MustCompile(`^/etc/(rc.\.d|systemd/system)/`),
	"systemctl disable ": regexp.MustCompile(`^/etc/(rc.\.d|systemd/system)/`),
}

// checkPlan returns an error unless the output of a dry run tells exactly how f became after.
func (f hostFiles) checkPlan(plan string, after hostFiles) error {
	predicted, err := f.patch(plan)
	if err != nil {
		return err
	}

	for path, content := range predicted {
		if !strings.HasPrefix(path, "/var/") && !sameLines(content, after[path].content) {
			return fmt.Errorf("the dry run predicted for %s:\n%s\nbut it has:\n%s", path, content, after[path].content)
		}
	}

	for _, path := range f.changed(after) {
		_, explained := predicted[path]

		isLink := strings.Contains(plan, "link "+path+" (-> "+after[path].content+")")
		isRemoved := after[path] == (file{}) && strings.Contains(plan, "remove "+path+"\n")
		isParent := f[path] == (file{}) && strings.Contains(plan, " "+path+"/")
		explained = explained || isLink || isRemoved || isParent

		for command, effects := range commandEffects {
			explained = explained || (strings.Contains(plan, command) && effects.MatchString(path))
		}

		if !explained {
			return fmt.Errorf("the dry run did not show the change of %s", path)
		}
	}

	return nil
}

// sameLines compares two texts, of which the first may have withheld values.
func sameLines(shown, actual string) bool {
	return slices.EqualFunc(strings.Split(shown, "\n"), strings.Split(actual, "\n"), func(a, b string) bool {
		visible, _, isWithheld := strings.Cut(a, "(withheld")
		return a == b || (isWithheld && strings.HasPrefix(b, visible))
	})
}

var hunkHeader = regexp.MustCompile(`^@@ -\d+(?:,\d+)? \+(\d+)(,0)?`)

// patch applies the indented diffs in a plan, and returns the new contents by path.
func (f hostFiles) patch(plan string) (map[string]string, error) {
	contents := map[string]string{}
	path := ""
	at := 0

	for line := range strings.Lines(plan) {
		line, isDiff := strings.CutPrefix(line, "  ")
		lines := slices.Collect(strings.Lines(contents[path]))

		switch {
		case !isDiff, strings.HasPrefix(line, "+++ "), strings.HasPrefix(line, "--- /var/"):
			if strings.HasPrefix(line, "--- ") {
				path = ""
			}
			continue
		case strings.HasPrefix(line, "--- "):
			path = strings.Fields(line)[1]
			if _, patched := contents[path]; !patched {
				contents[path] = f[path].content
			}
			continue
		case path == "":
			continue
		case hunkHeader.MatchString(line):
			_, _ = fmt.Sscan(hunkHeader.FindStringSubmatch(line)[1], &at)
			at = max(at-1, 0)
		case line[0] == '+':
			lines = slices.Insert(lines, at, line[1:])
			at++
		case at >= len(lines) || !sameLines(line[1:], lines[at]):
			return nil, fmt.Errorf("the diff of %s does not apply at %q", path, line)
		case line[0] == '-':
			lines = slices.Delete(lines, at, at+1)
		default:
			at++
		}

		contents[path] = strings.Join(lines, "")
	}

	return contents, nil
}
