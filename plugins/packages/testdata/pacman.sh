# publish is that of apt.sh, for pacman. The repository has one version of a package, and
# the machine's cache earlier ones.
publish() {
	mkdir -p /srv/repo/db /var/cache/pacman/pkg
	dir=$(mktemp -d)
	mkdir -p "$dir/usr/share/$1"
	echo "$2" >"$dir/usr/share/$1/version"
	key=${3:-}
	[ "$key" = provides ] && field=$key || field=${key%s}
	version=${epoch:+$epoch:}$2-1
	{
		printf 'pkgname = %s\npkgver = %s\npkgdesc = test\nbuilddate = 1\nsize = 2\narch = any\n' "$1" "$version"
		[ -z "$key" ] || echo "$field = $4"
	} >"$dir/.PKGINFO"
	printf 'pre_install() {\n%s\n}\npre_upgrade() { pre_install; }\npost_install() {\n%s\n}\npost_upgrade() { post_install; }\n' "${before:-:}" "${after:-:}" >"$dir/.INSTALL"
	file=$1-$version-any.pkg.tar.gz
	(cd "$dir" && tar -czf "/srv/repo/$file" .[A-Z]* usr)
	cd /srv/repo || return
	for old in db/"$1"-[0-9]*; do
		[ ! -e "$old" ] || cp "${old#db/}-any.pkg.tar.gz" /var/cache/pacman/pkg
	done
	rm -rf "$dir" "db/$1"-[0-9]*
	mkdir "db/$1-$version"
	{
		printf '%%%s%%\n%s\n\n' FILENAME "$file" NAME "$1" BASE "$1" VERSION "$version" ARCH any ISIZE 2 CSIZE "$(stat -c %s "$file")" SHA256SUM "$(sha256sum "$file" | cut -d ' ' -f 1)"
		[ -z "$key" ] || printf '%%%s%%\n%s\n\n' "$(echo "$key" | tr '[:lower:]' '[:upper:]')" "$4"
	} >"db/$1-$version/desc"
	(cd db && tar -czf ../test.db -- *)
}
if ! grep -q '^\[test\]' /etc/pacman.conf; then
	printf '[options]\nArchitecture = auto\nSigLevel = Never\n\n[test]\nServer = file:///srv/repo\n' >/etc/pacman.conf
	publish pacman 6
	pacman -Sy --noconfirm pacman >/dev/null
fi
