package all

import (
	"archive/tar"
	"bytes"
	"crypto/sha256"
	"fmt"
	"io/fs"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/test/support/cases"
	"github.com/tlspu/keel/test/support/must"
	"github.com/tlspu/keel/test/support/parts"
)

// Each test declares one resource at this path. Others can write to shop and site, as the layout says.
const (
	shop   = "/srv/shop"
	site   = shop + "/site"
	target = site + "/data"
)

type params = map[string]string

// A use is one way in which a handler uses a path.
type use struct {
	name   string
	params params // without the path, unless that is more than the target
	// before is what the path holds at first. Its type is also that of the files which the attacker is after.
	before object
	// mounted is set if something is mounted there at first, or the swap area is active.
	mounted bool
	// byProgram is set if another program resolves the path. Keel then refuses a path that others can redirect.
	byProgram bool
	// touchesAnyName is set if the handler changes whichever files it finds in the directory at the path.
	touchesAnyName bool
	// onlyReads is set if the handler changes nothing at the path.
	onlyReads bool
}

// uses returns the uses of each parameter that takes a path, by "handler.parameter".
func uses(t *testing.T) map[string][]use {
	noFile := object{missing: true}
	noDirectory := object{missing: true, mode: fs.ModeDir}
	privateFile := object{mode: 0o600, text: "token: " + secret + "\n"}
	usersFile := object{mode: 0o644, uid: attacker, text: "a: b\n"}
	usersDirectory := object{mode: fs.ModeDir | 0o755, uid: attacker}
	usersTree := object{mode: fs.ModeDir | 0o755, uid: attacker, text: "x"}
	toUser := fmt.Sprint(attacker)

	tmpfs := params{"source": "tmpfs", "fstype": "tmpfs", "options": "ro", "hideContent": "true"}
	bind := params{"path": "/mnt", "source": target, "fstype": "none", "options": "bind"}
	overlay := params{"path": "/mnt", "source": "overlay", "fstype": "overlay", "options": "lowerdir=/opt:" + target}

	archive := serveArchive(t)
	archive["owner"] = toUser
	unpacked := maps.Clone(archive)
	unpacked["unpack"] = "true"

	return map[string][]use{
		"file.path": {
			{name: "new", params: params{"content": "x", "owner": toUser, "link": "follow"}, before: noFile},
			{name: "replaced", params: params{"content": "x", "mode": "0644"}, before: privateFile},
			{name: "taken from the user", params: params{"content": "a: b\n", "owner": "0", "mode": "0600"}, before: usersFile},
			{name: "absent", params: params{"ensure": "absent"}, before: privateFile},
		},
		"line.path":  {{name: "absent", params: params{"match": "^token", "ensure": "absent"}, before: privateFile}},
		"block.path": {{name: "added", params: params{"content": "x"}, before: usersFile}},
		"keys.path":  {{name: "set", params: params{"set": "token = x", "format": "yaml"}, before: privateFile}},
		"link.path":  {{name: "forced", params: params{"target": "other", "force": "true"}, before: usersFile}},
		"permissions.path": {
			{name: "taken from the user", params: params{"owner": "0", "mode": "0600"}, before: usersFile},
			{name: "whole tree", params: params{"path": target + "/**", "owner": toUser}, before: usersTree, touchesAnyName: true},
		},
		"directory.path": {
			{name: "new", params: params{"owner": toUser, "mode": "0755"}, before: noDirectory},
			{name: "taken from the user", params: params{"owner": "0", "group": "0", "mode": "0700"}, before: usersDirectory},
			{name: "absent", params: params{"ensure": "absent"}, before: usersDirectory},
			{name: "purged", params: params{"purge": "true"}, before: usersTree, touchesAnyName: true},
		},
		"download.path": {
			{name: "file", params: archive, before: noFile},
			{name: "archive", params: unpacked, before: noDirectory},
		},
		"mount.path": {
			{name: "new", params: tmpfs, before: noDirectory, byProgram: true},
			{name: "remounted", params: tmpfs, before: usersDirectory, mounted: true, byProgram: true},
			{name: "absent", params: params{"ensure": "absent"}, before: usersDirectory, mounted: true, byProgram: true},
			{name: "source of a bind mount", params: bind, before: usersDirectory, byProgram: true},
			{name: "layer of an overlay", params: overlay, before: usersDirectory, byProgram: true},
		},
		"swap.path": {
			{name: "on", before: privateFile, byProgram: true},
			{name: "off", params: params{"ensure": "absent"}, before: privateFile, mounted: true, byProgram: true},
		},
		"user.home":       {{name: "new", params: params{"name": "app"}, before: noDirectory, byProgram: true}},
		"user.shell":      {{name: "changed", params: params{"name": "dana"}, before: usersFile, onlyReads: true}},
		"command.creates": {{name: "exists", params: params{"command": "true"}, before: usersFile, onlyReads: true}},
		"reboot.ifExists": {{name: "missing", before: noFile, onlyReads: true}},
	}
}

// serveArchive serves an archive with a file and a hard link to it, and returns the parameters to get it.
func serveArchive(t *testing.T) params {
	var archive bytes.Buffer

	w := tar.NewWriter(&archive)
	must.NoError(t, w.WriteHeader(&tar.Header{Name: "data", Mode: 0o644, Size: 1}))
	_, err := w.Write([]byte("x"))
	must.NoError(t, err)
	must.NoError(t, w.WriteHeader(&tar.Header{Name: "copy", Mode: 0o644, Typeflag: tar.TypeLink, Linkname: "data"}))
	must.NoError(t, w.Close())

	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = w.Write(archive.Bytes())
	}))
	t.Cleanup(server.Close)

	return params{"url": server.URL, "proxy": "", "sha256": fmt.Sprintf("%x", sha256.Sum256(archive.Bytes()))}
}

// forEachUse runs a subtest for each use of each parameter of the kind "path" in the handler registry.
func forEachUse(t *testing.T, test func(*testing.T, resource)) {
	parts.Need(t, "root", "useradd")

	known := uses(t)
	handlers := registered().Handlers

	for _, name := range handlers.Names() {
		h, err := handlers.Lookup(name)
		must.NoError(t, err)

		for _, param := range h.(handler.Describer).Params() {
			key := name + "." + param.Name
			if param.Kind == "path" && known[key] == nil {
				t.Errorf("%s takes a path: add its uses to the function uses", key)
			}

			for _, u := range known[key] {
				declared := params{param.Name: target}
				maps.Copy(declared, u.params)
				u.params = declared

				t.Run(key+" "+u.name, func(t *testing.T) {
					t.Parallel()
					test(t, resource{use: u, handler: name})
				})
			}

			delete(known, key)
		}
	}

	for key := range known {
		t.Errorf("%s is not a parameter of a registered handler", key)
	}
}

// An attack replaces the target or its directory, with no more than write permission on shop and site.
type attack struct {
	name string
	run  func(*machine)
	// onlyReverts is set if an apply cannot tell the result from a legitimate layout.
	onlyReverts bool
}

// attacks begins with the most important ones, which every run tries in both layouts.
func attacks(r resource) []attack {
	all := []attack{
		{name: "own symlink", run: func(m *machine) { m.swapForLink(target, "../../../etc/vault/data") }},
		{name: "private sibling", run: func(m *machine) { m.swap(target, site+"/private") }},
		{name: "root's symlink", run: func(m *machine) { m.swap(target, site+"/vault") }},
		{name: "own symlink as the directory", run: func(m *machine) { m.swapForLink(site, "../../etc/vault") }},
		{name: "root's symlink as the directory", run: func(m *machine) { m.swap(site, shop+"/vault") }},
		{name: "public sibling", run: func(m *machine) { m.swap(target, site+"/public") }, onlyReverts: true},
		{name: "public directory", run: func(m *machine) { m.swap(site, shop+"/public") }, onlyReverts: true},
		{name: "private directory", run: func(m *machine) { m.swap(site, shop+"/private") }},
		{name: "own file", run: func(m *machine) {
			m.create(site+"/own", object{mode: 0o600, uid: attacker, text: "token: x\n"})
			m.swap(target, site+"/own")
		}},
		{name: "hard link", run: func(m *machine) {
			must.NoError(m.t, os.Link(m.root+"/etc/vault/key", m.root+site+"/hard"))
			m.swap(target, site+"/hard")
		}},
	}

	if r.touchesAnyName {
		all = append(all, attack{name: "public sibling with a private file", run: func(m *machine) { m.swap(target, site+"/mixed") }})
	}

	return all
}

// reverts returns the ways to revert a change, by name.
func reverts() map[string]func(*machine) error {
	return map[string]func(*machine) error{
		"undo":       func(m *machine) error { return m.undo(false) },
		"undo force": func(m *machine) error { return m.undo(true) },
		"prune":      (*machine).prune,
		"watchdog":   (*machine).rollBack,
	}
}

func TestHandlers_againstAHostileUser(t *testing.T) {
	layouts := []struct {
		name string
		object
	}{
		{"owner", object{mode: fs.ModeDir | 0o755, uid: attacker, gid: attacker}},
		{"group", object{mode: fs.ModeDir | fs.ModeSetgid | 0o775, gid: attackersGroup}},
	}

	forEachUse(t, func(t *testing.T, r resource) {
		for i, a := range attacks(r) {
			for j, layout := range layouts {
				if !cases.Includes(i*len(layouts) + j) {
					continue
				}

				t.Run(layout.name+"/"+a.name, func(t *testing.T) {
					if !a.onlyReverts {
						attackApply(t, r, layout.object, a)
					}

					if !r.onlyReads {
						attackReverts(t, r, layout.object, a)
					}
				})
			}
		}
	})
}

// attackApply attacks before the apply, and then in another one between Keel's checks and its first change.
func attackApply(t *testing.T, r resource, layout object, a attack) {
	for _, isRace := range []bool{false, true} {
		m := newMachine(t, r, layout)

		if isRace {
			m.beforeChange = a.run
		} else {
			a.run(m)
		}

		err := m.apply()
		m.expectNoHarm(fmt.Sprint("apply, race: ", isRace), err)

		// An attacker who has put something at the path gets no new home, and so has nothing to redirect.
		mustRefuse := r.byProgram && (isRace || r.handler != "user")
		if mustRefuse && !strings.Contains(fmt.Sprint(err), "cannot safely use "+target) {
			t.Errorf("apply, race: %t: got %v, want a refusal", isRace, err)
		}

		if fstab := m.read("/etc/fstab"); strings.Contains(fstab, shop) && !r.mounted {
			t.Errorf("the next boot would follow the user's symlink: %s", fstab)
		}
	}
}

func attackReverts(t *testing.T, r resource, layout object, a attack) {
	for name, revert := range reverts() {
		m := newMachine(t, r, layout)

		// Such a path can only become unsafe after the change.
		if r.byProgram {
			m.share(object{mode: fs.ModeDir | 0o755})
		}

		must.NoError(t, m.apply())
		m.share(layout)
		a.run(m)
		m.expectNoHarm(name, revert(m))
	}
}

func TestHandlers_inOrdinaryLayouts(t *testing.T) {
	const syslog = 104

	ofRoot := object{mode: fs.ModeDir | 0o755}

	layouts := []struct {
		name   string
		dir    string // takes the place of site
		layout object
		// isShared is set if others can rename, so that paths for other programs are refused.
		isShared bool
		// isCopied is set if a restore from backup gives all files new inode numbers before the revert.
		isCopied bool
	}{
		{name: "srv", dir: "/srv", layout: ofRoot, isCopied: true},
		{name: "var log", dir: "/var/log", layout: object{mode: fs.ModeDir | 0o775, gid: syslog}, isCopied: true},
		{name: "tmp", dir: "/tmp", layout: object{mode: fs.ModeDir | fs.ModeSticky | 0o777}},
		{name: "web root", dir: site, layout: object{mode: fs.ModeDir | fs.ModeSetgid | 0o775, gid: 33}, isShared: true},
		{name: "project", dir: site, layout: object{mode: fs.ModeDir | 0o775, uid: attacker, gid: attacker}, isShared: true},
	}

	forEachUse(t, func(t *testing.T, r resource) {
		for _, l := range layouts {
			// In /tmp, useradd would race for a new name, and a user can swap a directory that is that user's own.
			isLooseInTmp := l.dir == "/tmp" && (r.handler == "user" || r.before.uid == attacker)
			if r.byProgram && (l.isShared || isLooseInTmp) {
				continue
			}

			for _, name := range slices.Sorted(maps.Keys(reverts())) {
				t.Run(l.name+"/"+name, func(t *testing.T) {
					m := newPlainMachine(t, r.in(l.dir), l.dir, l.layout)
					before := m.state(l.dir)

					must.NoError(t, m.apply())

					if r.onlyReads {
						return
					}
					if m.state(l.dir) == before {
						t.Fatal("the apply has changed nothing")
					}

					if l.isCopied {
						m.restoreFromBackup(l.dir)
					}

					// Pruning keeps a new user's home.
					err := reverts()[name](m)
					if isKept := name == "prune" && r.handler == "user"; isKept {
						return
					}

					if after := m.state(l.dir); err != nil || after != before {
						t.Errorf("got %v and\n%s\nwant\n%s", err, after, before)
					}
				})
			}
		}
	})
}
