package image

import (
	"cmp"
	"encoding/json"
	"path"
	"slices"
	"strings"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"

	apijail "github.com/tlspu/keel/api/jail"
)

// A Healthcheck holds the command and the timing that an image declares for checking its health, as set by HEALTHCHECK
// in a Dockerfile.
type Healthcheck struct {
	Command         []string `json:"command"`
	IntervalSeconds int      `json:"intervalSeconds"`
	TimeoutSeconds  int      `json:"timeoutSeconds"`
	Retries         int      `json:"retries"`

	StartPeriodSeconds   int `json:"startPeriodSeconds,omitempty"`
	StartIntervalSeconds int `json:"startIntervalSeconds,omitempty"`
}

// The defaults of a Dockerfile's HEALTHCHECK instruction.
const (
	defaultHealthInterval = 30 * time.Second
	defaultHealthTimeout  = 30 * time.Second
	defaultHealthRetries  = 3
)

// newHealthcheck converts the HEALTHCHECK of an image, and fills in the defaults. It returns nil if the image has no
// health check, or has HEALTHCHECK NONE.
func newHealthcheck(c *v1.HealthConfig, startInterval time.Duration) *Healthcheck {
	if c == nil || len(c.Test) < 2 || c.Test[1] == "" {
		return nil
	}

	check := &Healthcheck{
		IntervalSeconds: wholeSeconds(cmp.Or(c.Interval, defaultHealthInterval)),
		TimeoutSeconds:  wholeSeconds(cmp.Or(c.Timeout, defaultHealthTimeout)),
		Retries:         max(1, cmp.Or(c.Retries, defaultHealthRetries)),
	}

	if c.StartPeriod > 0 {
		check.StartPeriodSeconds = wholeSeconds(c.StartPeriod)
	}

	if startInterval > 0 {
		check.StartIntervalSeconds = wholeSeconds(startInterval)
	}

	switch c.Test[0] {
	case "CMD":
		check.Command = c.Test[1:]
	case "CMD-SHELL":
		check.Command = []string{"/bin/sh", "-c", strings.Join(c.Test[1:], " ")}
	default:
		return nil
	}

	return check
}

// startIntervalOf reads the HEALTHCHECK's start interval from a raw image configuration, or returns 0. This is the only
// setting of a health check that go-containerregistry does not decode.
func startIntervalOf(config []byte) time.Duration {
	var file struct {
		Config struct {
			Healthcheck struct{ StartInterval time.Duration }
		}
	}

	_ = json.Unmarshal(config, &file) // the same text was already decoded successfully

	return file.Config.Healthcheck.StartInterval
}

// wholeSeconds rounds d up to whole seconds. The result is at least one second and at most one day.
func wholeSeconds(d time.Duration) int {
	d = min(max(d, time.Second), 24*time.Hour)

	return int((d + time.Second - 1) / time.Second)
}

// Probe converts the health check to a jail's probe. It returns nil if the health check is nil.
func (h *Healthcheck) Probe() *apijail.Probe {
	if h == nil {
		return nil
	}

	return &apijail.Probe{
		Exec:             &apijail.ExecAction{Command: h.Command},
		PeriodSeconds:    h.IntervalSeconds,
		TimeoutSeconds:   h.TimeoutSeconds,
		FailureThreshold: h.Retries,

		Schedule:             apijail.DockerSchedule,
		StartPeriodSeconds:   h.StartPeriodSeconds,
		StartIntervalSeconds: h.StartIntervalSeconds,
	}
}

func volumePaths(declared map[string]struct{}) []string {
	var paths []string
	for name := range declared {
		if clean := path.Join("/", name); clean != "/" {
			paths = append(paths, clean)
		}
	}

	slices.Sort(paths)

	return slices.Compact(paths)
}
