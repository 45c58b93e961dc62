package appliance

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"path/filepath"
	"slices"
	"strings"

	apispec "github.com/tlspu/keel/api/appliance"
	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/backends/appliance/derived"
	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/backends/appliance/observe/system"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/localfile"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

type inspectSettings struct {
	Root       string `flag:"root" usage:"root directory of the host"`
	Output     string `flag:"output" short:"o" usage:"output format (yaml, json); a value with a dot or a slash is treated as --output-file"`
	OutputFile string `flag:"output-file" usage:"create or replace this file (mode 0600) instead of printing the spec"`
	Report     string `flag:"report" usage:"write the report to this file instead of standard error"`
	SecretsDir string `flag:"secrets-dir" usage:"directory to use in generated secret references"`
}

// Host implements plugin.HostSettings.
func (s *inspectSettings) Host() (root, execMode string) { return s.Root, "" }

// inspectCommand returns the keel inspect command.
func inspectCommand() plugin.Command {
	return plugin.Command{
		Name:    "inspect",
		Summary: "generate an instance spec from an appliance",
		Long: `Generate an instance spec from the current state of an appliance.

Keel also prints a report on standard error. The report gives the source of each
value, and lists the values that could not be read. The exit code is 13 if a
required value is missing.

Keel never reads secrets. The generated spec refers to secret files instead,
which you create afterwards.`,
		Example: `  # As root on an appliance, write its spec to instance.yaml
  keel inspect --output-file instance.yaml

  # As root on an appliance, print its spec as JSON
  keel inspect -o json

  # As root, inspect an appliance mounted at /mnt/old-appliance
  keel inspect --root /mnt/old-appliance --output-file old.yaml --report old.txt`,
		Settings: func() any {
			return &inspectSettings{Root: "/", Output: "yaml", SecretsDir: "/etc/keel/secrets"}
		},
		Run: func(ctx context.Context, env plugin.Env, settings any) error {
			return settings.(*inspectSettings).run(ctx, env)
		},
	}
}

func (s *inspectSettings) run(ctx context.Context, env plugin.Env) error {
	format, file, err := s.destination()
	if err != nil {
		return &report.ExitError{Code: report.ExitUsage, Err: err}
	}

	found, err := inspect(ctx, observe.NewInspector(env), s.SecretsDir)
	if err != nil {
		return err
	}

	spec, err := found.encode(format)
	if err != nil {
		return err
	}

	if err := writeOutput(ctx, env.Out, file, spec); err != nil {
		return err
	}

	if err := writeOutput(ctx, env.Err, s.Report, found.report()); err != nil {
		return err
	}

	if missing := found.missing(); len(missing) > 0 {
		return report.Exitf(report.ExitIncomplete,
			"inspect: required fields not inferred: %s; the spec was written without them", strings.Join(missing, ", "))
	}

	return nil
}

// destination returns the format of the generated spec and the file to write it to. The file name is "" for standard
// output.
//
// --output selects the format, as in every command. Existing appliance scripts pass a file name to --output instead, so
// a value with a dot or a slash, such as instance.yaml, is treated as --output-file.
func (s *inspectSettings) destination() (format, file string, err error) {
	format = cmp.Or(s.Output, "yaml")
	file = s.OutputFile

	// A value with "=", such as jsonpath={.name}, is an unsupported format and not a path.
	isPath := strings.ContainsAny(format, "./") && !strings.Contains(format, "=")
	if isPath && file == "" {
		file = format
		format = "yaml"
	}

	if format != "yaml" && format != "json" {
		return "", "", fmt.Errorf("--output: must be one of yaml, json, not %q: use --output-file to write a file",
			format)
	}

	if file != "" && filepath.Clean(file) == filepath.Clean(s.Report) {
		return "", "", errors.New("--output-file and --report must be different files")
	}

	return format, file, nil
}

// encode returns the generated spec as "yaml" or "json".
func (i inspection) encode(format string) ([]byte, error) {
	if format == "yaml" {
		return i.document, nil
	}

	value, err := document.ReadOne(i.document)
	if err != nil {
		return nil, err
	}

	var text bytes.Buffer
	if err := report.WriteJSON(&text, value.Plain()); err != nil {
		return nil, err
	}

	return text.Bytes(), nil
}

// writeOutput writes text to the named file, or to w if file is "".
func writeOutput(ctx context.Context, w io.Writer, file string, text []byte) error {
	if file == "" {
		_, err := w.Write(text)
		return err
	}

	if err := localfile.WriteFile(ctx, file, text); err != nil {
		if errors.Is(err, fs.ErrNotExist) {
			err = fmt.Errorf("%w; create the directory %s first", err, filepath.Dir(file))
		}
		return report.Exitf(report.ExitOutput, "inspect: %w", err)
	}

	return nil
}

// An inspection is the result of keel inspect: the generated spec, and the values from the host that it was built from.
type inspection struct {
	document []byte
	spec     *apispec.Spec
	readings []observe.Reading
	secrets  string // directory for references to secrets

	omittedKeys []string // paths of the authorized_keys lists that were dropped as invalid
}

// inspect reads the host's settings, such as its name, users and network, and builds a valid spec from them.
func inspect(ctx context.Context, insp observe.Inspector, secrets string) (i inspection, err error) {
	identityReader := observe.Reader{Path: "identity", Read: system.ReadIdentity}
	found, err := insp.ReadAll(ctx, slices.Concat(readers(), inspectOnlyReaders(), []observe.Reader{identityReader}))
	if err != nil {
		return i, err
	}

	last := len(found) - 1
	identity := found[last][0]

	header := fmt.Sprintf(
		"# The appliance at %s: %s.\n# Add the values that the keel inspect report lists as not inferred.\n",
		insp.Root, drift.Text(identity.Value))

	i.secrets = secrets

	i.readings = slices.DeleteFunc(slices.Concat(found[:last]...), func(r observe.Reading) bool {
		return r.Unlisted || r.Status
	})

	// Each iteration removes the readings that caused a problem, until the remaining readings form a valid spec.
	for {
		text, err := i.generate()
		if err != nil {
			return i, err
		}

		if problems := i.spec.Validate(); len(problems) > 0 {
			if !i.drop(problems[0]) {
				return i, fmt.Errorf("the document is invalid (a bug in Keel; please report it): %w", problems[0])
			}

			continue
		}

		// A monitor section without monitor.enabled would declare that monitoring is off, so drop the section.
		lacksSwitch := i.spec.Has("monitor") && !i.spec.Has("monitor", "enabled")
		problem := document.Problem{Path: document.Path{"monitor"}, Reason: "monitor.enabled is not inferred"}
		if lacksSwitch && i.drop(problem) {
			continue
		}

		insp.Spec = i.spec
		if err := checkDerived(ctx, insp); err != nil {
			i.omit(err, "appliance", "installation", "overlays", "firewall")
			continue
		}

		i.document = append([]byte(header), text...)
		return i, nil
	}
}

// generate builds a spec from the values read from the host, stores it in i.spec and returns it as YAML. The spec is
// not validated.
func (i *inspection) generate() ([]byte, error) {
	var fields []apispec.Entry
	for _, r := range i.readings {
		_, unknown := r.Value.(drift.Unknown)
		switch {
		case r.Secret != "":
			fields = append(fields, apispec.Entry{
				Path:  append(slices.Clip(r.Path), "file"),
				Value: path.Join(i.secrets, r.Secret),
			})
		case r.Value != nil && !unknown:
			fields = append(fields, apispec.Entry{Path: r.Path, Value: r.Value})
		}
	}

	text, err := apispec.Marshal(fields)
	if err != nil {
		return nil, err
	}

	value, err := document.ReadOne(text)
	if err != nil {
		return nil, err
	}

	i.spec, err = apispec.Read(value)
	return text, err
}

// checkDerived returns an error unless the host's overlays, Monit checks and firewall match what Keel derives from
// insp.Spec and the manifests. This keeps inspect from generating a spec that would drift immediately.
func checkDerived(ctx context.Context, insp observe.Inspector) error {
	selection, err := selectOverlays(insp)
	if err != nil {
		return err
	}

	for _, t := range derived.Targets(insp, selection) {
		r := drift.Check(ctx, t)
		if r.Err != nil {
			return r.Err
		}

		if !r.Before.InSync() {
			return fmt.Errorf(
				"%s does not match the manifests: declare appliance and overlays, then run keel spec apply --system-only",
				t.ID())
		}
	}

	return nil
}

// omit leaves the given top-level sections out of the spec that keel inspect generates. The user is
// told that sections[0] was "not inferred", with cause as the reason.
func (i *inspection) omit(cause error, sections ...string) {
	i.readings = slices.DeleteFunc(i.readings, func(r observe.Reading) bool {
		return slices.Contains(sections, r.Path[0])
	})

	problem := observe.Unknownf(drift.Unsupported, "%s", report.OneLine(cause))
	i.readings = append(i.readings, observe.Unreadable(problem, sections[0]))
}

// drop removes the value that caused the validation problem p from the spec that keel inspect
// generates, and reports whether it found one. An example is a host name that the kernel accepts
// but the schema does not. The user is told that the field was "not inferred".
func (i *inspection) drop(p document.Problem) bool {
	// If a list item is invalid, drop the whole list. If no value was read for the invalid field,
	// drop the values of its nearest parent.
	at := drift.Path(p.Path)
	item := slices.IndexFunc(at, func(name string) bool { return strings.HasPrefix(name, "[") })
	if item >= 0 {
		at = at[:item]
	}

	for ; len(at) > 0; at = at[:len(at)-1] {
		kept := slices.DeleteFunc(slices.Clone(i.readings), func(r observe.Reading) bool {
			_, unknown := r.Value.(drift.Unknown)
			hasValue := r.Value != nil || r.Secret != ""
			return at.Covers(r.Path) && !unknown && hasValue
		})

		if len(kept) < len(i.readings) {
			problem := observe.Unknownf(drift.Unsupported, "not valid in a spec: %s", p.Reason)
			i.readings = append(kept, observe.Unreadable(problem, at...))

			// With a spec that lacks the list, keel diff would accept any key, so report the list as missing.
			if at[len(at)-1] == "authorized_keys" {
				i.omittedKeys = append(i.omittedKeys, at.String())
			}

			return true
		}
	}

	return false
}

// missing returns the paths that make the generated spec incomplete: the required fields that are unreadable or absent,
// and the authorized_keys lists that were dropped.
//
// The required fields are instance.hostname, network.interfaces, security.alerts and security.updates_at_first_boot. If
// one is missing, keel inspect still writes the spec, and exits with 13.
func (i inspection) missing() (names []string) {
	for _, r := range readers() {
		known := func(found observe.Reading) bool {
			_, unknown := found.Value.(drift.Unknown)
			return r.Covers(found.Path) && !unknown && found.Value != nil
		}

		lacks := func(found observe.Reading) bool {
			_, unknown := found.Value.(drift.Unknown)
			return found.Path.String() == r.Path && (unknown || found.Value == nil)
		}

		missing := slices.ContainsFunc(i.readings, lacks) || !slices.ContainsFunc(i.readings, known)
		if r.Required && missing {
			names = append(names, r.Path)
		}
	}

	return append(names, i.omittedKeys...)
}

// report returns a line for each field that was read from the host, and a summary.
func (i inspection) report() []byte {
	var b bytes.Buffer
	inferred := 0
	notInferred := 0
	secrets := 0

	for _, r := range i.readings {
		about := r.Source
		value := drift.Text(r.Value)

		if r.Remark != "" {
			about += "; " + r.Remark
		}

		_, unknown := r.Value.(drift.Unknown)
		if i.spec.Field(r.Path).Withhold && !unknown {
			value = "(withheld)"
		}

		line := ""
		switch {
		case unknown:
			notInferred++
			line = "not inferred: " + value
		case r.Secret != "":
			secrets++
			line = fmt.Sprintf("%s (not extracted: write the secret to this file, with mode 0600)",
				path.Join(i.secrets, r.Secret))
		case r.Value != nil:
			inferred++
			line = fmt.Sprintf("%s (from %s)", value, about)
		default:
			continue
		}

		fmt.Fprintf(&b, "%s\n", document.Printable(r.Path.String()+": "+line))
	}

	missing := len(i.missing())
	state := "complete"
	if missing > 0 {
		state = "incomplete"
	}

	fmt.Fprintf(&b, "inspect: %d inferred, %d not inferred (%d required), %d secrets to provide; spec %s\n",
		inferred, notInferred, missing, secrets, state)
	return b.Bytes()
}
