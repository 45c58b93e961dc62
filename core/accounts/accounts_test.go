package accounts

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/host"
)

// etcPasswd has what real files contain: comments, NIS compat lines, blank and
// incomplete lines, invalid IDs, two names for one ID and one name twice.
const etcPasswd = `# kept by hand
root:x:0:0:root:/root:/bin/bash
toor:x:0:0:second name of root:/root:/bin/bash

daemon:x:1:1::/usr/sbin:/usr/sbin/nologin
  spaced:x:7:7::/:/bin/sh
+@admins:x:0:0:::
-mallory:x:0:0:::
+::::::
empty:x::0::/:/bin/sh
minus:x:-1:0::/:/bin/sh
wide:x:4294967295:0::/:/bin/sh
plus:x:+3:0::/:/bin/sh
space:x: 3:0::/:/bin/sh
hex:x:0x3:0::/:/bin/sh
fragment
fragment2:x
:x:9:9::/:/bin/sh
twice:x:20:20::/:/bin/sh
twice:x:21:21::/:/bin/sh
repaired:x::0::/:/bin/sh
repaired:x:22:22::/:/bin/sh
1000:x:5:5::/:/bin/sh
big:x:4294967294:0::/:/bin/sh
crlf:x:30:30::/:/bin/sh` + "\r\nlast:x:31:31"

func TestList_ID(t *testing.T) {
	tests := []struct {
		name    string
		who     string
		want    int
		wantErr string
	}{
		{"the first line", "root", 0, ""},
		{"a plain line", "daemon", 1, ""},
		{"a second name of a number", "toor", 0, ""},
		{"blanks before the name", "spaced", 7, ""},
		{"the first of two lines", "twice", 20, ""},
		{"a damaged line and then a good one", "repaired", 22, ""},
		{"the highest number", "big", 4294967294, ""},
		{"a line that ends in CR", "crlf", 30, ""},
		{"the last line without a newline", "last", 31, ""},
		{"a number is itself", "42", 42, ""},
		{"a number that is also a name is the number", "1000", 1000, ""},
		{"an empty number is not 0", "empty", 0, "broken line in /etc/passwd"},
		{"a negative number", "minus", 0, "broken line in /etc/passwd"},
		{"a number with a sign", "plus", 0, "broken line in /etc/passwd"},
		{"a number with a blank", "space", 0, "broken line in /etc/passwd"},
		{"a number in hexadecimal", "hex", 0, "broken line in /etc/passwd"},
		{"the number that means keep", "wide", 0, "broken line in /etc/passwd"},
		{"nobody of that name", "mallory", 0, "is not a user in /etc/passwd: create it first"},
		{"a compat line", "+@admins", 0, "is not a user"},
		{"a compat line without its sign", "@admins", 0, "is not a user"},
		{"a removed compat line", "-mallory", 0, "is not a user"},
		{"a fragment", "fragment", 0, "is not a user"},
		{"a fragment with a colon", "fragment2", 0, "is not a user"},
		{"a comment", "# kept by hand", 0, "is not a user"},
		{"no name", "", 0, "is not a user"},
		{"a number that is too high", "4294967295", 0, "highest"},
		{"a number far too high", "99999999999999999999", 0, "highest"},
	}
	l := List{source: Users(), files: "/etc/passwd", text: etcPasswd}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			got, err := l.ID(tt.who)
			if tt.wantErr == "" {
				if err != nil || got != tt.want {
					t.Errorf("id(%q) = %d, %v, want %d", tt.who, got, err, tt.want)
				}
				return
			}
			if err == nil || !strings.Contains(err.Error(), tt.wantErr) {
				t.Errorf("id(%q) = %d, %v, want an error with %q", tt.who, got, err, tt.wantErr)
			}
		})
	}
}

func TestList_Name(t *testing.T) {
	l := List{source: Users(), files: "/etc/passwd", text: etcPasswd}
	tests := []struct {
		id   int
		want string
	}{
		{0, "root"},
		{1, "daemon"},
		{20, "twice"},
		{21, "21"}, // its name resolves to 20
		{5, "5"},   // its name would be read as ID 1000
		{4242, "4242"},
	}
	for _, tt := range tests {
		if got := l.Name(tt.id); got != tt.want {
			t.Errorf("name(%d) = %q, want %q", tt.id, got, tt.want)
		}
		if back, err := l.ID(l.Name(tt.id)); err != nil || back != tt.id {
			t.Errorf("name(%d) = %q leads to %d, %v", tt.id, l.Name(tt.id), back, err)
		}
	}
}

// FuzzList: whatever the file contains, a name resolves only to an ID that its line
// spells out.
func FuzzList(f *testing.F) {
	for line := range strings.Lines(etcPasswd) {
		f.Add(line, strings.Split(line, ":")[0])
	}
	f.Fuzz(func(t *testing.T, text, who string) {
		l := List{source: Users(), text: text}
		id, err := l.ID(who)
		if err == nil && id == 0 && !strings.Contains(text+who, "0") {
			t.Errorf("%q is 0 by %q", who, text)
		}
		if err == nil {
			if back, err := l.ID(l.Name(id)); err != nil || back != id {
				t.Errorf("%d is called %q, which is %d, %v", id, l.Name(id), back, err)
			}
		}
	})
}

// Flatcar, rpm-ostree and SUSE list most accounts below /usr. /etc takes precedence.
func TestSource_Load(t *testing.T) {
	const own = "root:x:0:\nlocal:x:100:"
	tests := []struct {
		name    string
		files   map[string]string
		who     string
		want    int
		wantErr string
	}{
		{"only in /usr/lib", map[string]string{"etc": own, "usr/lib": "chrony:x:996:\n"}, "chrony", 996, ""},
		{"only in /usr/share/baselayout", map[string]string{"etc": own, "usr/share/baselayout": "systemd-journal:x:248:\n"}, "systemd-journal", 248, ""},
		{"in both, with other numbers", map[string]string{"etc": own, "usr/lib": "local:x:7:\n"}, "local", 100, ""},
		{"no /etc/group", map[string]string{"usr/lib": "chrony:x:996:\n"}, "chrony", 996, ""},
		{"in none", map[string]string{"etc": own, "usr/lib": "chrony:x:996:\n"}, "ntp", 0, "is not a group in /etc/group, /usr/lib/group: create it first"},
		{"no file", nil, "ntp", 0, "read /etc/group: no such file"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			root := t.TempDir()
			for dir, text := range tt.files {
				if err := errors.Join(os.MkdirAll(filepath.Join(root, dir), 0o755), os.WriteFile(filepath.Join(root, dir, "group"), []byte(text), 0o600)); err != nil {
					t.Fatal(err)
				}
			}
			view, err := host.OpenView(root)
			if err != nil {
				t.Fatal(err)
			}
			defer view.Close() //nolint:errcheck // only read through
			list, err := Groups().Load(view)
			got := 0
			if err == nil {
				got, err = list.ID(tt.who)
			}
			switch {
			case tt.wantErr != "":
				if err == nil || !strings.Contains(err.Error(), tt.wantErr) {
					t.Errorf("id = %v, want %s", err, tt.wantErr)
				}
			case err != nil || got != tt.want:
				t.Errorf("id = %v, %v, want %d", got, err, tt.want)
			}
		})
	}
}
