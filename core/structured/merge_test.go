package structured

import "testing"

func TestCheckMerge(t *testing.T) {
	for _, tt := range []struct {
		file, earlier, current, merged string
		wantErr                        bool
	}{
		{"a.toml", "a = 1", "[t]\nb = 2", "a = 1\n[t]\nb = 2", false},
		{"a.toml", "[s]", "[s]\n[t]\nb = 2", "[s]\nb = 2", true},
		{"a.json", "{}", `{"a": 1, "b": 2}`, `{"a": 1,}`, true},
		{"a.yaml", "", "- a\n- b", "- a", false},
		{"a.conf", "", "{}", "{", false},
	} {
		if err := CheckMerge(tt.file, []byte(tt.earlier), []byte(tt.current), []byte(tt.merged)); (err != nil) != tt.wantErr {
			t.Errorf("%+v: got %v", tt, err)
		}
	}
}
