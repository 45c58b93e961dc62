package workload

import (
	"fmt"
	"testing"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/image"
)

// The name of the program is in steps and errors, which viewers can read.
func TestCommand_keepsSecretsOutOfTheProgram(t *testing.T) {
	source := &apijail.ValueSource{SecretKeyRef: apijail.SecretKeyRef{Name: "db", Key: "password"}}

	w := Workload{
		Spec: &apijail.Spec{
			Args: []string{"--password=$(PASSWORD)", "$(PASSWORD)"},
			Env:  []apijail.EnvVar{{Name: "PASSWORD", ValueFrom: source}},
		},
		Secrets: apijail.SecretValues{"db": {"password": []byte("hunter2")}},
	}

	for want, entrypoint := range map[string][]string{
		"[--password=$(PASSWORD) hunter2]":    nil,
		"[server --password=hunter2 hunter2]": {"server"},
	} {
		w.Image = &image.Image{Entrypoint: entrypoint}

		if got := fmt.Sprint(w.Command().Argv); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
