# publish is that of apt.sh, for dnf and zypper.
publish() {
	mkdir -p /srv/repo
	{
		printf 'Name: %s\nVersion: %s\nRelease: 1\nSummary: test\nLicense: none\nBuildArch: noarch\n' "$1" "$2"
		[ -z "${epoch:-}" ] || echo "Epoch: $epoch"
		case ${3:-} in
		provides) echo "Provides: $4" ;;
		depends) echo "Requires: $4" ;;
		conflicts) echo "Conflicts: $4" ;;
		esac
		printf '%%description\ntest\n%%install\nmkdir -p %%{buildroot}/usr/share/%s\necho %s >%%{buildroot}/usr/share/%s/version\n%%files\n/usr/share/%s\n' "$1" "$2" "$1" "$1"
		[ -z "${before:-}" ] || printf '%%pre\n%s\n' "$before"
		[ -z "${after:-}" ] || printf '%%post\n%s\n' "$after"
	} >/srv/spec
	rpmbuild --quiet -bb --define '_rpmdir /srv/repo' --define '_build_name_fmt %%{NAME}-%%{VERSION}.rpm' /srv/spec 2>/srv/log || { cat /srv/log >&2; false; }
	createrepo_c -q /srv/repo
}
# Debian keeps the database elsewhere, and has no package rpm in it.
if [ ! -e /etc/rpm/macros.keel ]; then
	mkdir -p /etc/rpm /etc/yum.repos.d /etc/zypp/repos.d /var/lib/rpm
	echo '%_dbpath /var/lib/rpm' >/etc/rpm/macros.keel
	printf '[test]\nname=test\nenabled=1\nautorefresh=0\ngpgcheck=0\nbaseurl=file:///srv/repo\n' >/etc/yum.repos.d/test.repo
	printf '[test]\nname=test\nenabled=1\nautorefresh=0\ngpgcheck=0\ntype=rpm-md\nbaseurl=dir:/srv/repo\n' >/etc/zypp/repos.d/test.repo
	sed -i 's/^skip_if_unavailable=.*/skip_if_unavailable=False/' /etc/dnf/dnf.conf # as on RHEL
	publish rpm 4 provides /bin/sh
	rpm -i --nodeps /srv/repo/rpm-4.rpm 2>/dev/null
fi
