version: 2
updates:
  - package-ecosystem: gomod
    directories: [/, /api, /test/support/flux, /tools/dev]
    schedule: {interval: weekly}
    groups:
      kubernetes:
        patterns: [k8s.io/*, sigs.k8s.io/*]
      others:
        patterns: ["*"]
        exclude-patterns: [k8s.io/*, sigs.k8s.io/*]
  - package-ecosystem: github-actions
    directories: [/, /.github/actions/*]
    schedule: {interval: weekly}
    groups:
      actions:
        patterns: ["*"]
