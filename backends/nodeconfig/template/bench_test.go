package template

import "testing"

// BenchmarkValue renders a typical NodeConfig. An agent does so for each NodeConfig
// after a change of facts or data, and in each run.
func BenchmarkValue(b *testing.B) {
	d := secretData()
	for b.Loop() {
		r := New(d)
		for _, value := range []string{"/etc/motd", "0644", `{{ .Node.Name }} {{ if eq .OS.ID "debian" }}{{ .Secrets.db.password | b64enc }}{{ end }}`} {
			if _, _, err := r.Value(value); err != nil {
				b.Fatal(err)
			}
		}
	}
}
