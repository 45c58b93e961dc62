package system

import (
	"testing"

	"github.com/tlspu/keel/test/support/appliancetest"
)

func TestCheckHostsOwner_refusesWhatCloudInitRewrites(t *testing.T) {
	for dropIn, refused := range map[string]bool{
		"":                                       true,
		"cloud_init_modules: [update-etc-hosts]": true,
		"cloud_init_modules: [ssh]":              false,
		"manage_etc_hosts: false":                false,
	} {
		files := appliancetest.Tree{"etc/cloud/cloud.cfg": "manage_etc_hosts: true", "etc/cloud/cloud.cfg.d/a.cfg": dropIn}
		if err := CheckHostsOwner(appliancetest.HostAt(t, files.Write(t), nil)); (err != nil) != refused {
			t.Errorf("%q: got %v", dropIn, err)
		}
	}
}
