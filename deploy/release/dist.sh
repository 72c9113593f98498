#!/usr/bin/env bash
# Usage: VERSION=... LDFLAGS=... IMAGE=... deploy/release/dist.sh OS/ARCH...
# Writes the archives, the Linux packages, the Helm chart and their checksums to dist/. Run it with `make dist`.
# dist/ appears only once everything has been built, so that a partial release cannot be published.
set -euo pipefail
cd "$(dirname "$0")/../.."
go=${GO:-go}
export CGO_ENABLED=0
export COPYFILE_DISABLE=1 # macOS would add its metadata to the archives
umask 022
if [[ "$*" == *windows/* ]] && ! command -v zip >/dev/null; then
  echo 'the archives for Windows need the program zip: install it, or leave them out with PLATFORMS' >&2
  exit 1
fi

# When root unpacks an archive, the files would otherwise belong to the user ID of whoever built it.
case $(tar --version) in
*bsdtar*) owned_by_root=(--uid 0 --gid 0 --uname root --gname root) ;;
*) owned_by_root=(--owner=root:0 --group=root:0) ;;
esac

rm -rf dist
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir "$work/dist"

# build OS ARCH DIRECTORY PACKAGE...: both programs use the server's profile, so that they share compiled packages.
build() { GOOS=$1 GOARCH=$2 "$go" build -pgo=cmd/felix/felix.pgo -ldflags "$LDFLAGS" -o "$3/" "${@:4}"; }

for platform in "$@"; do
  os=${platform%/*} arch=${platform#*/}
  name=felix-$VERSION-$os-$arch
  echo "building $name" >&2
  programs=(./cmd/felixctl)
  [ "$os" = windows ] || programs+=(./cmd/felix)
  build "$os" "$arch" "$work/$name" "${programs[@]}"
  GOOS=$os GOARCH=$arch deploy/release/notices.sh "${programs[@]}" >"$work/$name/THIRD_PARTY_NOTICES"
  deploy/release/readme.sh "$VERSION" "$IMAGE" >"$work/$name/README.md"
  install -m 644 LICENSE "$work/$name"

  if [ "$os" = linux ]; then
    install -m 644 deploy/systemd/* "$work/$name"
    # The packages need this machine's own programs, which print the shell completions.
    [ -d "$work/host" ] || build "$("$go" env GOHOSTOS)" "$("$go" env GOHOSTARCH)" "$work/host" "${programs[@]}"
    deploy/release/packages.sh "$work/$name" "$work/host" "$arch" "$work/dist/$name"
  fi
  if [ "$os" = windows ]; then
    (cd "$work" && zip -qr "dist/$name.zip" "$name")
  else
    tar -C "$work" --no-xattrs "${owned_by_root[@]}" -czf "$work/dist/$name.tar.gz" "$name"
  fi
done

deploy/release/chart.sh "$IMAGE:$VERSION" "$work/dist/felix-$VERSION-chart.tgz"
if command -v sha256sum >/dev/null; then checksum=(sha256sum); else checksum=(shasum -a 256); fi
(cd "$work/dist" && "${checksum[@]}" felix-* >SHA256SUMS)
mv "$work/dist" dist
ls dist
