#!/usr/bin/env bash
# Usage: deploy/release/chart.sh IMAGE FILE
# Packs the Helm chart into FILE, with IMAGE as its default image.
set -euo pipefail
root=$(cd "$(dirname "$0")/../.." && pwd)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cp -R "$root/deploy/helm/felix" "$work"
cp "$root/LICENSE" "$work/felix"
# A default in values.yaml would survive `helm upgrade --reuse-values`, and keep the previous release running.
printf 'annotations:\n  image: "%s"\n' "$1" >>"$work/felix/Chart.yaml"
tar -C "$work" --no-xattrs -czf "$2" felix
