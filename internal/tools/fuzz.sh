#!/usr/bin/env bash
# Runs each fuzz target for the given duration, one at a time, because `go test -fuzz` accepts only one target.
# A failing input is saved in the package's testdata/fuzz, where ordinary test runs pick it up.
# `fuzz.sh list` prints one line per target: package, target and file.
set -euo pipefail
cd "$(dirname "$0")/../.."
duration=${1:-10s}
go=${GO:-go}
only=${FUZZ:-.} # a regular expression over "package target"
total=0 failed=0
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
out=$work/output built=
corpus=$("$go" env GOCACHE)/fuzz # where `go test -fuzz` keeps the inputs that it has found
while IFS= read -r file; do
  dir=./$(dirname "$file")
  while IFS= read -r target; do
    [[ "$dir $target" =~ $only ]] || continue
    if [ "$duration" = list ]; then
      printf '%s %s %s\n' "$dir" "$target" "$file"
      continue
    fi
    total=$((total + 1))
    printf '== %s %s (%s)\n' "$dir" "$target" "$duration"
    if [ "$built" != "$dir" ]; then # linking takes longer than a short run, so the targets of a package share a binary
      "$go" test -c -vet=off -fuzz . -o "$work/fuzz.test" "$dir"
      built=$dir package=$("$go" list "$dir")
    fi
    # The fuzzer sometimes reports its own deadline as a failure (golang.org/issue/56238). Retry in that case.
    for attempt in 1 2 3; do
      status=0
      (cd "$dir" && "$work/fuzz.test" -test.run '^$' -test.fuzz "^$target\$" -test.fuzztime "$duration" \
        -test.fuzzcachedir "$corpus/$package" </dev/null 2>&1) | tee "$out" || status=$?
      if [ "$status" -eq 0 ] || grep -q 'testdata/fuzz\|panic\|terminated unexpectedly' "$out" || ! grep -qx ' *context deadline exceeded' "$out"; then
        break
      fi
      printf '== %s %s failed spuriously at its deadline (attempt %d)\n' "$dir" "$target" "$attempt"
    done
    if [ "$status" -ne 0 ]; then
      failed=$((failed + 1))
      printf '== %s %s failed with status %d\n' "$dir" "$target" "$status"
    fi
  done < <(sed -nE 's/^func (Fuzz[A-Za-z0-9_]+)\(f \*testing\.F\).*/\1/p' "$file")
done < <(git ls-files --cached --others --exclude-standard '*_test.go' ':!compat' | sort)
[ "$duration" != list ] || exit 0
printf '%d passed, %d failed\n' "$((total - failed))" "$failed"
[ "$failed" -eq 0 ]
