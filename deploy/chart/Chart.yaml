apiVersion: v2
name: keel
description: Keeps the operating system of Kubernetes nodes in its declared state
home: https://github.com/tlspu/keel
kubeVersion: ">=1.32.0-0"
# make dist sets both versions.
version: 0.0.0
appVersion: latest
