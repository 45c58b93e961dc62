package repo

import "testing"

// unwanted lists packages that the binary must not link on any system: they slow down
// every start, or are not needed at all.
var unwanted = []struct{ pkg, why string }{
	{"cloud.google.com/go", "a cloud's SDK"},
	{"github.com/aws", "a cloud's SDK"},
	{"github.com/Azure", "a cloud's SDK"},
	{"github.com/cpuguy83/go-md2man", "only tools/gendocs renders man pages"},
	{"testing", "test code"},
}

func TestBinary_linksNothingUnwanted(t *testing.T) {
	onEach(t, func(t *testing.T, l listing) {
		keel, ok := l.all[module+"/cmd/keel"]
		if !ok {
			t.Fatal("there is no cmd/keel")
		}
		for _, dep := range keel.Deps {
			for _, u := range unwanted {
				if under(dep, u.pkg) {
					t.Errorf("cmd/keel links %s (%s)%s", dep, u.why, chain(l, keel.ImportPath, dep))
				}
			}
		}
	})
}

func TestPackages_useNoCgo(t *testing.T) {
	onEach(t, func(t *testing.T, l listing) {
		for _, p := range l.own {
			if len(p.CgoFiles) > 0 {
				t.Errorf("%s uses cgo in %v", p.path(), p.CgoFiles)
			}
		}
	})
}
