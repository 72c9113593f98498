#!/usr/bin/env bash
# Usage: VERSION=... deploy/release/packages.sh FILES HOST ARCH OUTPUT
# Writes OUTPUT.deb and OUTPUT.rpm. The directory FILES holds felix and felixctl for ARCH, and THIRD_PARTY_NOTICES.
# The directory HOST holds both programs for this machine. All paths are absolute.
set -euo pipefail
cd "$(dirname "$0")/../.."
files=$1 host=$2 output=$4
export ARCH=$3
STAGE=$(mktemp -d)
export STAGE
trap 'rm -rf "$STAGE"' EXIT

cp "$files/felix" "$files/felixctl" "$files/THIRD_PARTY_NOTICES" "$STAGE"
mkdir "$STAGE/systemd" "$STAGE/bash" "$STAGE/zsh" "$STAGE/fish"
for unit in deploy/systemd/*; do
  sed 's,/usr/local/bin/,/usr/bin/,' "$unit" >"$STAGE/systemd/${unit##*/}"
done
completions() { # completions PROGRAM COMMAND
  "$host/$1" "$2" bash >"$STAGE/bash/$1"
  "$host/$1" "$2" zsh >"$STAGE/zsh/_$1"
  "$host/$1" "$2" fish >"$STAGE/fish/$1.fish"
}
completions felix completion
completions felixctl completions
chmod 644 "$STAGE"/{bash,zsh,fish}/*

for format in deb rpm; do
  "${GO:-go}" tool -modfile=internal/tools/nfpm.mod nfpm package --config deploy/release/nfpm.yaml \
    --packager "$format" --target "$output.$format" >/dev/null
done
