package system

import (
	"testing"

	"github.com/tlspu/keel/test/support/appliancetest"
)

func TestReadLocale(t *testing.T) {
	appliancetest.RunReaderCases(t, ReadTimezone, []appliancetest.ReaderCase{
		{"the C library's zone counts", appliancetest.Tree{"etc/timezone": "Europe/Berlin\n", "etc/localtime": "-> ../usr/share/zoneinfo/Europe/Lisbon"},
			"locale.timezone Europe/Lisbon hint ROOT/etc/timezone specifies Europe/Berlin, but libc ignores that file\n"},
		{"only the symlink", appliancetest.Tree{"etc/localtime": "-> /usr/share/zoneinfo/posix/Etc/UTC"}, "locale.timezone Etc/UTC\n"},
		{"two slashes", appliancetest.Tree{"etc/localtime": "-> /usr/share/zoneinfo//Europe/Lisbon"}, "locale.timezone Europe/Lisbon\n"},
		{"a copy of the zone", appliancetest.Tree{"etc/timezone": "# x\nEurope/Berlin\n", "etc/localtime": "TZif2", "usr/share/zoneinfo/Europe/Berlin": "TZif2"}, "locale.timezone Europe/Berlin\n"},
		{"only the name", appliancetest.Tree{"etc/timezone": "Europe/Berlin\n"}, "locale.timezone Europe/Berlin\n"},
		{"a zone of its own", appliancetest.Tree{"etc/timezone": "Europe/Berlin\n", "etc/localtime": "-> /srv/zone", "srv/zone": "TZif2"}, "locale.timezone ? ROOT/etc/localtime is not a symlink into /usr/share/zoneinfo, and there is no zone to compare its content with\n"},
		{"neither", appliancetest.Tree{"etc/x": ""}, "locale.timezone ? neither ROOT/etc/localtime nor ROOT/etc/timezone specifies a zone\n"},
		{"no name", appliancetest.Tree{"etc/timezone": "\n"}, "locale.timezone ? neither ROOT/etc/localtime nor ROOT/etc/timezone specifies a zone\n"},
	})
	appliancetest.RunReaderCases(t, ReadLang, []appliancetest.ReaderCase{
		{"Debian", appliancetest.Tree{"etc/default/locale": "#LANG=x\nLANG=\"pt_PT.UTF-8\"\n", "etc/locale.conf": "LANG=C\n"}, "locale.lang pt_PT.UTF-8\n"},
		{"systemd", appliancetest.Tree{"etc/default/locale": "LC_ALL=C\n", "etc/locale.conf": "LANG=C.UTF-8\n"}, "locale.lang C.UTF-8\n"},
		{"none", appliancetest.Tree{"etc/x": ""}, ""},
		{"a directory", appliancetest.Tree{"etc/default/locale": "directory"}, "locale.lang ? ROOT/etc/default/locale not readable: the path is a directory, not a regular file\n"},
	})
}
