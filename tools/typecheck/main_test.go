package main

import (
	"os"
	"strings"
	"testing"
	"testing/fstest"
)

func TestRun(t *testing.T) {
	dir := t.TempDir()
	err := os.CopyFS(dir, fstest.MapFS{
		"go.mod":           {Data: []byte("module example.com/m\n\ngo 1.26\n")},
		"lib/lib.go":       {Data: []byte("package lib\n\nfunc F() { onlyLinux() }\n")},
		"lib/lib_linux.go": {Data: []byte("package lib\n\nfunc onlyLinux() {}\n")},
		"app/app.go":       {Data: []byte("package app\n\nimport _ \"example.com/m/lib\"\n")},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Chdir(dir)
	t.Setenv("GOWORK", "off")
	for _, tt := range []struct{ name, goos, pattern, wantErr string }{
		{"it compiles", "linux", "./app", ""},
		{"a function in a dependency does not", "freebsd", "./app", "undefined: onlyLinux"},
		{"nothing was checked", "linux", "example.com/m/none/...", "no package matches"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			err := run([]string{tt.goos, "arm64", tt.pattern})
			if (err != nil) != (tt.wantErr != "") || err != nil && !strings.Contains(err.Error(), tt.wantErr) {
				t.Errorf("got %v, want %q", err, tt.wantErr)
			}
		})
	}
}
