package packages

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/lazy/regexp"
)

// Apk returns the package manager of Alpine Linux. apk keeps the packages that are listed in its world file,
// /etc/apk/world, and their dependencies. It removes all other packages.
func Apk() Manager {
	return Manager{
		Systems: []string{"alpine"},
		Locks:   []string{"/lib/apk/db/lock", "/usr/lib/apk/db/lock"},
		Tool:    apk{},
	}
}

type apk struct{}

// apkInstalled matches a package name with its version, such as "curl-8.9.0-r0".
var apkInstalled = regexp.MustCompile(`^(.+)-([^-]+-r\d+)$`)

func (apk) Installed(ctx context.Context, req handler.Request, name string) (State, error) {
	world, err := req.Files.Read("/etc/apk/world", maxConfig)
	if err != nil && !host.IsMissing(err) {
		return State{}, err
	}

	out, err := query(ctx, req, "apk", "info", "-v")
	if err != nil {
		return State{}, err
	}

	s := State{All: out}
	listsItself := false
	for line := range strings.Lines(out) {
		listsItself = listsItself || strings.HasPrefix(line, "apk-tools-")

		found := apkInstalled.FindStringSubmatch(strings.TrimSpace(line))
		if found == nil && strings.HasPrefix(line, name+"-") {
			return s, fmt.Errorf("unexpected apk output %q: want a name and a version", line)
		}
		if found == nil {
			continue // a group that was created with apk add --virtual
		}

		if found[1] == name {
			s.Package = Package{Version: found[2], Broken: dependency}
			s.Present = true
		}
	}

	begun, err := unfinishedVersion(req.Files, name)
	if err != nil {
		return s, err
	}

	for word := range strings.FieldsSeq(string(world)) {
		rest, ok := strings.CutPrefix(word, name)
		otherPackage := !ok || (rest != "" && !strings.Contains("=<>~@", rest[:1]))

		if !s.Present || otherPackage {
			continue
		}

		if begun != "" && rest == "="+begun {
			s.Broken = "pinned by an interrupted run"
		} else {
			s.Broken = ""
			s.Held = strings.HasPrefix(rest, "=")
		}
	}

	if !listsItself {
		return s, corruptDatabase("apk-tools")
	}

	return s, nil
}

func (apk) Newer(ctx context.Context, req handler.Request) (map[string]string, error) {
	out, err := query(ctx, req, "apk", "version", "-l", "<")

	newer := map[string]string{}
	for line := range strings.Lines(out) {
		// curl-8.9.0-r0 < 8.9.1-r0
		fields := strings.Fields(line)
		if len(fields) < 3 || fields[1] != "<" {
			continue
		}

		if found := apkInstalled.FindStringSubmatch(fields[0]); found != nil {
			newer[found[1]] = fields[2]
		}
	}

	return newer, err
}

// apkPlan matches a planned step, such as "(1/2) Upgrading curl (8.4.0-r0 -> 8.5.0-r0)".
var apkPlan = regexp.MustCompile(`(?m)^\(\d+/\d+\) [A-Z]\w+ (\S+) \((?:\S+ -> )?(\S+)\)$`)

// Offer returns the available versions of a package, and the version that apk would install. It simulates an
// installation to find that version, because apk does not always choose the newest.
func (apk) Offer(ctx context.Context, req handler.Request, name string) (o Offer, err error) {
	out, err := query(ctx, req, "apk", "policy", name)
	if err != nil {
		return o, err
	}

	version := ""
	for line := range strings.Lines(out) {
		text := strings.TrimSpace(line)
		switch {
		case !strings.HasPrefix(line, "    "):
			version = strings.TrimSuffix(text, ":")
		case strings.HasSuffix(text, "/installed"):
			o.Candidate = version // the simulation below may find a better candidate
		case !strings.HasPrefix(text, "@"): // a tagged repository, used only on request
			o.Versions = unique(o.Versions, version)
		}
	}

	plan, err := query(ctx, req, "apk", "add", "--simulate", "--upgrade", name)
	if exit, ok := errors.AsType[*command.ExitError](err); ok && exit.Code == 1 {
		if len(o.Versions) > 0 { // the package exists but has a conflict
			o.Candidate = o.Versions[0]
		}

		o.Providers = apkProviders(exit.Stderr)
		return o, nil
	}

	for _, found := range apkPlan.FindAllStringSubmatch(plan, -1) {
		o.Providers = []string{found[1]}
		if found[1] == name { // the plan lists the package's dependencies first
			o.Candidate = found[2]
		}
	}

	return o, err
}

// apkProviders returns the packages that an error of apk add suggests for a virtual name.
func apkProviders(stderr string) (names []string) {
	_, list, _ := strings.Cut(stderr, "provided by:")
	list, _, _ = strings.Cut(list, "required by:")

	for _, word := range strings.Fields(list) {
		if found := apkInstalled.FindStringSubmatch(word); found != nil {
			word = found[1]
		}

		names = unique(names, word)
	}

	return names
}

func (a apk) Do(ctx context.Context, c handler.Call, change Change) error {
	if change.Action == Refresh {
		return do(ctx, c, "apk", "update")
	}
	return attempt(ctx, c, change, a.change)
}

func (a apk) change(ctx context.Context, c handler.Call, change Change) error {
	apk := func(args ...string) error { return do(ctx, c, append([]string{"apk"}, args...)...) }
	switch change.Action {
	case Install:
		pin := false
		for _, item := range change.Items {
			offer, err := a.Offer(ctx, c.Request, item.Name)
			if err != nil {
				return err
			}

			pin = pin || item.Version != cmp.Or(item.Current.Version, offer.Candidate)
		}

		if pin {
			// If Keel is killed after this command, the version remains pinned, which would look like a hold. Installed
			// recognises that case by the marker file from attempt.
			if err := apk(change.specs("=", "add")...); err != nil {
				return err
			}
		}

		return apk(change.names("add")...) // keeps the version but removes the pin
	case Remove:
		out, err := query(ctx, c.Request, change.names("apk", "del", "--simulate")...)
		if _, needed, found := strings.Cut(out, "not removed due to:"); found {
			return fmt.Errorf("package %s is needed by others: %s",
				handler.Listed(change.names()), strings.Join(strings.Fields(needed), " "))
		}

		if err != nil {
			return err
		}

		return apk(change.names("del")...)
	case Hold:
		args := []string{"add"}
		for _, item := range change.Items {
			args = append(args, item.Name+"="+item.Current.Version)
		}

		return apk(args...)
	case Unhold:
		return apk(change.names("add")...)
	}

	return nil // apk needs no repair after an interrupted run
}
