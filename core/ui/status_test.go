package ui

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"slices"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

type troubled struct {
	Fleet

	problems []Problem
}

func (src troubled) Overview() Page { return Page{Problems: src.problems} }

func TestPrintStatus(t *testing.T) {
	waits := Problem{State: Pending, Title: "Waits"}
	down := Problem{
		State:    Failed,
		Title:    "Node down",
		Objects:  slices.Repeat([]Ref{{Kind: "Node", Name: "a"}}, 6),
		Cause:    "it says \x1b[2J",
		Remedies: []Remedy{{Purpose: "Look", Command: "keel get nodes"}},
	}

	for _, tt := range []struct {
		problems []Problem
		output   string
		want     string
		code     int
	}{
		{nil, "", "shop: no problems\n", 0},
		{nil, "json", `"problems": []`, 0},
		{[]Problem{waits}, "", "pending  Waits\n\nshop: 1 problem\n", 13},
		{[]Problem{{State: Warning}, waits}, "json", `"exit_code": 14`, 14},
		{[]Problem{down}, "json", `"command": "keel get nodes"`, 14},
		{[]Problem{waits, down}, "", `failed   Node down: node/a, node/a, node/a, node/a and 2 more
         it says \x1b[2J
         Look:
           keel get nodes

pending  Waits
`, 14},
	} {
		var out strings.Builder

		source := func(context.Context) (Fleet, error) { return troubled{problems: tt.problems}, nil }
		err := printStatus(t.Context(), plugin.Env{Out: &out}, Options{Output: tt.output}, Site{Title: "shop", Source: source})

		exit := new(report.ExitError)
		if errors.As(err, &exit); exit.Code != tt.code || !strings.Contains(out.String(), tt.want) {
			t.Errorf("got %v and\n%s\nwant %d and\n%s", err, &out, tt.code, tt.want)
		}
	}
}

func TestPrintStatus_unreadableIsNotHealthy(t *testing.T) {
	site := Site{Source: func(context.Context) (Fleet, error) { return troubled{}, io.EOF }}

	if err := printStatus(t.Context(), plugin.Env{Out: io.Discard}, Options{}, site); !errors.Is(err, io.EOF) {
		t.Errorf("got %v", err)
	}
}

func TestPrintStatus_addsTheProblemsOfTheHost(t *testing.T) {
	for _, tt := range []struct {
		problems []Problem
		err      error
		want     string
		wantErr  bool
	}{
		{want: "shop: no problems"},
		{problems: []Problem{{State: Failed, Title: "Change 1"}}, want: "failed   Change 1", wantErr: true},
		{err: fs.ErrPermission, want: "Only root can see"},
		{err: io.EOF, want: "Host state unreadable", wantErr: true},
	} {
		var out strings.Builder

		err := printStatus(t.Context(), plugin.Env{Out: &out}, Options{}, Site{
			Title:  "shop",
			Source: func(context.Context) (Fleet, error) { return troubled{}, nil },
			Host:   func(context.Context, plugin.Env) ([]Problem, error) { return tt.problems, tt.err },
		})

		if (err != nil) != tt.wantErr || !strings.Contains(out.String(), tt.want) {
			t.Errorf("got %v and\n%s\nwant %q", err, &out, tt.want)
		}
	}
}
