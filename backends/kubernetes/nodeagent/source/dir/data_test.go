package dir

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

func TestData_unreadableIsNotAbsent(t *testing.T) {
	const head = "apiVersion: v1\nkind: Secret\nmetadata: {name: db}\n"

	f := newTestDirectory(t)
	f.Eager = true

	for _, step := range []struct{ content, want string }{
		{head + "stringData: {a: hunter2", "unknown"},
		{head + "stringData: {a: hunter2}", "hunter2"},
		{head + "data: {a: hunter3}", "hunter2"},
		{head + "stringData: {a: hunter3", "hunter2"},
		{"kind: Secrte", "hunter2"},
		{head + "stringData: {a: hunter3}", "hunter3"},
		{strings.Replace(head, "db", "other", 1), "absent"},
	} {
		f.write(t, "db.yaml", step.content)
		f.clock = f.clock.Add(time.Minute)

		if _, err := f.Changes(t.Context()); err != nil {
			t.Fatal(err)
		}

		got := "absent"
		if data, err := f.Data("Secret default/db"); err != nil {
			got = "unknown"
		} else if data != nil {
			got = data.Values["a"]
		}

		if got != step.want {
			t.Errorf("%q: got %s, want %s", step.content, got, step.want)
		}
	}

	if strings.Contains(f.logs.String(), "hunter") {
		t.Errorf("the log shows the value:\n%s", &f.logs)
	}
}

func TestData_anInvalidSecretBorrowsNoOtherValues(t *testing.T) {
	const format = "{apiVersion: v1, kind: Secret, metadata: {name: db, namespace: %s}, %s: {a: hunter2}}"

	f := newTestDirectory(t)
	f.Eager = true

	for _, content := range []string{fmt.Sprintf(format, "a", "stringData"), fmt.Sprintf(format, "b", "data")} {
		f.write(t, "db.yaml", content)
		f.clock = f.clock.Add(time.Minute)

		if _, err := f.Changes(t.Context()); err != nil {
			t.Fatal(err)
		}
	}

	if data, err := f.Data("Secret b/db"); data != nil || !strings.Contains(fmt.Sprint(err), "is invalid") {
		t.Errorf("got %v, %v", data, err)
	}
}
