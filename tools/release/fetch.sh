#!/bin/sh
# Downloads pinned builds of release tools from conda-forge to CACHE/bin, because they take
# longer to compile than Keel. Except on Linux on amd64, they must be in PATH instead.
#
# Usage: fetch.sh CACHE TOOL...
set -eu
bin=$1/bin
shift
mkdir -p "$bin"
temp=$(mktemp -d "$bin/.fetch.XXXXXX")
trap 'rm -rf "$temp"' EXIT

need() {
	command -v "$1" || { echo "$1 is not in PATH: install it" >&2; exit 1; }
}

for tool; do
	case $tool in
	actionlint) package=actionlint-1.7.12-h8bc977c_0 sum=1fff5ee0d83045ef90104ca83f52b4c44feb4ab2036fc7903fe9733f50721209 ;;
	goreleaser) package=goreleaser-2.11.2-ha770c72_0 sum=15fee50a1091dc27ee5ff3cd91052d19c0beab3d3394f899c2190e882109d756 ;;
	helm) package=kubernetes-helm-4.2.0-h519d9b9_0 sum=3ffe57d53a8e727ac8c896efad0c2cd334bda2aa9d79332a0b63beccbbff693b ;;
	syft) package=syft-1.44.0-hfc2019e_0 sum=52dd0df33a38f6c4d226431bba6da36e6af9a7ed85d1f30c6909bb307bca5f90 ;;
	*) echo "unknown tool $tool" >&2; exit 1 ;;
	esac
	target=$bin/$package
	if [ "$(uname -sm)" != 'Linux x86_64' ]; then
		target=$(need "$tool")
	elif [ ! -x "$target" ]; then
		for program in curl unzip zstd; do need "$program" >/dev/null; done
		echo "Downloading $package" >&2
		curl -fsSL --retry 3 --max-time 600 -o "$temp/$package" "https://conda.anaconda.org/conda-forge/linux-64/$package.conda"
		echo "$sum  $temp/$package" | sha256sum -c --quiet
		unzip -p "$temp/$package" 'pkg-*.tar.zst' | tar -x --zstd --no-same-owner -C "$temp" "bin/$tool"
		mv "$temp/bin/$tool" "$target"
	fi
	[ "$target" = "$bin/$tool" ] || ln -sf "$target" "$bin/$tool"
done
