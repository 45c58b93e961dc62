# publish NAME VERSION [provides|depends|conflicts OTHER] makes a package of release 1 and
# adds it to the repository. What lies in /srv/files goes into it, what in /srv/scripts is
# for dpkg; $before runs before it is unpacked, and $after afterwards. Its epoch is $epoch.
publish() {
	mkdir -p /srv/repo /srv/files /srv/scripts
	dir=$(mktemp -d)
	chmod 755 "$dir"
	mkdir -p "$dir/DEBIAN" "$dir/usr/share/$1"
	echo "$2" >"$dir/usr/share/$1/version"
	cp -R /srv/files/. "$dir"
	cp -R /srv/scripts/. "$dir/DEBIAN"
	printf 'Package: %s\nVersion: %s-1\nArchitecture: all\nMaintainer: keel <keel@example.com>\nDescription: test\n' "$1" "${epoch:+$epoch:}$2" >"$dir/DEBIAN/control"
	[ -z "${3:-}" ] || echo "$3: $4" >>"$dir/DEBIAN/control"
	printf '#!/bin/sh\n%s\n' "${before:-}" >"$dir/DEBIAN/preinst"
	printf '#!/bin/sh\n%s\n' "${after:-}" >"$dir/DEBIAN/postinst"
	chmod 755 "$dir/DEBIAN/preinst" "$dir/DEBIAN/postinst"
	dpkg-deb -b "$dir" "/srv/repo/$1_$2.deb" >/dev/null
	rm -r "$dir" /srv/files /srv/scripts
	cd /srv/repo || return
	for file in *.deb; do
		dpkg-deb -f "$file"
		printf 'Filename: ./%s\nSize: %s\nSHA256: %s\n\n' "$file" "$(stat -c %s "$file")" "$(sha256sum "$file" | cut -d ' ' -f 1)"
	done >Packages
	echo 'deb [trusted=yes] file:/srv/repo ./' >/etc/apt/sources.list
}
