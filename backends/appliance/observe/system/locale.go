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

// ZoneInfo is the directory of the time zone database.
const ZoneInfo = "/usr/share/zoneinfo"

// maxZoneFile is the size limit of a TZif file in bytes.
const maxZoneFile = 1 << 20

// ReadTimezone reads locale.timezone, the time zone that libc uses. That is the zone of /etc/localtime, or UTC if the
// file is missing.
func ReadTimezone(_ context.Context, insp observe.Inspector) []observe.Reading {
	const link = "/etc/localtime"

	timezoneFile := insp.ReadFile("/etc/timezone")
	named := conf.FirstWord(strings.Join(conf.Lines(timezoneFile.Text), "\n"))

	target, _ := insp.Files.Readlink(link)
	_, zone, linked := strings.Cut(target, "zoneinfo/")
	_, content, err := insp.Files.Load(link, true, maxZoneFile)
	missing := host.IsMissing(err)

	installed, _ := insp.Exists(ZoneInfo)
	isCopy := !installed && !insp.Live // the root may be a copy of /etc only, without the zone files

	r := observe.Found("UTC", insp.DisplayPath(link), "locale", "timezone")
	switch {
	case err != nil && !missing:
		r.Value = *observe.ReadError(r.Source, err)
	case linked && (!missing || isCopy):
		zone = strings.TrimLeft(zone, "/")
		zone = strings.TrimPrefix(zone, "posix/")
		r.Value = strings.TrimPrefix(zone, "right/")
	case missing && isCopy && target == "":
		r = observe.Found(named, timezoneFile.Source, r.Path...)
		if timezoneFile.Failed() {
			r.Value = *timezoneFile.Problem
		} else if named == "" {
			r.Value = *observe.Unknownf(drift.Unset, "neither %s nor %s specifies a zone",
				insp.DisplayPath(link), timezoneFile.Source)
		}
	case missing:
		r.Unlisted = true
		r.Hint = r.Source + " is missing or a dangling symlink, so libc uses UTC"
		return []observe.Reading{r}
	default:
		identifyZone(insp, &r, content, insp.Spec.Text(r.Path...), named)
	}

	if zone, ok := r.Value.(string); ok && named != "" && named != zone {
		r.Hint = fmt.Sprintf("%s specifies %s, but libc ignores that file", timezoneFile.Source, named)
	}

	return []observe.Reading{r}
}

// identifyZone handles an /etc/localtime that is a copy of a zone file instead of a symlink. It sets r.Value to the
// first candidate zone whose file has the given content. If no candidate matches, the value is "a copy of another
// zone". If there is no candidate file to compare with, the value is unknown.
func identifyZone(insp observe.Inspector, r *observe.Reading, content []byte, candidates ...string) {
	r.Value = *observe.Unknownf(drift.Unsupported,
		"%s is not a symlink into %s, and there is no zone to compare its content with",
		r.Source, ZoneInfo)

	for _, name := range candidates {
		_, want, _ := insp.Files.Load(path.Join(ZoneInfo, name), true, maxZoneFile)
		if want == nil || content == nil {
			continue
		}

		if bytes.Equal(content, want) {
			r.Value = name
			r.Remark = "a copy of that zone"
			return
		}

		r.Value = "a copy of another zone"
	}
}

// ReadLang reads locale.lang, the LANG variable of new sessions. It tries /etc/default/locale first, and then
// /etc/locale.conf, which systemd and newer Debian releases use.
func ReadLang(_ context.Context, insp observe.Inspector) []observe.Reading {
	for _, name := range []string{"/etc/default/locale", "/etc/locale.conf"} {
		file := insp.ReadFile(name)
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
