package ui

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"

	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

// status is the JSON output of keel status.
type status struct {
	Fleet    string          `json:"fleet"`
	Problems []statusProblem `json:"problems"`
	Notes    []string        `json:"notes,omitempty"`
	ExitCode int             `json:"exit_code"`
}

type statusProblem struct {
	State    string   `json:"state"`
	Title    string   `json:"title"`
	Objects  []string `json:"objects,omitempty"` // as KIND/NAME
	Cause    string   `json:"cause,omitempty"`
	Remedies []Remedy `json:"remedies,omitempty"`
}

// A HostReader returns the problems of the host that Keel runs on, such as failed changes. It may return some problems
// together with an error.
type HostReader func(ctx context.Context, env plugin.Env) ([]Problem, error)

// printStatus prints the problems of the overview, the worst first.
func printStatus(ctx context.Context, env plugin.Env, o Options, site Site) error {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()

	fleet, err := site.Source(ctx)
	if err != nil {
		return err
	}

	overview := fleet.Overview()

	if site.Host != nil {
		problems, err := site.Host(ctx, env)
		overview.Problems = append(overview.Problems, problems...)

		switch {
		case errors.Is(err, fs.ErrPermission): // a group can have access to the agent
			overview.Notes = append(overview.Notes, "Only root can see whether a change to this host has failed.")
		case err != nil:
			overview.Problems = append(overview.Problems, Problem{State: Failed, Title: "Host state unreadable", Cause: report.OneLine(err)})
		}
	}

	return PrintProblems(env, o, site.Title, overview.Problems, overview.Notes...)
}

// PrintProblems prints the output of keel status for a fleet or a host. If there are problems, it returns a
// *report.ExitError with the command's exit code.
func PrintProblems(env plugin.Env, o Options, title string, problems []Problem, notes ...string) (err error) {
	s := newStatus(title, problems)
	s.Notes = notes

	if o.Output == "json" {
		err = report.WriteJSON(env.Out, s)
	} else {
		_, err = io.WriteString(env.Out, s.String())
	}

	if err != nil || s.ExitCode == 0 {
		return err
	}

	return &report.ExitError{Code: s.ExitCode}
}

func newStatus(fleet string, problems []Problem) status {
	s := status{Fleet: fleet, Problems: []statusProblem{}}

	worstFirst := func(a, b Problem) int { return cmp.Compare(b.State, a.State) }

	for _, p := range slices.SortedStableFunc(slices.Values(problems), worstFirst) {
		listed := statusProblem{State: p.State.String(), Title: p.Title, Cause: p.Cause, Remedies: p.Remedies}
		for _, object := range p.Objects {
			listed.Objects = append(listed.Objects, strings.ToLower(object.Kind)+"/"+object.Name)
		}

		s.Problems = append(s.Problems, listed)

		if p.State >= Warning {
			s.ExitCode = report.ExitDrift
		}

		s.ExitCode = cmp.Or(s.ExitCode, report.ExitIncomplete)
	}

	return s
}

func (s status) String() string {
	var text strings.Builder

	// A cause may quote the output of a workload, which must not be able to control the terminal.
	line := func(format string, args ...any) {
		text.WriteString(document.Printable(fmt.Sprintf(format, args...)) + "\n")
	}

	for _, p := range s.Problems {
		line("%-8s %s", p.State, p.heading())

		if p.Cause != "" {
			line("         %s", p.Cause)
		}

		for _, remedy := range p.Remedies {
			line("         %s:", remedy.Purpose)
			line("           %s", remedy.Command)
		}

		line("")
	}

	for _, note := range s.Notes {
		line("%s", note)
	}

	switch len(s.Problems) {
	case 0:
		line("%s: no problems", s.Fleet)
	case 1:
		line("%s: 1 problem", s.Fleet)
	default:
		line("%s: %d problems", s.Fleet, len(s.Problems))
	}

	return text.String()
}

func (p statusProblem) heading() string {
	switch {
	case len(p.Objects) == 0:
		return p.Title
	case len(p.Objects) > maxLinks:
		return fmt.Sprintf("%s: %s and %d more", p.Title, strings.Join(p.Objects[:maxLinks], ", "), len(p.Objects)-maxLinks)
	default:
		return p.Title + ": " + strings.Join(p.Objects, ", ")
	}
}
