package file

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
)

func TestTexts(t *testing.T) {
	hosts := entry{path: "etc/hosts", content: "a\nb"}
	line := map[string]string{"path": "/etc/hosts", "line": "c"}
	block := map[string]string{"path": "/etc/hosts", "content": "c"}
	texts := func(name, observed, declared string) drift.Texts {
		return drift.Texts{Name: name, Observed: []byte(observed), Declared: []byte(declared)}
	}
	withheld := func(reason string) drift.Texts { return drift.Texts{Withheld: reason} }
	tests := []struct {
		name    string
		handler handler.Previewer
		before  entry
		params  map[string]string
		want    drift.Texts
	}{
		{"a file", New(), entry{path: "etc/motd", content: "old\n"}, with(), texts("/etc/motd", "old\n", "hello\n")},
		{"a file through a symlink", New(), entry{path: "etc/motd", link: "none"}, with(), drift.Texts{Name: "/etc/motd", Declared: []byte("hello\n")}},
		{"a new file", New(), hosts, with(), drift.Texts{Name: "/etc/motd", Declared: []byte("hello\n")}},
		{"a file to remove", New(), entry{path: "etc/motd", content: "old\n"}, with("-content", "ensure", "absent"), drift.Texts{Name: "/etc/motd", Observed: []byte("old\n")}},
		{"only the mode", New(), entry{path: "etc/motd", content: "hello\n", mode: 0o600}, with("mode", "0644"), drift.Texts{}},
		{"a private file", New(), entry{path: "etc/motd", content: "old\n", mode: 0o640}, with(), withheld("not every user may read /etc/motd (mode 0640)")},
		{"a file that becomes private", New(), entry{path: "etc/motd", content: "old\n"}, with("mode", "0600"), withheld("not every user may read /etc/motd (declared mode 0600)")},
		{"a new private file", New(), hosts, with("mode", "0640"), withheld("not every user may read /etc/motd (declared mode 0640)")},
		{"the same content that becomes private", New(), entry{path: "etc/motd", content: "hello\n"}, with("mode", "0600"), drift.Texts{}},
		{"a directory", New(), entry{path: "etc/motd/"}, with(), withheld("/etc/motd is a directory")},
		{"a line", NewLine(), hosts, line, texts("/etc/hosts", "a\nb", "a\nb\nc")},
		{"a line that is there", NewLine(), entry{path: "etc/hosts", content: "c\n"}, line, drift.Texts{}},
		{"a line of a private file", NewLine(), entry{path: "etc/hosts", content: "a\n", mode: 0o600}, line, withheld("not every user may read /etc/hosts (mode 0600)")},
		{"a line without a file", NewLine(), entry{path: "etc/"}, line, drift.Texts{}},
		{"a block", NewBlock(), hosts, block, texts("/etc/hosts", "a\nb", "a\nb\n# BEGIN Keel\nc\n# END Keel")},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			got := previewTexts(t, tt.handler, call(t, rooted(t, tt.before), tt.params).Request)
			if diff := cmp.Diff(tt.want, got); diff != "" {
				t.Error(diff)
			}
		})
	}
}

// What is in a directory that is closed to others may be secret, whatever its mode.
func TestTexts_privateDirectory(t *testing.T) {
	root := rooted(t, entry{path: "etc/app/", mode: 0o700}, entry{path: "etc/app/token", content: "old"})
	got := previewTexts(t, New(), call(t, root, with("path", "/etc/app/token")).Request)
	if diff := cmp.Diff(drift.Texts{Withheld: "not every user may enter /etc/app (mode 0700)"}, got); diff != "" {
		t.Error(diff)
	}
}

func previewTexts(t *testing.T, h handler.Previewer, req handler.Request) drift.Texts {
	t.Helper()

	preview, err := h.Preview(t.Context(), req)
	if err != nil {
		t.Fatal(err)
	}

	return preview.Texts
}
