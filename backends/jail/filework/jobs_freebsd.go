package filework

import (
	"context"

	"github.com/tlspu/keel/backends/jail/driver"
)

func systemJobs() []job { return nil }

// Tidy is only needed where restic restores by itself.
func Tidy(context.Context, string, bool) error { return driver.ErrUnsupported }
