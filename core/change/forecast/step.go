package forecast

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/accounts"
	"github.com/tlspu/keel/core/accounts/tools"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
)

// A Step is one resource, such as a file or a package, whose change a dry run simulates. Errors
// about a step may quote the resource's parameters.
type Step struct {
	// Resource is the handler's description of the step's parameters.
	handler.Resource

	Handler handler.Handler
	// Call gives access to the real host. The forecast only reads through it, and runs validate commands.
	Call handler.Call
}

func (s Step) manages(kind handler.Kind) bool {
	return slices.ContainsFunc(s.Objects, func(o handler.Object) bool { return o.ID.Kind == kind })
}

func (s Step) managesAccounts() bool { return slices.ContainsFunc(s.Objects, isAccount) }

// isAccount reports whether an object is a user, a group or a part of one, such as a membership.
func isAccount(o handler.Object) bool {
	return slices.Contains([]handler.Kind{tools.User, tools.Group, handler.KindMembership, handler.KindKeys}, o.ID.Kind)
}

// canObserveDraft reports whether a dry run can determine the state of this resource from simulated
// files alone. That is not possible for a script or a package, for example.
func (s Step) canObserveDraft() bool {
	return len(s.Objects) > 0 && s.Objects[0].Script == nil && !s.manages(handler.KindPackage) && !handler.IsPlain(s.Handler)
}

// An observation is the result of comparing one resource with the simulated files of a dry run: the
// drift, and any error that would prevent its correction.
type observation struct {
	report drift.Report
	// obstacle is the reason why the step would be refused, or nil. conflict is the same reason, limited to the fields
	// with drift.Field.Conflict.
	obstacle error
	conflict error
	// ranProgram is set if the handler ran a program, which sees the real host and not the draft.
	ranProgram bool
}

func (s Step) observe(ctx context.Context, draft *host.Draft) (o observation) {
	if !s.canObserveDraft() {
		return o
	}

	request := s.Call.Request
	request.Files = draft.View()
	request.Query = command.RunnerFunc(func(ctx context.Context, c command.Cmd) ([]byte, error) {
		o.ranProgram = true
		return s.Call.Query.Run(ctx, c)
	})

	declared, observed, err := s.Handler.Observe(ctx, request)
	o.report = drift.Compare(declared, observed)
	o.obstacle = cmp.Or(err, o.report.Refusal())

	conflicts := slices.DeleteFunc(slices.Clone(o.report), func(f drift.Finding) bool {
		return !slices.ContainsFunc(observed, func(field drift.Field) bool { return field.Conflict && slices.Equal(field.Path, f.Path) })
	})
	o.conflict = conflicts.Refusal()

	return o
}

// effects returns the changes that the step would make, starting from the given simulated files. The second result is
// false if the handler cannot predict them.
func (s Step) effects(ctx context.Context, draft *host.Draft) (_ []drift.Effect, isKnown bool) {
	previewer, ok := s.Handler.(handler.Previewer)
	if !ok {
		return nil, false
	}

	request := s.Call.Request
	request.Files = draft.View()

	preview, err := previewer.Preview(ctx, request)

	return preview.AllEffects(), err == nil
}

// needs reports whether the step needs a user or a group of that name.
func (s Step) needs(account string) bool {
	return slices.Contains(s.Users, account) || slices.Contains(s.Groups, account)
}

// lacksAccount reports whether a user or a group that the step needs is missing from the simulated account files.
func (s Step) lacksAccount(draft *host.Draft) bool {
	lacks := func(source accounts.Source, names []string) bool {
		return slices.ContainsFunc(names, func(name string) bool {
			_, err := source.ID(draft.View(), cmp.Or(name, "0"))
			return err != nil
		})
	}

	return lacks(accounts.Users(), s.Users) || lacks(accounts.Groups(), s.Groups)
}

// isConfiguredBy reports whether file is in one of s.ConfigDirs, the directories that configure the
// tool behind this step, such as a package manager.
func (s Step) isConfiguredBy(file string) bool {
	return slices.ContainsFunc(s.ConfigDirs, func(dir string) bool { return strings.HasPrefix(file, dir+"/") })
}
