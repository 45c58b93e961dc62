package manager

import (
	"testing"

	"github.com/tlspu/keel/backends/jail/driver"
)

func TestListing_unknownIsNotAbsent(t *testing.T) {
	var l listing
	l.datasets.value = map[string]driver.Dataset{"unknown": {Unknown: "I/O error"}}
	l.jails.value = map[string]driver.Running{"unknown": {Unknown: "I/O error"}}

	for name, wantErr := range map[string]bool{"unknown": true, "absent": false} {
		_, _, datasetErr := l.dataset(name)
		_, commandErr := l.command(name)

		if (datasetErr != nil) != wantErr || (commandErr != nil) != wantErr {
			t.Errorf("%s: got %v and %v", name, datasetErr, commandErr)
		}
	}
}
