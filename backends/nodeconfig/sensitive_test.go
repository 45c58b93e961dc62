package nodeconfig

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/nodeconfig/inventory"
	"github.com/tlspu/keel/core/drift"
)

func TestHiding(t *testing.T) {
	h := redactor{values: []string{"hunter2\n", "-----BEGIN KEY-----\nAAAABBBB\n", "a\"b\x00\xffc", "no", ""}}
	for _, tt := range []struct {
		name, text string
		want       bool
	}{
		{"nothing", "", false},
		{"something else", "write /etc/db: no space left on device", false},
		{"a value", "cannot log in with hunter2.", true},
		{"a line of one", "unexpected AAAABBBB", true},
		{"quoted", `bad value "a\"b\x00\xffc"`, true},
		{"as it is", "bad value a\"b\x00\xffc", true},
		{"in base64", "Authorization: Basic aHVudGVyMgo=", true},
		{"short ones stand everywhere", "no such file", false},
		{"too long to be checked", strings.Repeat("x", maxScanLength+1), true},
	} {
		if got := h.leaks(tt.text); got != tt.want {
			t.Errorf("%s: %v, want %v", tt.name, got, tt.want)
		}
	}
	if (redactor{}).leaks("anything") {
		t.Error("without Secrets something is hidden")
	}
}

func TestHiding_errors(t *testing.T) {
	h := redactor{values: []string{"hunter2"}}
	plain := errors.New("disk on fire")
	if got := h.err(plain); !errors.Is(got, plain) {
		t.Errorf("an error without a secret became %v", got)
	}
	if h.err(nil) != nil {
		t.Error("no error became one")
	}
	wait := (*drift.Wait)(nil)
	until := time.Now()
	if err := h.err(&drift.Wait{Until: until, Reason: "user hunter2 is busy", GiveUp: time.Hour}); !errors.As(err, &wait) ||
		!wait.Until.Equal(until) || wait.GiveUp != time.Hour || strings.Contains(err.Error(), "hunter2") {
		t.Errorf("a Wait became %v", err)
	}
}

func TestPrune_withholdsTheOutputForASecretThatIsGone(t *testing.T) {
	s := &inventorySync{applier: newRecipeHost(t).open(t), config: new(Config)}

	for _, sensitive := range []bool{false, true} {
		spec, err := s.spec(inventory.Entry{Handler: "file", Sensitive: sensitive})

		if err != nil || spec.WithholdOutput != sensitive {
			t.Errorf("sensitive: %t; got %+v, %v", sensitive, spec, err)
		}
	}
}

// Sharing an object with another NodeConfig would confirm a guess of its secret content.
func TestDeclarationsOf_aSecretEqualsNoOther(t *testing.T) {
	spec := v1alpha1.NodeConfigSpec{Type: "file", Params: map[string]string{"path": "/a", "content": "swordfish"}}

	for _, secret := range []bool{false, true} {
		if got := describeSpec(&spec, newRecipeHost(t).Env.Handlers).declarations(secret); (len(got) == 0) != secret {
			t.Errorf("secret: %t; got %v", secret, got)
		}
	}
}

func TestLeaks_findsEachFormOfAValue(t *testing.T) {
	r := redactor{values: []string{"a\nb\nc\nd\ne\nf"}}

	for text, want := range map[string]bool{"a\nb\nc\nd\ne\nf": true, `a\nb\nc\nd\ne\nf`: true, "YQpiCmMKZAplCmY": true, "a": false} {
		if got := r.leaks(text); got != want {
			t.Errorf("%q: got %t", text, got)
		}
	}
}

func TestLeaks_findsShortValuesAndIndentedLines(t *testing.T) {
	r := redactor{values: []string{"", "4711", "a:\r\n  hunter2 \r\n"}}

	for _, text := range []string{"PIN 4711", "(hunter2)"} {
		if !r.leaks(text) {
			t.Errorf("%q is shown", text)
		}
	}
}
