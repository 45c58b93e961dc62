#!/bin/sh
# Writes the Helm chart and the single-file manifest for IMAGE:VERSION to DIR.
#
# Usage: kubernetes.sh DIR VERSION IMAGE
set -eu
prefix=$1/keel
version=$2
image=$3
chart=$(dirname "$0")/../../deploy/chart
temp=$(mktemp -d)
trap 'rm -rf "$temp"' EXIT

cp -RL "$chart" "$temp/keel"
sed "s|repository: keel|repository: $image|" "$chart/values.yaml" >"$temp/keel/values.yaml"
helm package "$temp/keel" --version "${version#v}" --app-version "$version" --destination "$temp"
mv "$temp"/*.tgz "$prefix-chart.tgz"
{
	cat "$chart/manifests/namespace.yaml"
	helm template keel "$prefix-chart.tgz" --namespace keel-system --kube-version 1.32.0
} >"$prefix-install.yaml"
