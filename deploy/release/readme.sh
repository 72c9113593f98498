#!/usr/bin/env bash
# Usage: deploy/release/readme.sh VERSION IMAGE
# Prints the README of an archive. It is the repository's, with commands that need no clone, and links to the release's tag.
# It lacks the line that publishing makes false.
set -euo pipefail
cd "$(dirname "$0")/../.."
version=$1 image=$2
repository=${GITHUB_SERVER_URL:-https://github.com}/${GITHUB_REPOSITORY:-felixlog/felix}

{
  sed '/^## Start a node$/q' README.md
  cat <<END

This archive has Felix $version: the server \`felix\` and the command-line tool \`felixctl\`. For Windows it has only
felixctl, so run the server in a container there.

\`\`\`sh
./felix serve
\`\`\`

The node needs no configuration. It serves Kafka clients on \`127.0.0.1:9092\`, stores its data in \`./data\` and prints a
link that signs you in to the console. Ctrl-C stops it. You can also [run a container](docs/guides/docker.md) of
\`$image:$version\`, or [install this archive as a service](deploy/README.md#systemd) on Linux.

END
  sed -e '1,/Ctrl-C stops it\.$/d' -e '/^## Run in a container$/,/^## How Felix compares$/{/^## How/!d;}' README.md | tail -n +2
} | sed -E \
  -e 's,^( *)bin/felixctl ,\1./felixctl ,' \
  -e 's,^make cluster ,./felix cluster ,' \
  -e 's,\) adds consumer,) needs a clone of the repository. It adds consumer,' \
  -e '/^- No binaries or images are published yet/d' \
  -e "s,(!\[[^]]*\]\()([^):]+\)),\1$repository/raw/v$version/\2,g" \
  -e "s,\]\(([^):]+\)),]($repository/blob/v$version/\1,g"
