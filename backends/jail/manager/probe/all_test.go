package probe

import (
	"io"
	"slices"
	"testing"

	apijail "github.com/tlspu/keel/api/jail"
)

func TestAll(t *testing.T) {
	probes := []*apijail.Probe{{PeriodSeconds: 0}, {PeriodSeconds: 1}}

	var record [2]func(error)
	var got []error

	All(probes, func(p *apijail.Probe, its func(error)) { record[p.PeriodSeconds] = its }, func(err error) { got = append(got, err) })

	record[0](nil)
	record[1](nil)
	record[0](io.EOF)
	record[1](nil)
	record[0](nil)

	if want := []error{nil, io.EOF, io.EOF, nil}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
