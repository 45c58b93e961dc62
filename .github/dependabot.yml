version: 2
updates:
  - package-ecosystem: gomod
    directories: [/, /api, /tools/dev]
    schedule: {interval: weekly}
    groups:
      # test/kube must follow by hand: see docs/develop/testing.md.
      kubernetes:
        patterns: [k8s.io/*, sigs.k8s.io/*]
      others:
        patterns: ["*"]
        exclude-patterns: [k8s.io/*, sigs.k8s.io/*]
  - package-ecosystem: github-actions
    directory: /
    schedule: {interval: weekly}
    groups:
      actions:
        patterns: ["*"]
