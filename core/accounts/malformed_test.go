package accounts

import (
	"testing"
)

func TestKey_Complete_refusesADamagedKey(t *testing.T) {
	for blob, want := range map[string]bool{
		"AAAAB3NzaC1yc2EAAAABYQ==": true,
		"AAAAB3NzaC1kc3MAAAABYQ==": false, // another type
		"AAAAB3NzaC1yc2EAAAACYQ==": false, // truncated
		"AAAAB3NzaC1yc2EAAAABYWE=": false, // one byte too many
		"AAAAB3NzaC1yc2E=":         false, // only the type
		"!":                        false,
	} {
		if got := (Key{Kind: "ssh-rsa", Blob: blob}).Complete(); got != want {
			t.Errorf("%s: got %t", blob, got)
		}
	}
}

func TestList_Irregular_namesWhomLibcMayReadDifferently(t *testing.T) {
	for _, tt := range []struct {
		source Source
		line   string
		want   bool
	}{
		{Users(), "bob:x:1:1::/:/bin/sh", false},
		{Users(), " bob:x:1:1::/:/bin/sh", true},
		{Users(), "bob:x:4294967296:1::/:/bin/sh", true},
		{Users(), "bob:x:1:4294967296::/:/bin/sh", true},
		{Groups(), "sudo:x:27:ann,bob", false},
		{Groups(), "#sudo:x:27:ann,bob", true},
		{Groups(), "sudo:x:4294967296:bob", true},
	} {
		if got := (List{source: tt.source, text: tt.line}).Irregular()["bob"]; got != tt.want {
			t.Errorf("%q: got %t", tt.line, got)
		}
	}
}
