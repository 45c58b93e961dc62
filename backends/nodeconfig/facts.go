package nodeconfig

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"strings"

	"github.com/tlspu/keel/backends/nodeconfig/facts"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/localfile"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

// CollectFacts merges the facts of the host with the facts in a file. Both sources are optional. If no file is named,
// it reads the host's own facts.DefaultFile, if that exists. For Node facts the file takes precedence, and for all
// other facts the host does. The second result lists the facts in the file that were ignored.
func CollectFacts(ctx context.Context, files *host.View, file string) (f facts.Facts, overridden []string, err error) {
	f = facts.Empty()
	if files != nil {
		f = facts.FromHost(files)
		defer func() { f.AddHostDefaults(files) }()
	}

	var data []byte

	switch {
	case file != "":
		data, err = localfile.ReadEntry(ctx, file)
	case files == nil:
		return f, nil, nil
	default:
		file = facts.DefaultFile

		data, err = files.Read(file, localfile.MaxFile)
		if host.IsMissing(err) {
			return f, nil, nil
		}
	}

	if err != nil {
		return f, nil, report.Exitf(report.ExitUnreadable, "facts %s: %w", file, err)
	}

	given, err := facts.Parse(data)
	if err != nil {
		return f, nil, &report.ExitError{Code: report.ExitInvalid, Err: report.Named("facts "+file, err)}
	}

	return f, f.Add(given), nil
}

// WarnOverridden logs the ignored values of a facts file.
func WarnOverridden(log *slog.Logger, overridden []string, file string) {
	for _, fact := range overridden {
		log.Warn("ignoring fact from file: the host reports a different value", "fact", fact, "file", cmp.Or(file, facts.DefaultFile))
	}
}

// factSettings holds the flags of keel node facts.
type factSettings struct {
	Root   string `flag:"root" usage:"root directory of the host"`
	Facts  string `flag:"facts" usage:"file with additional facts; defaults to /etc/keel/facts.yaml of the host"`
	Output string `flag:"output" short:"o" enum:"text|json" usage:"output format"`
}

// Host returns the root to read.
func (s *factSettings) Host() (root, execMode string) { return s.Root, "" }

// FactsCommand returns the command keel node facts.
func FactsCommand() plugin.Command {
	return plugin.Command{
		Name:    "node facts",
		Summary: "print the facts of this node",
		Long:    `Print all facts of this node, or only the given ones. Use the same names as in templates.`,
		Args:    "[FACT...]",
		Example: `  # Print all facts, including those that you have written in facts.yaml
  keel node facts --facts facts.yaml

  # Print two facts as JSON. The labels are unknown unless /etc/keel/facts.yaml
  # sets them
  keel node facts .OS.ID .Node.Labels -o json`,
		Settings: func() any { return &factSettings{Root: "/", Output: "text"} },
		Run: func(ctx context.Context, env plugin.Env, settings any) error {
			return printFacts(ctx, env, settings.(*factSettings))
		},
	}
}

func printFacts(ctx context.Context, env plugin.Env, s *factSettings) error {
	names, err := factNames(env.Args)
	if err != nil {
		return &report.ExitError{Code: report.ExitUsage, Err: err}
	}

	files, err := host.OpenView(env.Root)
	if err != nil {
		return &report.ExitError{Code: report.ExitUnreadable, Err: err}
	}

	collected, overridden, err := CollectFacts(ctx, files, s.Facts)
	WarnOverridden(env.Log, overridden, s.Facts)

	if err := errors.Join(err, files.Close()); err != nil {
		return err
	}

	list := lines(collected, names)
	if s.Output == "json" {
		return report.WriteJSON(env.Out, map[string]any{"facts": list})
	}

	var rows [][]string
	for _, fact := range list {
		rows = append(rows, fact.row())
	}

	return report.WriteTable(env.Out, rows)
}

// A fact is one line of output.
type fact struct {
	Name   string `json:"name"`
	State  string `json:"state"` // known, none, unknown
	Value  any    `json:"value"`
	Reason string `json:"reason"`
}

// factNames returns the requested facts, given with or without the leading dot, or all
// facts if none is given.
func factNames(args []string) (names []string, err error) {
	all := append(facts.Names(), facts.Vars)
	for _, arg := range args {
		name := strings.TrimPrefix(arg, ".")
		if !slices.Contains(all, name) {
			return nil, facts.Unknown(name)
		}

		names = append(names, name)
	}

	if len(names) == 0 {
		names = all
	}

	return names, nil
}

func lines(f facts.Facts, names []string) []fact {
	var list []fact
	for _, name := range names {
		line := fact{Name: "." + name, State: "known"}
		value, err := f.Lookup(name)
		missing, isMissing := errors.AsType[*facts.MissingError](err)

		switch {
		case err == nil:
			line.Value = value
		case isMissing && missing.Reason == "":
			line.State = "none"
		case isMissing:
			line.State = "unknown"
			line.Reason = missing.Reason
		default:
			line.State = "unknown"
			line.Reason = err.Error()
		}

		list = append(list, line)
	}

	return list
}

// row formats the fact as a table row.
func (f fact) row() []string {
	text := "(none)"
	switch v := f.Value.(type) {
	case string:
		text = v
	case map[string]string:
		text = pairs(v)
	case []facts.Address:
		var list []string
		for _, a := range v {
			list = append(list, a.Type+"="+a.Address)
		}

		text = strings.Join(list, ", ")
	case []facts.Taint:
		var list []string
		for _, t := range v {
			list = append(list, t.Key+"="+t.Value+":"+t.Effect)
		}

		text = strings.Join(list, ", ")
	case []string:
		text = strings.Join(v, ", ")
	}

	switch {
	case f.State == "unknown":
		text = "unknown: " + f.Reason
	case text == "":
		text = "(empty)"
	}

	return []string{f.Name, strings.ReplaceAll(text, "\n", " ")}
}

func pairs(m map[string]string) string {
	var list []string
	for _, key := range slices.Sorted(maps.Keys(m)) {
		list = append(list, key+"="+m[key])
	}

	return strings.Join(list, ", ")
}
