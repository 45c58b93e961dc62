package nodeconfig

import (
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/nodeconfig/facts"
	"github.com/tlspu/keel/test/support/nodetest"
)

func TestConfig_interval(t *testing.T) {
	for given, want := range map[time.Duration]time.Duration{0: 0, time.Nanosecond: 0, -time.Hour: 0, 10 * time.Second: 10 * time.Second, time.Hour: time.Hour} {
		doc := v1alpha1.Document{NodeConfig: &v1alpha1.NodeConfig{}}
		doc.NodeConfig.Spec.Interval = &metav1.Duration{Duration: given}
		if got := New("", doc, nodetest.Handlers(nodetest.NewSetting())).Interval; got != want {
			t.Errorf("an interval of %s becomes %s, want %s", given, got, want)
		}
	}
}

func TestExcludes(t *testing.T) {
	labels := map[string]string{"role": "web", "zone": "a"}
	expression := func(key string, op metav1.LabelSelectorOperator, values ...string) *metav1.LabelSelector {
		return &metav1.LabelSelector{MatchExpressions: []metav1.LabelSelectorRequirement{{Key: key, Operator: op, Values: values}}}
	}
	for _, tt := range []struct {
		name     string
		selector *metav1.LabelSelector
		want     bool
		wantErr  string
	}{
		{name: "none", selector: nil},
		{name: "an empty one", selector: &metav1.LabelSelector{}},
		{name: "a label", selector: &metav1.LabelSelector{MatchLabels: map[string]string{"role": "web"}}},
		{name: "another value", selector: &metav1.LabelSelector{MatchLabels: map[string]string{"role": "db"}}, want: true},
		{name: "one of two", selector: &metav1.LabelSelector{MatchLabels: map[string]string{"role": "web", "zone": "b"}}, want: true},
		{name: "in", selector: expression("role", "In", "db", "web")},
		{name: "not in", selector: expression("role", "NotIn", "db", "web"), want: true},
		{name: "not in, without the label", selector: expression("rack", "NotIn", "1")},
		{name: "exists", selector: expression("rack", "Exists"), want: true},
		{name: "does not exist", selector: expression("rack", "DoesNotExist")},
		{name: "an unknown operator", selector: expression("role", "Near", "web"), wantErr: `spec.nodeSelector: "Near" is not a valid label selector operator`},
	} {
		var f facts.Facts
		f.Node.Labels = labels
		got, err := Excludes(tt.selector, f)
		if got != tt.want || ErrorText(err) != tt.wantErr {
			t.Errorf("%s: %v, %v; want %v, %s", tt.name, got, err, tt.want, tt.wantErr)
		}
	}
}

func TestNewConfig_validates(t *testing.T) {
	for name, tt := range map[string]struct{ spec, want string }{
		"sound":               {"type: setting, params: {path: /etc/a}", ""},
		"a template":          {"type: setting, params: {path: '/etc/{{ .Node.Name }}'}", ""},
		"no type":             {"params: {path: /etc/a}", "spec.type: must name a handler, such as file or package"},
		"an unknown type":     {"type: settin", `spec.type: unknown handler "settin": use setting or write-only`},
		"no parameter":        {"type: setting", "params.path: must be absolute"},
		"a bad parameter":     {"type: setting, params: {path: etc}", "params.path: must be absolute"},
		"no template":         {"type: setting, params: {path: /etc/a, value: '{{ .Node'}", "spec.params.value: line 1: unclosed action"},
		"an unknown function": {"type: setting, params: {path: /etc/a, value: '{{ uper }}'}", `spec.params.value: line 1: function "uper" not defined`},
		"a bad unit":          {"type: setting, params: {path: /etc/a}, services: [a b]", `spec.services[0]: "a b" is not a valid systemd unit name`},
		"two errors":          {"type: setting, services: ['{{ uper }}']", "spec.params.path: must be absolute\nline 4, column 34: spec.services[0]: "},
	} {
		doc := nodetest.Read("apiVersion: keel.tlspu.io/v1alpha1\nkind: NodeConfig\nmetadata: {name: a}\nspec: {" + tt.spec + "}\n")
		got := ErrorText(New("a", doc, nodetest.Handlers(nodetest.NewSetting())).Err)
		if tt.want == "" && got != "" || !strings.Contains(got, tt.want) {
			t.Errorf("%s: %q, want %q", name, got, tt.want)
		}
	}
}
