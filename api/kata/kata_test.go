package kata

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

var valid = Ref{Namespace: "5spot-system", Kind: "ConfigMap", Name: "kata-dropin", Key: "kata-containers.toml", RestartService: "k0sworker.service"}

// recorded is an annotation as 5-Spot's controller writes it, with sorted keys.
const recorded = `{"key":"kata-containers.toml","kind":"ConfigMap","name":"kata-dropin","namespace":"5spot-system","restartService":"k0sworker.service"}`

func TestRef_asWrittenBy5Spot(t *testing.T) {
	if got := valid.String(); got != recorded {
		t.Errorf("written: %s\nwant     %s", got, recorded)
	}
	if strings.Contains(valid.String(), "destPath") {
		t.Error("the annotation has a path of the host")
	}
	for name, text := range map[string]string{
		"today":           recorded,
		"before ADR 0005": strings.Replace(recorded, `"restartService"`, `"destPath":"/etc/k0s/container.d/kata.toml","restartService"`, 1),
		"another order":   `{"namespace":"5spot-system","kind":"ConfigMap","name":"kata-dropin","key":"kata-containers.toml","restartService":"k0sworker.service"}`,
		"with spaces":     "\n" + strings.ReplaceAll(recorded, ",", " ,\n ") + "\n",
		"a later field":   strings.Replace(recorded, "{", `{"later":{"a":[1,null]},`, 1),
	} {
		t.Run(name, func(t *testing.T) {
			got, err := ParseRef(text)
			if err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(valid, got); diff != "" {
				t.Error(diff)
			}
		})
	}
}

// Every field survives a round trip.
func TestParseRef_fieldByField(t *testing.T) {
	want := Ref{Namespace: "a", Kind: "Secret", Name: "b.c-d", Key: ".e_F", RestartService: "g@h-1.service"}
	got, err := ParseRef(want.String())
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
}

func TestParseRef_refuses(t *testing.T) {
	replace := func(old, by string) string { return strings.Replace(recorded, old, by, 1) }
	for _, tt := range []struct{ name, text, want string }{
		{"empty", "", "is not JSON"},
		{"cut", recorded[:40], "is not JSON"},
		{"text after it", recorded + "{}", "is not JSON, or has text after it"},
		{"a list", "[" + recorded + "]", "is not a JSON object"},
		{"null", "null", "is not a JSON object"},
		{"without fields", "{}", "namespace: is missing\nkind: is missing\nname: is missing\nkey: is missing\nrestartService: is missing"},
		{"a missing field", replace(`"key":"kata-containers.toml",`, ""), "key: is missing"},
		{"other case", replace("restartService", "restartservice"), "restartService: is missing"},
		{"a number", replace(`"kata-dropin"`, "7"), "name: must be a string"},
		{"a null", replace(`"ConfigMap"`, "null"), "kind: must be a string"},
		{"a field twice", replace("{", `{"key":"other",`), `"key": is duplicated`},
		{"a field a thousand times", replace("{", "{"+strings.Repeat(`"x":0,`, 1000)), `"x": is duplicated`},
		{"a long annotation", replace("{", `{"x":"`+strings.Repeat("a", 256<<10)+`",`), "but the limit is 16384"},
		{"a value that breaks a rule", replace("k0sworker", "-Mk0sworker"), `restartService: "-Mk0sworker.service" is not a systemd service name`},
	} {
		t.Run(tt.name, func(t *testing.T) {
			got, err := ParseRef(tt.text)
			if err == nil || !strings.Contains(err.Error(), "annotation 5spot.finos.org/kata-config-ref: ") || !strings.Contains(err.Error(), tt.want) {
				t.Errorf("error: %v, want %s", err, tt.want)
			}
			if err != nil && len(err.Error()) > 512 {
				t.Errorf("the error has %d bytes", len(err.Error()))
			}
			if got != (Ref{}) {
				t.Errorf("returns %+v beside the error", got)
			}
		})
	}
}

// Covers the rules and attacks in 5-Spot's ADR 0012, and invalid names that its patterns
// accept.
func TestRef_Validate(t *testing.T) {
	for _, tt := range []struct {
		field           string
		accept, refused []string
	}{
		{"namespace", []string{"a", "5-spot", strings.Repeat("a", 63)},
			[]string{"", "-a", "a-", "A", "a.b", "a/b", "..", "a\n", "ä", strings.Repeat("a", 64)}},
		{"kind", []string{"ConfigMap", "Secret"}, []string{"", "configmap", "Pod", "Secret\n", "ConfigMapSecret"}},
		{"name", []string{"a", "a.b-c.d", strings.Repeat("a", 253)},
			[]string{"", ".a", "a..b", "a.", "A", "../secrets/x", "a?b", "a\nb", strings.Repeat("a", 254)}},
		{"key", []string{"a", ".a", "-a", "a..b", "A_b.toml", strings.Repeat("a", 253)},
			[]string{"", ".", "..", "..a", "a/b", "a b", "a\n", strings.Repeat("a", 254)}},
		{"restartService", []string{"k0scontroller.service", "sshd.service", "a@b.service", "a@b@.service", "_a-b.service", strings.Repeat("a", 247) + ".service"},
			[]string{"", "-Hbar.example.com.service", "-Mfoo.service", "--root=x.service", "a.service;reboot", "a\nb.service", "a.service\n", "a b.service", "$(reboot).service", "../a.service",
				"foo@.service", "@.service", "@a.service", ".service", "a.socket", "a", strings.Repeat("a", 248) + ".service"}},
	} {
		t.Run(tt.field, func(t *testing.T) {
			with := func(value string) error {
				r := valid
				for _, f := range r.fields() {
					if f.name == tt.field {
						*f.value = value
					}
				}
				return r.Validate()
			}
			for _, value := range tt.accept {
				if err := with(value); err != nil {
					t.Errorf("refuses %q: %v", value, err)
				}
			}
			for _, value := range tt.refused {
				err := with(value)
				errs, ok := errors.AsType[*FieldError](err)
				if !ok || errs.Field != tt.field {
					t.Errorf("%q: error %v, want a FieldError of %s", value, err, tt.field)
				} else if len(errs.Reason) > 256 || strings.Contains(errs.Reason, "\n") {
					t.Errorf("%q: the message is long or has line breaks: %s", value, errs.Reason)
				}
			}
		})
	}
}

func TestRestarted(t *testing.T) {
	want := Restarted{Hash: Hash(nil), Unit: "k0sworker.service", Before: strings.Repeat("0f", 16), State: Pending}
	text := want.String()
	if must := `{"formatVersion":1,"hash":"e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855","unit":"k0sworker.service","before":"0f0f0f0f0f0f0f0f0f0f0f0f0f0f0f0f","state":"pending"}`; text != must {
		t.Errorf("written: %s\nwant     %s", text, must)
	}
	for _, r := range []Restarted{want, {Hash: Absent, Unit: "a@b.service", State: Done}} {
		if got, err := ParseRestarted(r.String()); err != nil || got != r {
			t.Errorf("read back: %+v, %v, want %+v", got, err, r)
		}
	}
	for name, r := range map[string]Restarted{
		"hash":   {Hash: strings.ToUpper(want.Hash), Unit: want.Unit, State: Done},
		"unit":   {Hash: Absent, Unit: "--now", State: Done},
		"before": {Hash: Absent, Unit: want.Unit, Before: "7", State: Done},
		"state":  {Hash: Absent, Unit: want.Unit},
	} {
		_, err := ParseRestarted(r.String())
		if errs, ok := errors.AsType[*FieldError](err); !ok || errs.Field != name || !strings.Contains(err.Error(), RestartedAnnotation) {
			t.Errorf("%+v: error %v, want a FieldError of %s", r, err, name)
		}
	}
}

func FuzzParseRef(f *testing.F) {
	f.Add(recorded)
	f.Add(`{"namespace":1,"namespace":null}`)
	f.Fuzz(func(t *testing.T, text string) {
		r, err := ParseRef(text)
		if err != nil {
			return
		}
		if !json.Valid([]byte(text)) {
			t.Fatalf("accepts %q, which is no JSON", text)
		}
		if again, err := ParseRef(r.String()); err != nil || again != r {
			t.Fatalf("%+v reads back as %+v, %v", r, again, err)
		}
	})
}

func FuzzParseRestarted(f *testing.F) {
	f.Add(Restarted{Hash: Absent, Unit: "a.service", State: Done}.String())
	f.Add(`{"hash":"absent","before":""}x`)
	f.Fuzz(func(t *testing.T, text string) {
		r, err := ParseRestarted(text)
		if err != nil {
			return
		}
		if again, err := ParseRestarted(r.String()); err != nil || again != r {
			t.Fatalf("%+v reads back as %+v, %v", r, again, err)
		}
	})
}
