package host

import "testing"

// Any input is accepted without an error; package facts has the tables.
func FuzzParseRelease(f *testing.F) {
	f.Add([]byte("ID=debian\nNAME=\"a \\\"b\\\"\"\n"))
	f.Add([]byte("ID='\nID=\\"))
	f.Fuzz(func(t *testing.T, data []byte) {
		for name, v := range parseRelease("f", data) {
			if v.Value != "" && (v.Err != nil || ValidateLine(v.Value) != nil) {
				t.Errorf("%s = %+v", name, v)
			}
		}
	})
}
