package system

import (
	"slices"
	"strings"
	"testing"

	"github.com/tlspu/keel/test/support/appliancetest"
)

func TestFirstBoot_extractsNoSecret(t *testing.T) {
	settings := "APP_THEME=dark\nDB_PASS=hunter2\nOTHER=hunter2\nAPP_DB=mysql://a:hunter2@db\n"
	for name := range strings.FieldsSeq("PASS secret TOKEN API_KEY PWD PSK CREDS SALT DBPW PW_1") {
		settings += "APP_" + name + "=hunter2\n"
	}

	for channels, want := range map[string]string{
		`{"ntfy": {"url": "https://a/hunter2", "token": "hunter2"}}`: "secret ntfy_token",
		`{"ntfy": hunter2`: "is not valid JSON",
	} {
		root := appliancetest.Tree{inithooksConf[1:]: settings, "etc/keel/monitor.json": channels}.Write(t)
		h := appliancetest.HostAt(t, root, nil)
		readings := slices.Concat(ReadApp(t.Context(), h), ReadSecrets(t.Context(), h), ReadChannels(t.Context(), h))

		got := appliancetest.FormatReadings(root, readings)
		if strings.Contains(got, "hunter2") || !strings.Contains(got, "theme dark") || !strings.Contains(got, want) {
			t.Errorf("got:\n%s", got)
		}
	}
}

func TestReadApp_domain(t *testing.T) {
	const hosts = "127.0.1.1 blog.example.org blog\n"

	appliancetest.RunReaderCases(t, ReadApp, []appliancetest.ReaderCase{
		{"no FQDN", appliancetest.Tree{"etc/hostname": "blog"}, ""},
		{"an FQDN", appliancetest.Tree{"etc/hostname": "blog", "etc/hosts": hosts}, "app.domain blog.example.org\n"},
		{
			"a domain of its own",
			appliancetest.Tree{"etc/hostname": "blog", "etc/hosts": hosts, inithooksConf[1:]: "APP_DOMAIN=example.net\n"},
			"app.domain example.net\n",
		},
	})
}
