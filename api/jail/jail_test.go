package jail

import (
	"errors"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"gopkg.in/yaml.v3"

	"github.com/tlspu/keel/api/document"
)

const relay = `apiVersion: keel/v1
kind: Jail
metadata:
  name: mail-relay
spec:
  image: base/15.0-postfix
  command: ["/usr/local/libexec/postfix/master", "-d"]
  network:
    vnet: true
    bridge: keel0
    address: 10.0.131.20/24
  resources:
    cpu: "1.5"
    memory: "768M"
  restartPolicy: Always
  volumes:
    - name: mail-relay-spool
      mountPath: /var/spool/postfix
      size: 8G
`

func want() *Jail {
	return &Jail{
		APIVersion: "keel/v1", Kind: "Jail", Metadata: Metadata{Name: "mail-relay"},
		Spec: Spec{
			Image:         "base/15.0-postfix",
			Command:       []string{"/usr/local/libexec/postfix/master", "-d"},
			Network:       Network{VNET: new(true), Bridge: "keel0", Address: "10.0.131.20/24"},
			Resources:     Resources{CPU: "1.5", Memory: "768M"},
			RestartPolicy: Always,
			Volumes:       []Volume{{Name: "mail-relay-spool", MountPath: "/var/spool/postfix", Size: "8G"}},
		},
	}
}

// edit replaces a part of the document, which must exist.
func edit(t *testing.T, old, next string) string {
	t.Helper()
	if !strings.Contains(relay, old) {
		t.Fatalf("the document holds no %q", old)
	}
	return strings.Replace(relay, old, next, 1)
}

// parse reads a jail document from text.
func parse(text []byte) (*Jail, error) {
	v, err := document.ReadOne(text)
	if err != nil {
		return nil, err
	}
	return Read(v)
}

func TestParse_allFields(t *testing.T) {
	got, err := parse([]byte(relay))
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(want(), got); diff != "" {
		t.Error(diff)
	}
}

func TestParse_accepts(t *testing.T) {
	tests := []struct {
		name, old, next string
		change          func(*Jail)
	}{
		{"cpu as a whole number", `cpu: "1.5"`, `cpu: 2`, func(j *Jail) { j.Spec.Resources.CPU = "2" }},
		{"cpu as a fraction", `cpu: "1.5"`, `cpu: 0.5`, func(j *Jail) { j.Spec.Resources.CPU = "0.5" }},
		{"memory as a number", `memory: "768M"`, `memory: 16777216`, func(j *Jail) { j.Spec.Resources.Memory = "16777216" }},
		{"size as a number", `size: 8G`, `size: 4096`, func(j *Jail) { j.Spec.Volumes[0].Size = "4096" }},
		{"an alias", `bridge: keel0`, `bridge: &b keel0`, func(*Jail) {}},
		{"no volumes", relay[strings.Index(relay, "  volumes"):], "", func(j *Jail) { j.Spec.Volumes = nil }},
		{"volumes that are null", relay[strings.Index(relay, "  volumes"):], "  volumes:\n", func(j *Jail) { j.Spec.Volumes = nil }},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			got, err := parse([]byte(edit(t, tt.old, tt.next)))
			if err != nil {
				t.Fatal(err)
			}
			want := want()
			tt.change(want)
			if diff := cmp.Diff(want, got); diff != "" {
				t.Error(diff)
			}
		})
	}
}

func TestParse_json(t *testing.T) {
	got, err := parse([]byte(`{"apiVersion":"keel/v1","kind":"Jail","metadata":{"name":"web"},"spec":{"image":"base/x",
		"command":["/bin/sh"],"network":{"vnet":true,"bridge":"keel0","address":"10.0.0.5/24"},
		"resources":{"cpu":1,"memory":"1G"},"restartPolicy":"Never"}}`))
	if err != nil || got.Metadata.Name != "web" || got.Spec.RestartPolicy != Never {
		t.Errorf("got %+v, %v", got, err)
	}
}

func TestParse_refuses(t *testing.T) {
	long := strings.Repeat("a", 64)
	second := "\n    - {name: %, mountPath: /srv, size: 1G}"
	tests := []struct {
		name, old, next string
		category        document.Code
		want            string
	}{
		{"apiVersion", "keel/v1", "keel/v2", WrongKind, `line 1: apiVersion: "keel/v2" must be keel/v1`},
		{"kind", "kind: Jail", "kind: Jale", WrongKind, `line 2: kind: "Jale" must be Jail`},
		{"unknown field", "bridge: keel0", "bridge: keel0\n    mtu: 9000", document.Unknown,
			"line 11: spec.network.mtu: unknown key; valid keys are vnet, bridge, address"},
		{"field of the control plane", "restartPolicy: Always", "restartPolicy: Always\n  replicateTo: 192.0.2.1:7622", document.Invalid,
			"line 16: spec.replicateTo: this version does not replicate volumes; remove it"},
		{"raw sockets, which a jail always has", "restartPolicy: Always", "restartPolicy: Always\n  parameters: {allow.raw_sockets: \"false\"}", document.Invalid,
			"has no effect"},
		{"generation", "restartPolicy: Always", "restartPolicy: Always\n  generation: 3", document.Invalid,
			"spec.generation: only a control plane sets the generation; remove it"},
		{"merge key", "bridge: keel0", "bridge: keel0\n    <<: {vnet: true}", document.WrongType, "line 11: spec.network: merge keys (<<) are not supported here; write the keys out"},
		{"field given twice", "bridge: keel0", "bridge: keel0\n    bridge: keel1", document.Repeated,
			"line 11: spec.network.bridge: is duplicated, first in line 10"},
		{"null for a required field", "image: base/15.0-postfix", "image:", document.Missing, "spec.image: is missing"},
		{"number for a string", "name: mail-relay\n", "name: 12\n", document.WrongType,
			`line 4: metadata.name: must be a string, write name: "12"`},
		{"bool for a number", `cpu: "1.5"`, "cpu: true", document.WrongType, `spec.resources.cpu: must be a string, write cpu: "true"`},
		{"word for a bool", "vnet: true", "vnet: yes", document.WrongType, `line 9: spec.network.vnet: must be true or false`},
		{"string for a list", `["/usr/local/libexec/postfix/master", "-d"]`, "/bin/sh", document.WrongType, `line 7: spec.command: must be a list`},
		{"number in the command", `"-d"]`, "1]", document.WrongType, `spec.command[1]: must be a string, put it in double quotes`},
		{"list for a string", "image: base/15.0-postfix", "image: [a]", document.WrongType, "spec.image: must be a string"},
		{"list for a mapping", "metadata:\n  name: mail-relay", "metadata: [a]", document.WrongType, "metadata: must be a mapping of keys to values"},

		{"name empty", "name: mail-relay\n", "name: ''\n", BadName, "metadata.name: is empty"},
		{"name of 64", "name: mail-relay\n", "name: " + long + "\n", BadName, "is longer than 63 characters"},
		{"name with a hyphen first", "name: mail-relay\n", "name: -a\n", BadName, `metadata.name: "-a" must begin and end`},
		{"name with a hyphen last", "name: mail-relay\n", "name: a-\n", BadName, `"a-" must begin and end`},
		{"name of the jail for Ingresses", "name: mail-relay\n", "name: ingress\n", BadName, `"ingress" is reserved for the jail that serves Ingresses`},
		{"name upper", "name: mail-relay\n", "name: Web\n", BadName, `"Web" may only contain`},
		{"name underscore", "name: mail-relay\n", "name: a_b\n", BadName, `"a_b" may only contain`},
		{"name dot", "name: mail-relay\n", "name: a.b\n", BadName, `"a.b" may only contain`},

		{"image elsewhere", "base/15.0-postfix", "No Image", BadImage, `"No Image" must be an image reference`},
		{"image climbing", "base/15.0-postfix", "base/../x", BadImage, `"base/../x" may only contain`},
		{"image with an empty part", "base/15.0-postfix", "base//x", BadImage, `"base//x" may only contain`},
		{"image that is only base", "base/15.0-postfix", "base/", BadImage, `"base/" may only contain`},
		{"image as a snapshot", "base/15.0-postfix", "base/x@y", BadImage, `"base/x@y" may only contain`},

		{"no command", `["/usr/local/libexec/postfix/master", "-d"]`, "[]", BadCommand, "spec.command: is empty"},
		{"command without a program", `"/usr/local/libexec/postfix/master"`, `""`, BadCommand, "spec.command[0]: must name a program"},
		{"huge command", `"-d"`, `"` + strings.Repeat("x", maxCommand) + `"`, BadCommand, "spec.command: is longer than 64 KiB in total"},
		{"NUL in the command", `"-d"`, `"a\0b"`, BadCommand, `spec.command[1]: "a\x00b" must not contain a NUL character`},

		{"no vnet", "vnet: true", "vnet: false", BadNetwork, "spec.network.vnet: must be true"},
		{"bridge of somebody else", "keel0", "bridge0", BadNetwork, `spec.network.bridge: "bridge0" must be keel followed by one to four digits`},
		{"bridge without a number", "keel0", "keel", BadNetwork, `"keel" must be keel followed by`},
		{"bridge too long for an interface", "keel0", "keel12345", BadNetwork, `"keel12345" must be keel followed by`},

		{"address without a length", "10.0.131.20/24", "10.0.131.20", BadAddress, `spec.network.address: "10.0.131.20" must be an IPv4 address with`},
		{"address of length 33", "10.0.131.20/24", "10.0.131.20/33", BadAddress, "must be an IPv4 address with"},
		{"address IPv6", "10.0.131.20/24", "2001:db8::5/64", BadAddress, `"2001:db8::5/64" is an IPv6 address, and jails have only IPv4`},
		{"address mapped", "10.0.131.20/24", "\"::ffff:10.0.0.5/120\"", BadAddress, "is an IPv6 address"},
		{"network", "10.0.131.20/24", "10.0.131.0/24", BadAddress, "is the network's own address: choose another address in 10.0.131.0/24"},
		{"broadcast", "10.0.131.20/24", "10.0.131.255/24", BadAddress, "is the broadcast address"},
		{"broadcast of an odd length", "10.0.131.20/24", "10.0.135.255/21", BadAddress, "is the broadcast address: choose another address in 10.0.128.0/21"},
		{"gateway", "10.0.131.20/24", "10.0.131.1/24", BadAddress, "is the gateway"},
		{"single address", "10.0.131.20/24", "10.0.131.20/32", BadAddress, "is the network's own address"},

		{"address in no network", "10.0.131.20/24", "0.0.0.5/24", BadAddress, `"0.0.0.5/24" is not a usable unicast address: choose one in a private network`},
		{"address of the loopback", "10.0.131.20/24", "127.0.0.5/8", BadAddress, "is not a usable unicast address: choose one in a private network"},
		{"address of a group", "10.0.131.20/24", "224.0.0.5/24", BadAddress, "is not a usable unicast address: choose one in a private network"},
		{"address of length 0", "10.0.131.20/24", "10.0.131.20/0", BadAddress, "the gateway of 0.0.0.0/0 would be 0.0.0.1, which"},
		{"cpu like octal", `"1.5"`, "010", BadCPU, `spec.resources.cpu: "010" must not have a leading zero`},
		{"cpu like octal with a sign", `"1.5"`, `"+010"`, BadCPU, `spec.resources.cpu: "+010" must not have a leading zero`},
		{"memory like octal", `"768M"`, "010", BadMemory, `spec.resources.memory: "010" must not have a leading zero`},
		{"cpu zero", `"1.5"`, `"0"`, BadCPU, `line 13: spec.resources.cpu: "0" must be at least 0.01 cores`},
		{"cpu tiny", `"1.5"`, "0.009", BadCPU, `"0.009" must be at least 0.01`},
		{"cpu negative", `"1.5"`, "-1", BadCPU, `"-1" must be at least 0.01`},
		{"cpu not a number", `"1.5"`, ".nan", BadCPU, `".nan" is not a decimal number`},
		{"cpu infinite", `"1.5"`, `"Inf"`, BadCPU, `"Inf" is not a decimal number`},
		{"cpu beyond floats", `"1.5"`, `"1e999"`, BadCPU, `"1e999" is not a decimal number`},
		{"cpu absurd", `"1.5"`, `"1e30"`, BadCPU, `"1e30" must be at most 65536`},
		{"cpu hexadecimal", `"1.5"`, "0x10", BadCPU, `"0x10" is not a decimal number`},
		{"cpu empty", `"1.5"`, `""`, BadCPU, "spec.resources.cpu: is empty"},

		{"memory zero", `"768M"`, `"0"`, BadMemory, `spec.resources.memory: "0" must be greater than 0`},
		{"memory negative", `"768M"`, `"-1M"`, BadMemory, `"-1M" is not a whole number`},
		{"memory fractional", `"768M"`, `1.5`, BadMemory, `"1.5" is not a whole number`},
		{"memory in P", `"768M"`, `1P`, BadMemory, `"1P" is not a whole number`},
		{"memory in MB", `"768M"`, `512MB`, BadMemory, `"512MB" is not a whole number`},
		{"memory only a unit", `"768M"`, `M`, BadMemory, `"M" is not a whole number`},
		{"memory empty", `"768M"`, `""`, BadMemory, "spec.resources.memory: is empty"},
		{"memory too large", `"768M"`, `9223372036854775808`, BadMemory, "is too large"},
		{"memory too large by its unit", `"768M"`, `9007199254740992K`, BadMemory, "is too large"},

		{"policy", "Always", "always", BadPolicy, `spec.restartPolicy: "always" must be Always, OnFailure or Never`},

		{"period without a unit", "restartPolicy", "stopGracePeriod: 30\n  restartPolicy", BadPeriod, `spec.stopGracePeriod: "30" must be a duration from 0s to 1h, such as 30s`},
		{"period too long", "restartPolicy", "stopGracePeriod: 61m\n  restartPolicy", BadPeriod, `"61m" must be a duration from 0s`},
		{"period below 0", "restartPolicy", "stopGracePeriod: -1s\n  restartPolicy", BadPeriod, `"-1s" must be a duration from 0s`},

		{"volume name", "name: mail-relay-spool", "name: Spool", BadName, `spec.volumes[0].name: "Spool" may only contain`},
		{"volume size", "size: 8G", "size: lots", BadMemory, `spec.volumes[0].size: "lots" is not a whole number`},
		{"volume twice", "size: 8G", "size: 8G" + strings.Replace(second, "%", "mail-relay-spool", 1), Duplicate,
			`line 20, column 14: spec.volumes[1].name: "mail-relay-spool" is the name of spec.volumes[0] already`},
		{"mount path relative", "/var/spool/postfix", "var", BadMountPath, `spec.volumes[0].mountPath: "var" must be an absolute path`},
		{"mount path root", "/var/spool/postfix", "/", BadMountPath, `"/" is the jail's root`},
		{"mount path climbing", "/var/spool/postfix", "/var/../etc", BadMountPath, `"/var/../etc" must be a clean path, without .., ., repeated slashes or a trailing slash`},
		{"mount path with a last slash", "/var/spool/postfix", "/var/", BadMountPath, `"/var/" must be a clean path, without .., ., repeated slashes or a trailing slash`},
		{"mount path with a tab", "/var/spool/postfix", "/var/a\tb", BadMountPath, "without control characters"},
		{"mount path in dev", "/var/spool/postfix", "/dev/x", BadMountPath, `"/dev/x" is below /dev, which the host provides`},
		{"mount path that hides another", "size: 8G", "size: 8G\n    - {name: b, mountPath: /var/spool, size: 1G}", BadMountPath,
			`spec.volumes[1].mountPath: "/var/spool" would hide spec.volumes[0], mounted at /var/spool/postfix before it: list the outer volume first`},

		{"not YAML", "kind: Jail", "kind: [", document.Syntax, "not valid YAML: "},
		{"two documents", "apiVersion", "a: b\n---\napiVersion", document.Syntax, "unexpected second document; move it to a separate file"},
		{"a word", relay, "jail\n", document.WrongType, `line 1: must be a mapping of keys to values`},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			j, err := parse([]byte(edit(t, tt.old, tt.next)))
			if err == nil {
				t.Fatalf("accepted as %+v", j)
			}
			var field document.Problem
			if !errors.As(err, &field) || field.Code != tt.category {
				t.Errorf("category %v, want %v: %v", field, tt.category, err)
			}
			if !strings.Contains(err.Error(), tt.want) {
				t.Errorf("got  %v\nwant %s", err, tt.want)
			}
			if strings.Contains(err.Error(), "\n") {
				t.Errorf("one defect, several errors:\n%v", err)
			}
		})
	}
}

func TestParse_allAtOnce(t *testing.T) {
	text := strings.NewReplacer("keel0", "br0", "1.5", "none", "restartPolicy", "restartpolicy", "8G", "8P").Replace(relay)
	_, err := parse([]byte(text))

	var keys []string
	for _, doc := range SpecFields() {
		if !strings.Contains(doc.Path, ".") {
			keys = append(keys, strings.TrimSuffix(doc.Path, "[]"))
		}
	}

	want := `line 10: spec.network.bridge: "br0" must be keel followed by one to four digits, such as keel0
line 13: spec.resources.cpu: "none" is not a decimal number of cores, such as 2 or 0.5
line 15: spec.restartpolicy: unknown key, did you mean restartPolicy? valid keys are ` + strings.Join(keys, ", ") + `
line 19: spec.volumes[0].size: "8P" is not a whole number with an optional K, M, G or T, such as 512M`
	if err == nil || err.Error() != want {
		t.Errorf("got\n%v\nwant\n%s", err, want)
	}
}

func TestQuantities(t *testing.T) {
	for text, want := range map[CPU]int64{"2": 200, "0.5": 50, "0.01": 1, "1.005": 100, "1e1": 1000, ".25": 25} {
		if got, err := text.Percent(); got != want || err != nil {
			t.Errorf("CPU %s: got %d, %v, want %d", text, got, err, want)
		}
	}
	for text, want := range map[Memory]int64{"1": 1, "1k": 1 << 10, "2K": 2 << 10, "768M": 768 << 20, "3g": 3 << 30} {
		if got, err := text.Bytes(); got != want || err != nil {
			t.Errorf("Memory %s: got %d, %v, want %d", text, got, err, want)
		}
	}
}

func TestPeriod(t *testing.T) {
	for text, want := range map[Period]time.Duration{"": 10 * time.Second, "0s": 0, "1m30s": 90 * time.Second, "2m": 2 * time.Minute} {
		if got, err := text.Duration(); got != want || err != nil {
			t.Errorf("%q: got %v, %v, want %v", text, got, err, want)
		}
	}
}

func TestGateway(t *testing.T) {
	for address, want := range map[string]string{"10.0.60.5/24": "10.0.60.1/24", "10.0.135.9/21": "10.0.128.1/21", "192.0.2.6/30": "192.0.2.5/30"} {
		p, err := netip.ParsePrefix(address)
		if got := Gateway(p).String(); got != want || err != nil {
			t.Errorf("%s: got %s, %v, want %s", address, got, err, want)
		}
	}
}

func TestTransition(t *testing.T) {
	tests := []struct {
		name   string
		change func(*Spec)
		want   []string
	}{
		{"nothing", func(*Spec) {}, nil},
		{"what may change", func(s *Spec) {
			s.Command, s.Network.Bridge, s.Resources, s.RestartPolicy = []string{"/bin/x"}, "keel1", Resources{CPU: "3", Memory: "1G"}, Never
		}, nil},
		{"image", func(s *Spec) { s.Image = "base/y" }, []string{"spec.image"}},
		{"address", func(s *Spec) { s.Network.Address = "10.0.131.21/24" }, []string{"spec.network.address"}},
		{"a larger volume", func(s *Spec) { s.Volumes[0].Size = "9G" }, nil},
		{"a smaller volume", func(s *Spec) { s.Volumes[0].Size = "7G" }, []string{"spec.volumes"}},
		{"order of volumes", func(s *Spec) { s.Volumes = append([]Volume{{Name: "b", MountPath: "/b", Size: "1G"}}, s.Volumes...) }, []string{"spec.volumes"}},
		{"all, in order", func(s *Spec) { s.Volumes, s.Network.Address, s.Image = nil, "10.0.131.21/24", "base/y" },
			[]string{"spec.image", "spec.network.address", "spec.volumes"}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			next := want()
			tt.change(&next.Spec)
			err := Transition(want(), next)
			var got []string
			if many, ok := err.(interface{ Unwrap() []error }); ok {
				for _, err := range many.Unwrap() {
					var e *ImmutableError
					if errors.As(err, &e) {
						got = append(got, e.Path)
					}
				}
			}
			if diff := cmp.Diff(tt.want, got); diff != "" {
				t.Errorf("%s\nfrom %v", diff, err)
			}
		})
	}
}

func TestTransition_suggestsTheRemedyOnce(t *testing.T) {
	next := want()
	next.Spec.Image, next.Spec.Network.Address = "base/y", "10.0.131.21/24"
	got := Transition(want(), next).Error()
	if want := `spec.image: cannot change from "base/15.0-postfix" to "base/y"
spec.network.address: cannot change from "10.0.131.20/24" to "10.0.131.21/24"
use keel apply --recreate, which replaces the root file system and keeps the volumes`; got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

// FuzzParse: an accepted document is valid and stays the same when written and read
// again. An error names a position.
func FuzzParse(f *testing.F) {
	f.Add(relay)
	f.Add("a: &x [*x]")
	f.Add("spec: {volumes: [&v {name: a}, *v]}")
	f.Add("? [a]\n: b")
	f.Add("apiVersion: !!binary aGk=\n")
	f.Add("--- |\n x\n...\n---")
	f.Fuzz(func(t *testing.T, text string) {
		j, err := parse([]byte(text))
		if err != nil {
			var field document.Problem
			if !errors.As(err, &field) || field.Reason == "" {
				t.Fatalf("no reason: %v", err)
			}
			return
		}
		if err := j.Validate().Err(); err != nil {
			t.Fatalf("accepted, and invalid: %v", err)
		}
		text2, err := yaml.Marshal(j)
		if err != nil {
			t.Fatal(err)
		}
		again, err := parse(text2)
		if err != nil {
			t.Fatalf("does not read back: %v\n%s", err, text2)
		}
		if diff := cmp.Diff(j, again); diff != "" {
			t.Fatal(diff)
		}
	})
}
