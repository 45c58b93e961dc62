package system

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"

	"github.com/tlspu/keel/backends/appliance/conf"
	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/core/drift"
)

// ReadTimezone reads the time zone that libc uses: the target of the symlink
// /etc/localtime. Without one, /etc/timezone defines which zone is meant.
func ReadTimezone(_ context.Context, h observe.Host) []observe.Reading {
	const link = "/etc/localtime"
	at := []string{"locale", "timezone"}
	target, err := h.Files.Readlink(link)
	if errors.Is(err, fs.ErrPermission) { // other errors mean that it is not a symlink
		return []observe.Reading{observe.Unreadable(observe.ReadError(h.DisplayPath(link), err), at...)}
	}
	file := h.ReadFile("/etc/timezone")
	named := conf.FirstWord(strings.Join(conf.Lines(file.Text), "\n"))
	if _, zone, ok := strings.Cut(target, "zoneinfo/"); ok {
		zone = strings.TrimLeft(zone, "/")
		zone = strings.TrimPrefix(strings.TrimPrefix(zone, "posix/"), "right/")
		r := observe.Found(zone, h.DisplayPath(link), at...)
		if named != "" && named != zone {
			r.Note = fmt.Sprintf("%s specifies %s, but libc ignores that file", file.Source, named)
		}
		return []observe.Reading{r}
	}
	if target != "" {
		return []observe.Reading{observe.Unreadable(&drift.Unknown{Kind: drift.Unsupported, Reason: fmt.Sprintf("%s links to %s, which is not in the zoneinfo database", h.DisplayPath(link), target)}, at...)}
	}
	if !file.OK() {
		return []observe.Reading{observe.Unreadable(&drift.Unknown{Kind: file.Problem.Kind, Reason: h.DisplayPath(link) + " is not a symlink; " + file.Problem.Reason}, at...)}
	}
	if named == "" {
		return []observe.Reading{observe.Unreadable(&drift.Unknown{Kind: drift.Absent, Reason: h.DisplayPath(link) + " is not a symlink; " + file.Source + " file is empty"}, at...)}
	}
	r := observe.Found(named, file.Source, at...)
	r.Remark = h.DisplayPath(link) + " is not a symlink"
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
