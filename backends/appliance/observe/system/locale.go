package system

import (
	"bytes"
	"context"
	"fmt"
	"path"
	"strings"

	"github.com/tlspu/keel/backends/appliance/conf"
	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
)

// ZoneInfo is the time zone database.
const ZoneInfo = "/usr/share/zoneinfo"

// ReadTimezone reads the time zone that libc uses: that of /etc/localtime, or UTC without it.
func ReadTimezone(_ context.Context, h observe.Host) []observe.Reading {
	const (
		link    = "/etc/localtime"
		maxZone = 1 << 20
	)

	r := observe.Found("UTC", h.DisplayPath(link), "locale", "timezone")
	file := h.ReadFile("/etc/timezone")
	named := conf.FirstWord(strings.Join(conf.Lines(file.Text), "\n"))
	target, _ := h.Files.Readlink(link)
	_, zone, linked := strings.Cut(target, "zoneinfo/")
	_, content, err := h.Files.Load(link, true, maxZone)
	installed, _ := h.Exists(ZoneInfo)

	isCopy := !installed && !h.Live // a copy of /etc has no zoneinfo

	switch {
	case err != nil && !host.IsMissing(err):
		r.Value = *observe.ReadError(r.Source, err)
	case linked && (err == nil || isCopy):
		r.Value = strings.TrimPrefix(strings.TrimPrefix(strings.TrimLeft(zone, "/"), "posix/"), "right/")
	case err != nil && isCopy && target == "":
		r = observe.Found(named, file.Source, r.Path...)
		if file.Failed() {
			r.Value = *file.Problem
		} else if named == "" {
			r.Value = *observe.Unknownf(drift.Unset, "neither %s nor %s specifies a zone",
				h.DisplayPath(link), file.Source)
		}
	case err != nil:
		r.Unlisted = true
		r.Hint = r.Source + " is missing or a dangling symlink, so libc uses UTC"
		return []observe.Reading{r}
	default:
		r.Value = *observe.Unknownf(drift.Unsupported,
			"%s is not a symlink into %s, and there is no zone to compare its content with",
			r.Source, ZoneInfo)
		for _, name := range []string{h.Spec.Text(r.Path...), named} {
			_, want, _ := h.Files.Load(path.Join(ZoneInfo, name), true, maxZone)
			if want == nil || content == nil {
				continue
			}

			if bytes.Equal(content, want) {
				r.Value = name
				r.Remark = "a copy of that zone"
				break
			}

			r.Value = "a copy of another zone"
		}
	}

	if zone, ok := r.Value.(string); ok && named != "" && named != zone {
		r.Hint = fmt.Sprintf("%s specifies %s, but libc ignores that file", file.Source, named)
	}

	return []observe.Reading{r}
}

// ReadLang reads the locale of new sessions. systemd and newer Debian releases have it in
// /etc/locale.conf.
func ReadLang(_ context.Context, h observe.Host) []observe.Reading {
	for _, name := range []string{"/etc/default/locale", "/etc/locale.conf"} {
		file := h.ReadFile(name)
		if file.Absent() {
			continue
		}
		if !file.OK() {
			return []observe.Reading{observe.Unreadable(file.Problem, "locale", "lang")}
		}

		if lang := conf.Assignments(file.Text, "LANG")["LANG"]; lang != "" {
			return []observe.Reading{observe.Found(lang, file.Source, "locale", "lang")}
		}
	}

	return nil
}
