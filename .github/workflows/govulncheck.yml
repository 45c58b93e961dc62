name: govulncheck
on:
  push:
    branches: [main]
  pull_request:
    paths-ignore: [docs/**, "*.md"]
  schedule:
    - cron: 17 5 * * *
  workflow_call:
permissions:
  contents: read
jobs:
  scan:
    runs-on: ubuntu-latest
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-go@v5
        with:
          go-version: 1.26.x
          check-latest: true
      - run: go install golang.org/x/vuln/cmd/govulncheck@v1.10.0
      - name: Scan the code that is released
        env:
          CGO_ENABLED: "0"
          GOWORK: "off"
        run: |
          GOOS=linux govulncheck ./cmd/keel
          GOOS=freebsd govulncheck ./cmd/keel
