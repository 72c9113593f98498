#!/usr/bin/env bash
# Lints the shell, Python and JavaScript files. It needs shellcheck, Python and Node.js, and installs the other linters.
set -euo pipefail
cd "$(dirname "$0")/../.."
ruff_version=0.17.9
oxlint_version=1.101.0

files() { git ls-files -z --cached --others --exclude-standard "$@"; }

files '*.sh' .ci/run | xargs -0 shellcheck --severity warning

venv=compat/.cache/ruff-$ruff_version
if [ ! -x "$venv/bin/ruff" ]; then
  python3 -m venv "$venv"
  "$venv/bin/pip" install -q --disable-pip-version-check --only-binary :all: "ruff==$ruff_version"
fi
files '*.py' | xargs -0 "$venv/bin/ruff" check --quiet --no-cache --select B,E4,E9,F --ignore B905

files '*.js' ':!*.min.js' | xargs -0 npx --yes "oxlint@$oxlint_version" --deny-warnings
