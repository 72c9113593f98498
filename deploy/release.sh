#!/usr/bin/env bash
# Usage: VERSION=... LDFLAGS=... deploy/release.sh OS/ARCH...
# Writes one archive per platform, and their checksums, to dist/. Run it with `make dist`.
set -euo pipefail
cd "$(dirname "$0")/.."
rm -rf dist
for platform in "$@"; do
  os=${platform%/*} arch=${platform#*/}
  name=felix-$VERSION-$os-$arch
  echo "building $name" >&2
  mkdir -p "dist/$name"
  build() { CGO_ENABLED=0 GOOS=$os GOARCH=$arch "${GO:-go}" build -ldflags "$LDFLAGS" -o "dist/$name/" "$@"; }
  build ./cmd/felixctl
  [ "$os" = windows ] || build -pgo="${PGO:-cmd/felix/felix.pgo}" ./cmd/felix
  [ "$os" != linux ] || cp deploy/systemd/felix.service "dist/$name"
  cp LICENSE README.md "dist/$name"
  tar -C dist -czf "dist/$name.tar.gz" "$name"
  rm -r "dist/$name"
done
cd dist
shasum -a 256 -- *.tar.gz >SHA256SUMS
