name: CI
on:
  push:
    branches: [main]
  pull_request:
  workflow_call:
permissions:
  contents: read
concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}
jobs:
  test:
    name: ${{ matrix.suite || 'lint, verify and test' }}
    strategy:
      fail-fast: false
      matrix:
        # The empty name, then every suite of test/suites.txt, and that of test/slow.txt.
        suite: ["", appliance, e2e, hosts, jails, kubemanifests, kubernetes, kuberollback, observability, release, slow, support/kubetest, support/machine]
    runs-on: ubuntu-latest
    timeout-minutes: 300
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Free disk space
        run: sudo rm -rf /usr/local/lib/android /usr/share/dotnet
      # The tests need root on Debian. They boot hosts on overlays, whose directories
      # cannot be on the container's own overlay.
      - name: Test
        run: >-
          docker run --rm --init --privileged --cgroupns=host
          --volume /tmp --volume /var/cache/keel-tests --volume /lib/modules:/lib/modules:ro
          --volume "$PWD:$PWD" --workdir "$PWD"
          golang:1.26-bookworm .ci/run ${{ matrix.suite }}
