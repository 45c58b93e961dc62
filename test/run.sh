#!/bin/sh
# Runs tests through gotestsum, and ends with a summary. CI=true adds the race detector and the
# checks of builds, and makes a skipped test a failure.
#
# Usage: run.sh main               all unit, contract and model tests, and the main scenarios
#        run.sh root               the same, but only in the packages in which a test needs root
#        run.sh system [SUITE...]  the given system suites, or all of them
#
# test/suites.txt lists the system suites and their main scenarios, and test/slow.txt the suite "slow".
# The suite "upgrade" is those tests of the other suites that start from the commits in test/released.txt.
# test/generated.txt lists the tests that run without the race detector.
#
# Lists of packages and suites are split into words on purpose.
# shellcheck disable=SC2046,SC2086
set -eu

# Tests create the files of a host, and expect them to have the modes that they ask for.
umask 022

suites=$(awk '/^[a-z]/ { print $1 }' test/suites.txt | uniq)
cores=$(getconf _NPROCESSORS_ONLN)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
status=0
timeout=60m # for one package

is_ci() { [ "${CI:-}" = true ]; }

# tests_in and packages_in print the arguments for go test that select the tests in a list.
tests_in() { echo "^($(awk '/^[a-z]/ { print $2 }' "$1" | paste -s -d '|' -))\$"; }
packages_in() { awk '/^[a-z]/ { print "./" $1 }' "$1" | uniq; }

slow_tests=$(tests_in test/slow.txt)
generated_tests=$(tests_in test/generated.txt)

# list_packages prints the import paths of the packages that this run covers.
list_packages() {
	if [ "$mode" != root ]; then
		go list work
		return
	fi

	go list -f '{{.ImportPath}} {{.Dir}}' work | while read -r package dir; do
		if grep -q -s -E 'Needs?[(:].*"root"' "$dir"/*_test.go; then
			echo "$package"
		fi
	done
}

# run passes its arguments to go test. A failure is remembered, so that the rest still runs.
# make lint runs vet. Many tests wait for a real part, so more packages run than there are cores.
run() {
	gotestsum --format-hide-empty-pkg --hide-summary=skipped --jsonfile "$work/last" -- -vet=off -timeout "$timeout" "$@" || status=1
	cat "$work/last" >>"$work/events"
}

# prebuild makes the binary and the image that all suites share.
prebuild() {
	export KEEL_TEST_BINARY="$PWD/bin/keel"
	make -s build

	# Only root can boot the hosts that run the image.
	if [ "$(id -u)" = 0 ]; then
		export KEEL_TEST_IMAGE="$work/image.tar"
		make -s image IMAGE_FILE="$KEEL_TEST_IMAGE" IMAGE_ARCH="$(go env GOARCH)" >/dev/null
	fi
}

# Neither these packages nor their tests start a goroutine. The race detector could find nothing in
# them, and makes their parsers and models ten times slower.
sequential='/keel/(api/(appliance|clusterapi|jail|jailapi|kata|v1alpha1)|tools)(/|$)|/(cmd/keel|test/repo|controlplane/cluster|kubernetes/rollout|nodeconfig/template)$'

# run_packages is run for packages that are no system suite.
run_packages() {
	if is_ci; then
		# By default, every process with the race detector sleeps before it exits.
		export CGO_ENABLED=1 GORACE=atexit_sleep_ms=0
		set -- -race "$@"
	fi

	run -p "$((cores + 2))" "$@"
	export CGO_ENABLED=0
}

# shm_is_usable succeeds if /dev/shm has 2 GiB free and runs programs. In a container, it often does not.
shm_is_usable() (
	probe=$(mktemp /dev/shm/keel.XXXXXX) || exit
	trap 'rm -f "$probe"' EXIT

	[ "$(df -P -k /dev/shm | awk 'NR == 2 { print $4 }')" -gt 2097152 ] || exit
	chmod +x "$probe" && "$probe"
) >/dev/null 2>&1

run_unit_tests() {
	printf '/test/%s$\n' $suites >"$work/system"
	grep -v -f "$work/system" "$work/packages" >"$work/unit"

	# Collecting garbage less often saves a few percent. The race detector needs the memory itself.
	is_ci || export GOGC=400

	if is_ci && [ "$mode" = main ]; then
		run -p "$((cores + 1))" $(grep -E "$sequential" "$work/unit")
		run_packages -skip "$slow_tests|$generated_tests" $(grep -v -E "$sequential" "$work/unit")
		run -p "$((cores + 1))" -run "$generated_tests" $(packages_in test/generated.txt)
	elif [ "$(id -u)" = 0 ] || [ -n "${TMPDIR:-}" ] || ! shm_is_usable; then
		run_packages -skip "$slow_tests" $(cat "$work/unit")
	else
		# Keel syncs each file that it writes, which is slow on a disk. But a jail may mount no
		# directory below /dev, and root's tests need the features of a disk.
		run_packages -skip "$slow_tests" $(grep /backends/jail "$work/unit")

		export TMPDIR=/dev/shm
		run_packages -skip "$slow_tests" $(grep -v /backends/jail "$work/unit")
		unset TMPDIR
	fi

	unset GOGC
}

# run_suites PARALLEL PATTERN SUITE... runs the matching tests of system suites. Keel is another
# process there, so the race detector would only check the harness, and go test cannot tell
# whether a cached result still holds.
run_suites() {
	parallel=$1
	pattern=$2
	shift 2

	run -count=1 -p "$parallel" -run "$pattern" $(printf './test/%s\n' "$@")
}

mode=${1:-}
case $mode in
main | root)
	echo 'Running tests. The first run also compiles the Kubernetes libraries, which takes minutes.'
	prebuild
	list_packages >"$work/packages"
	run_unit_tests

	# A main scenario may leave some cases of a long table to its full suite.
	export KEEL_TEST_SAMPLE=1

	scenarios=$(awk '/^[a-z]/ { for (i = 2; i <= NF; i++) print $i }' test/suites.txt | paste -s -d '|' -)
	awk '/^[a-z]/ && NF > 1 { print $1 }' test/suites.txt >"$work/with-scenarios"
	run_suites 3 "^($scenarios)\$" $(sed -n 's|.*/keel/test/||p' "$work/packages" | grep -x -F -f "$work/with-scenarios")
	;;
system)
	timeout=4h

	shift
	for suite; do
		if ! printf '%s\n' $suites slow upgrade | grep -qxF -- "$suite"; then
			echo "There is no system suite $suite. Choose from:" $suites slow upgrade >&2
			exit 2
		fi
	done

	[ $# -gt 0 ] || set -- $suites slow
	packages=$(printf '%s\n' "$@" | sed '/^slow$/d; /^upgrade$/d')

	if [ -n "$packages" ]; then
		prebuild
		# A whole suite boots several hosts, and needs two cores. With less, the suites make each other time out.
		run_suites "$(((cores + 1) / 2))" . $packages
	fi

	if printf '%s\n' "$@" | grep -qx upgrade; then
		prebuild
		run_suites 1 '^TestUpgrade_' e2e hosts jails kubernetes
	fi

	if printf '%s\n' "$@" | grep -qx slow; then
		run_packages -count=1 -run "$slow_tests" $(packages_in test/slow.txt)
	fi
	;;
*)
	echo 'Usage: run.sh main | root | system [SUITE...]' >&2
	exit 2
	;;
esac

if is_ci; then
	printf '\nThe 20 slowest tests:\n'
	gotestsum tool slowest --jsonfile "$work/events" --threshold 0 --num 20
fi

echo
go run ./tools/testsummary <"$work/events"

if ! is_ci; then
	echo 'To run the rest, with the race detector, as root on Debian: CI=true make parts test test-system'
elif grep -q '"Action":"skip".*"Test":' "$work/events"; then
	echo 'Skipped tests are not allowed with CI=true.' >&2
	exit 1
fi

exit "$status"
