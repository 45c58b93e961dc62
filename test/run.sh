#!/bin/sh
# Runs all tests of both modules through gotestsum. With CI=true, a skipped test or a
# missing race detector is a failure.
set -eu

race=
if printf '#include <stdlib.h>\nint main(void) { return 0; }\n' | $(go env CC) -x c -o /dev/null - 2>/dev/null; then
	race=-race
	export CGO_ENABLED=1
else
	echo 'The race detector needs a C compiler: apt-get install gcc libc6-dev' >&2
	[ "${CI:-}" != true ] || exit 1
fi

events=$(mktemp)
trap 'rm -f "$events"' EXIT

# Results are printed in this order. core comes first because it compiles in seconds. The
# end-to-end tests come next because they take longest, and mostly wait.
echo 'Running tests. The first run also compiles the Kubernetes libraries, which takes minutes.'
# make lint runs vet. By default, every process with the race detector sleeps before it exits.
export GORACE=atexit_sleep_ms=0
gotestsum --format-hide-empty-pkg --jsonfile "$events" -- $race -vet=off -p 3 -timeout 60m ./core/... ./test/... work

if [ "${CI:-}" = true ] && grep -q '"Action":"skip".*"Test":' "$events"; then
	echo 'Skipped tests are not allowed with CI=true.' >&2
	exit 1
fi
