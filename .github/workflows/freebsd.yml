# Runs make test-freebsd on a virtual machine. See docs/develop/testing.md.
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
      # Afterwards, the machine is the SSH host "freebsd".
      - name: Boot FreeBSD
        uses: vmactions/freebsd-vm@v1
        with:
          release: ${{ matrix.release }}
          usesh: true
          copyback: false
          run: zpool list zroot || { truncate -s 10g /var/zroot && zpool create zroot /var/zroot; }
      - name: Download the base system
        env:
          RELEASE: ${{ matrix.release }}
        run: curl -fsSLO "https://download.freebsd.org/releases/amd64/$RELEASE-RELEASE/base.txz"
      - name: Test
        run: make test-freebsd FREEBSD_HOSTS=freebsd FREEBSD_BASE=base.txz
