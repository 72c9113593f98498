#!/usr/bin/env bash
# Usage: [GOOS=... GOARCH=...] deploy/release/notices.sh PACKAGE...
# Prints the licences and notices of all third-party code in the given programs. It fails if a module has no licence.
set -euo pipefail
cd "$(dirname "$0")/../.."
go=${GO:-go}
export CGO_ENABLED=0 LC_ALL=C

# licences DIRECTORY: lists the directory's licence and notice files.
licences() {
  find "$1/" -maxdepth 1 -type f ! -name '*.go' \( -iname 'licen[cs]e*' -o -iname 'unlicense*' -o -iname 'copying*' \
    -o -iname 'notice*' -o -iname 'patents*' \) -exec basename {} \; | sort
}

# section TITLE FILE
section() { printf '\n\n======== %s\n\n' "$1" && cat "$2"; }

cat <<'TEXT'
Felix includes the third-party code that is listed below, under the licences that follow each name.

The Go modules are unmodified. Their source code, including that of the modules under the Mozilla Public License,
is available from the repository in each module's name, and with the command `go mod download NAME@VERSION`.
TEXT

goroot=$("$go" env GOROOT)
[ -e "$goroot/LICENSE" ] || goroot=$goroot/.. # Homebrew keeps it there
section "$("$go" env GOVERSION), the runtime and standard library: LICENSE" "$goroot/LICENSE"

# One line per package: its module, the module's directory and its own directory.
packages=$("$go" list -deps -f \
  '{{with .Module}}{{if not .Main}}{{.Path}}@{{.Version}}|{{.Dir}}|{{$.Dir}}{{end}}{{end}}' "$@")

# Code that a module has taken from elsewhere has its licence in a directory between the package and the module's root.
while IFS='|' read -r module root dir; do
  [ -n "$module" ] || continue
  while [ "$dir" != "$root" ]; do
    echo "$module|$root|${dir#"$root"/}/"
    dir=${dir%/*}
  done
  echo "$module|$root|"
done <<<"$packages" | sort -u | while IFS='|' read -r module root subdirectory; do
  files=$(licences "$root/$subdirectory")
  if [ -z "$files" ] && [ -z "$subdirectory" ]; then
    echo "notices: $module has no licence file" >&2
    exit 1
  fi
  for file in $files; do section "$module: $subdirectory$file" "$root/$subdirectory$file"; done
done

if [[ " $* " == *" ./cmd/felix "* ]]; then
  for file in admin/console/static/lib/LICENSE.*; do section "${file##*.}, in the web console" "$file"; done
fi
