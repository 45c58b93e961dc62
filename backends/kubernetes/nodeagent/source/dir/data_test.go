package dir

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

func TestData_unreadableIsNotAbsent(t *testing.T) {
	const head = "apiVersion: v1\nkind: Secret\nmetadata: {name: db}\n"

	d := newTestDirectory(t)
	d.Eager = true

	for _, step := range []struct{ content, want string }{
		{head + "stringData: {a: hunter2", "unknown"},
		{head + "stringData: {a: hunter2}", "hunter2"},
		{head + "data: {a: hunter3}", "hunter2"},
		{head + "stringData: {a: hunter3", "hunter2"},
		{"kind: Secrte", "hunter2"},
		{head + "stringData: {a: hunter3}", "hunter3"},
		{strings.Replace(head, "db", "other", 1), "absent"},
	} {
		d.write(t, "db.yaml", step.content)
		d.clock = d.clock.Add(time.Minute)

		if _, err := d.Changes(t.Context()); err != nil {
			t.Fatal(err)
		}

		got := "absent"
		if data, err := d.Data("Secret default/db"); err != nil {
			got = "unknown"
		} else if data != nil {
			got = data.Values["a"]
		}

		if got != step.want {
			t.Errorf("%q: got %s, want %s", step.content, got, step.want)
		}
	}

	if strings.Contains(d.logs.String(), "hunter") {
		t.Errorf("the log shows the value:\n%s", &d.logs)
	}
}

func TestData_anInvalidSecretBorrowsNoOtherValues(t *testing.T) {
	const format = "{apiVersion: v1, kind: Secret, metadata: {name: db, namespace: %s}, %s: {a: hunter2}}"

	d := newTestDirectory(t)
	d.Eager = true

	for _, content := range []string{fmt.Sprintf(format, "a", "stringData"), fmt.Sprintf(format, "b", "data")} {
		d.write(t, "db.yaml", content)
		d.clock = d.clock.Add(time.Minute)

		if _, err := d.Changes(t.Context()); err != nil {
			t.Fatal(err)
		}
	}

	if data, err := d.Data("Secret b/db"); data != nil || !strings.Contains(fmt.Sprint(err), "is invalid") {
		t.Errorf("got %v, %v", data, err)
	}
}
