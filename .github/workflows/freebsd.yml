# Runs the freebsd_vm suite on a real FreeBSD kernel. See docs/develop/testing.md.
name: FreeBSD
on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:
permissions:
  contents: read
jobs:
  jails:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        release: ["14.4", "15.1"]
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-go@v5
        with:
          go-version-file: go.mod
      - name: Build the package and the tests
        run: |
          make dist PLATFORMS=freebsd-amd64
          GOOS=freebsd go test -c -tags freebsd_vm -o dist/host.test ./backends/jail/driver/freebsd
      - name: Boot FreeBSD
        uses: vmactions/freebsd-vm@v1
        with:
          release: ${{ matrix.release }}
          usesh: true
          copyback: false
          run: sh .ci/freebsd-setup
      # Resource limits can only be enabled at boot.
      - name: Reboot
        timeout-minutes: 10
        run: |
          ssh freebsd shutdown -r now || true
          until [ "$(ssh -o ConnectTimeout=5 freebsd sysctl -n kern.racct.enable)" = 1 ]; do sleep 5; done
      - name: Test
        run: ssh freebsd env CI=true KEEL_IMAGE=tank/keel/base/test /root/run-tests
