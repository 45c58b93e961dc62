#!/bin/sh
# Runs tests through gotestsum, and ends with the 20 slowest. With CI=true, a skipped test
# or a missing race detector is a failure.
#
# Usage: run.sh main               all unit, contract and model tests, and the main scenarios
#        run.sh system [SUITE...]  the given system suites, or all of them
#
# test/suites.txt lists the system suites and their main scenarios.
#
# Lists of packages and suites are split into words on purpose.
# shellcheck disable=SC2046,SC2086
set -eu

suites=$(awk '/^[a-z]/ { print $1 }' test/suites.txt | uniq)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
status=0

# run passes its arguments to go test. A failure is remembered, so that the rest still runs.
# make lint runs vet. Many tests wait for a real part, so more packages run than there are cores.
run() {
	gotestsum --format-hide-empty-pkg --jsonfile "$work/last" -- -vet=off -timeout 60m "$@" || status=1
	cat "$work/last" >>"$work/events"
}

# prebuild makes the binary and the image that all suites share.
prebuild() {
	export KEEL_TEST_BINARY="$PWD/bin/keel" KEEL_TEST_IMAGE="$work/image.tar"
	make -s build image IMAGE_FILE="$KEEL_TEST_IMAGE" IMAGE_ARCH="$(go env GOARCH)" >/dev/null
}

has_c_compiler() {
	printf '#include <stdlib.h>\nint main(void) { return 0; }\n' | $(go env CC) -x c -o /dev/null - 2>/dev/null
}

# Neither these packages nor their tests start a goroutine. The race detector could find nothing in
# them, and makes their parsers and models ten times slower.
sequential='/keel/(api|tools)(/|$)|/(cmd/keel|test/repo|jail/compose|controlplane/cluster)$'

run_unit_tests() {
	printf '/test/%s$\n' $suites >"$work/system"
	go list work | grep -v -f "$work/system" >"$work/unit"

	run -p 3 $(grep -E "$sequential" "$work/unit")
	packages=$(grep -v -E "$sequential" "$work/unit")

	if has_c_compiler; then
		# By default, every process with the race detector sleeps before it exits.
		export CGO_ENABLED=1 GORACE=atexit_sleep_ms=0
		run -race -p 4 $packages
		return
	fi

	echo 'The race detector needs a C compiler: apt-get install gcc libc6-dev' >&2
	[ "${CI:-}" != true ] || exit 1
	run -p 4 $packages
}

# run_suites PARALLEL PATTERN SUITE... runs the matching tests of system suites. Keel is another
# process there, so the race detector would only check the harness, and go test cannot tell
# whether a cached result still holds.
run_suites() {
	parallel=$1
	pattern=$2
	shift 2

	export CGO_ENABLED=0
	run -count=1 -p "$parallel" -run "$pattern" $(printf './test/%s\n' "$@")
}

mode=${1:-}
case $mode in
main)
	echo 'Running tests. The first run also compiles the Kubernetes libraries, which takes minutes.'
	prebuild
	run_unit_tests

	scenarios=$(awk '/^[a-z]/ { for (i = 2; i <= NF; i++) print $i }' test/suites.txt | paste -s -d '|' -)
	run_suites 3 "^($scenarios)\$" $(awk '/^[a-z]/ && NF > 1 { print $1 }' test/suites.txt | uniq)
	;;
system)
	shift
	for suite; do
		if ! printf '%s\n' $suites | grep -qxF -- "$suite"; then
			echo "There is no system suite $suite. Choose from:" $suites >&2
			exit 2
		fi
	done

	[ $# -gt 0 ] || set -- $suites
	prebuild
	# Whole suites boot several hosts each. On fewer cores, their timeouts would measure each other.
	run_suites "$(($(getconf _NPROCESSORS_ONLN) / 2 + 1))" . "$@"
	;;
*)
	echo 'Usage: run.sh main | system [SUITE...]' >&2
	exit 2
	;;
esac

echo
echo 'The 20 slowest tests:'
gotestsum tool slowest --jsonfile "$work/events" --threshold 0 --num 20

if [ "${CI:-}" = true ] && grep -q '"Action":"skip".*"Test":' "$work/events"; then
	echo 'Skipped tests are not allowed with CI=true.' >&2
	exit 1
fi

exit "$status"
