package restart

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/service/systemd"
)

// reload runs systemctl daemon-reload if one is pending, saves that it is done, and reports whether
// one was pending.
func (r *restarter) reload(ctx context.Context) (bool, error) {
	if !r.rec.Reload {
		return false, nil
	}

	if err := r.readUnits(ctx); err != nil {
		what := "restarts postponed because daemon-reload failed"
		if len(r.rec.Units) == 0 {
			what = "daemon-reload failed"
		}

		return false, &fatalError{fmt.Errorf("%s: %w", what, err)}
	}

	r.rec.Reload = false
	r.rec.Loaded = ""
	return true, r.save(ctx)
}

// readUnits makes systemd reread its unit files, and verifies that it did. It does nothing if
// systemd has already reloaded them since the change.
func (r *restarter) readUnits(ctx context.Context) error {
	before, err := r.manager().UnitsLoadedAt(ctx)
	if err != nil {
		return err
	}
	// Compare the times of the reloads, because NeedDaemonReload is not reliable: systemd 252
	// reports "no" after a unit's first drop-in was added.
	if before != "" && r.rec.Loaded != "" && before != r.rec.Loaded {
		return nil
	}

	if err := r.manager().DaemonReload(ctx); err != nil {
		return err
	}

	after, err := r.manager().UnitsLoadedAt(ctx)
	if err == nil && before != "" && after == before {
		err = errors.New("systemctl daemon-reload exited with 0 but had no effect: see journalctl -b -u init.scope")
	}

	return err
}

// booted reports whether systemd is running on a machine, and returns true if that cannot be determined. A root without
// a running systemd, such as an image, needs no daemon-reload, because the next boot reads the unit files.
func booted(machine *host.View) bool {
	_, err := machine.Lstat("/run/systemd/system")
	return !errors.Is(err, fs.ErrNotExist)
}

// IsUnitFile reports whether a daemon-reload reads the named file. It follows symlinks in
// parent directories. It does not recognize a unit file that is stored elsewhere, and only symlinked into a directory
// of units.
func IsUnitFile(machine *host.View, name string) bool {
	rest := ""
	for at := path.Clean(name); ; at = path.Dir(at) {
		if inUnitDirectory(at + rest) {
			return true
		}

		if real, err := machine.Resolve(at); err == nil {
			return inUnitDirectory(strings.TrimSuffix(real, "/") + rest)
		}

		if at == "/" || at == "." {
			return false
		}

		rest = "/" + path.Base(at) + rest
	}
}

// UnitsOf returns the full names of the units that the given files define or extend, such as "a.timer" for
// /etc/systemd/system/a.timer.d/when.conf. It omits templates, and prefixes such as user-.slice.
func UnitsOf(machine *host.View, files []string) (units []string) {
	for _, file := range files {
		unit := path.Base(file)
		if path.Ext(file) == ".conf" {
			unit = strings.TrimSuffix(path.Base(path.Dir(file)), ".d")
		}

		isUnit := strings.Contains(unit, ".") && systemd.FullName(unit) == unit && systemd.ValidUnit(unit) == nil
		standsForMany := strings.Contains(unit, "@.") || strings.Contains(unit, "-.")

		if isUnit && !standsForMany && IsUnitFile(machine, file) {
			units = append(units, unit)
		}
	}

	return Union(units)
}

// inUnitDirectory reports whether name is in a directory of units, drop-ins, generators or
// systemd's own configuration.
func inUnitDirectory(name string) bool {
	if name == "/etc/fstab" { // the source of mount and swap units
		return true
	}

	read := []string{
		"system", "system.control", "system.attached", "system-generators", "system.conf", "system.conf.d",
	}

	for _, directory := range []string{"/etc", "/run", "/usr/local/lib", "/usr/lib", "/lib"} {
		if rest, below := strings.CutPrefix(name, directory+"/systemd/"); below {
			first, _, _ := strings.Cut(rest, "/")
			return slices.Contains(read, first)
		}
	}

	return false
}
