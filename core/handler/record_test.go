package handler

import (
	"context"
	"errors"
	"io/fs"
	"reflect"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
)

// recordedTarget returns a target of l, and the changes that it offers to a recorder that returns result.
func recordedTarget(t *testing.T, l lamp, result error) (*target, *[]host.Change) {
	t.Helper()

	var changes []host.Change

	setting := l.target(t, l, nil).(*target)
	setting.executor = setting.executor.WithUndo(host.RecorderFunc(func(_ context.Context, c host.Change) error {
		changes = append(changes, c)
		return result
	}))

	return setting, &changes
}

func TestRecord_marksTheChangesOfASensitiveTarget(t *testing.T) {
	for _, sensitive := range []bool{false, true} {
		setting, changes := recordedTarget(t, newLamp(), nil)
		setting.spec.Sensitive = sensitive

		_, err := setting.call(t.Context(), nil).Tree.Put(t.Context(), "/a", strings.NewReader("a"), host.Attr{})
		if err != nil || len(*changes) == 0 || (*changes)[0].Secret != sensitive {
			t.Errorf("sensitive: %t; recorded %+v, %v", sensitive, *changes, err)
		}
	}
}

func TestRecord_precedesAnIrreversibleChange(t *testing.T) {
	for _, result := range []error{nil, fs.ErrPermission} {
		l := newLamp()
		setting, changes := recordedTarget(t, l, result)

		res := drift.Ensure(t.Context(), setting, drift.Options{})
		if !errors.Is(res.Err, result) || *l.on != (result == nil) {
			t.Errorf("after %v: on is %t, with the error %v", result, *l.on, res.Err)
		}

		if len(*changes) != 1 || (*changes)[0].Irreversible != "lamp desk" {
			t.Errorf("after %v: recorded %+v", result, *changes)
		}
	}
}

func TestRecord_failuresReachTheCaller(t *testing.T) {
	for _, result := range []error{nil, fs.ErrPermission} {
		setting, _ := recordedTarget(t, newLamp(), result)

		if err := setting.executor.Preserve(t.Context(), "/a"); !errors.Is(err, result) {
			t.Errorf("Preserve: got %v, want %v", err, result)
		}

		if err := setting.call(t.Context(), nil).Record(t.Context(), host.Change{}); !errors.Is(err, result) {
			t.Errorf("Record: got %v, want %v", err, result)
		}
	}
}

func TestRecordCommand_needsBothDirections(t *testing.T) {
	on := []string{"on"}
	off := []string{"off"}

	for _, tt := range []struct {
		command Command
		want    host.UndoRecord // zero if the command is refused
	}{
		{Command{Do: on, Undo: off, Paths: on}, host.UndoRecord{Command: off, Redo: on, Paths: on}},
		{Command{Do: on, Undo: off, AfterFiles: true}, host.UndoRecord{Command: off, Redo: on, Deferred: true}},
		{Command{Do: on, Repeat: true}, host.UndoRecord{Command: on, Deferred: true, Repeat: true, Rerun: true}},
		{command: Command{Do: on}},
		{command: Command{Undo: off}},
		{command: Command{Do: on, Undo: off, Repeat: true}},
	} {
		var got host.UndoRecord

		call := Call{undo: host.Recorders{host.RecorderFunc(func(_ context.Context, c host.Change) error {
			got = c.UndoRecord
			return nil
		})}}

		err := call.RecordCommand(t.Context(), tt.command)
		if !reflect.DeepEqual(got, tt.want) || (err == nil) != (tt.want.Command != nil) {
			t.Errorf("%+v: recorded %+v, with the error %v", tt.command, got, err)
		}
	}
}

type remover struct{ lamp }

func (remover) Describe(map[string]string) Resource {
	return Manages(
		Object{ID: Claim{Kind: KindPackage, Name: "sudo"}, Absent: true},
		Object{ID: Claim{Kind: KindPackage, Name: "vim"}},
		Object{Script: &Script{Text: "true"}},
		Object{ID: File("/a"), Absent: true},
	)
}

func (remover) Preview(context.Context, Request) (Preview, error) {
	return Preview{Commands: [][]string{{"userdel", "ann"}}, Effects: []drift.Effect{{Path: "/a", Absent: true}}}, nil
}

func TestPlan_announcesWhatCouldRemoveAccess(t *testing.T) {
	steps, err := newLamp().target(t, remover{}, nil).Plan(t.Context(), nil)
	want := []drift.Effect{
		{Subject: "package sudo"},
		{Package: "sudo", Absent: true},
		{Subject: "package vim"},
		{Unknown: true},
		{Subject: "true", NoUndo: true},
		{Unknown: true},
		{Subject: "/a"},
		{Command: []string{"userdel", "ann"}},
		{Path: "/a", Absent: true},
	}

	if diff := cmp.Diff(want, drift.EffectsOf(t.Context(), steps)); diff != "" || err != nil {
		t.Errorf("got %v (-want +got):\n%s", err, diff)
	}
}
