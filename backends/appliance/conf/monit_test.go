package conf

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestParseMonitSettings(t *testing.T) {
	got := ParseMonitSettings("SET DAEMON 60 # include x\n with start delay 240\nset mailserver x password \"include " + secret + "\"\ninclude /etc/monit/conf.d/*\ninclude \"/etc/a b\"\n")
	if list(got) != `daemon["60"] include["/etc/monit/conf.d/*"] include["/etc/a b"]` {
		t.Error(list(got))
	}
}

const monitChecks = `check filesystem keel_disk_warn_root with path "/srv/my data"
    # for_minutes: 5
    if space usage gt 80% for 5 cycles then exec "/usr/bin/curl ` + secret + `"
        repeat every 60 cycles
    else if succeeded then exec "/bin/true"
    if inode usage<90 % then alert
check system keel_load
    if loadavg (1min) per core > 2.5 for 10 cycles then alert
check network keel_network_eth0 with interface eth0
    if failed link then alert
    if upload > 2 kB/s then alert
`

func TestParseMonitChecks(t *testing.T) {
	got, err := ParseMonitChecks(monitChecks)
	want := []MonitService{
		{"filesystem", "keel_disk_warn_root", "/srv/my data", []MonitTest{{"space", ">", 80, 5, 5, "/usr/bin/curl " + secret, "/bin/true"}, {"inode", "<", 90, 1, 0, "", ""}}},
		{"system", "keel_load", "", []MonitTest{{"loadavg", ">", 2.5, 10, 0, "", ""}}},
		{"network", "keel_network_eth0", "eth0", []MonitTest{{"link", "", 0, 1, 0, "", ""}, {"upload", ">", 2048, 1, 0, "", ""}}},
	}
	if diff := cmp.Diff(want, got); diff != "" || err != nil {
		t.Errorf("%v, -want +got:\n%s", err, diff)
	}
	for _, line := range []string{secret, "every 9 cycles", "check system keel_load", "if cpu > 1% then alert", "if failed link for 65 cycles then alert", "if failed link 3 times within 5 cycles then alert"} {
		_, err := ParseMonitChecks(monitChecks + line)
		if err == nil || !strings.HasPrefix(err.Error(), "line 12: ") {
			t.Errorf("%s: %v", line, err)
		}
		withoutSecret(t, err)
	}
}

func FuzzParseMonit(f *testing.F) {
	f.Add(monitChecks)
	f.Fuzz(func(t *testing.T, text string) {
		services, _ := ParseMonitChecks(text)
		if len(services)+len(ParseMonitSettings(text)) > len(text)/6 {
			t.Errorf("%+v from %q", services, text)
		}
	})
}
