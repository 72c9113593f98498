#!/bin/bash
# Usage: deploy/dev-image/assemble.sh JARS ROOT
# Fills the directory ROOT with the files that the development image adds to its base. The directory JARS keeps the
# downloads, and may already have them.
set -euo pipefail
source=$(dirname "$0") jars=$1 root=$2
licenses=$root/usr/share/licenses/kafka-tools
mkdir -p "$jars" "$root/opt/kafka/libs" "$licenses"

while read -r sum path; do
  jar=$jars/${path##*/}
  [ -e "$jar" ] || curl -fsSL --retry 3 -o "$jar" "https://repo.maven.apache.org/maven2/$path"
  sha256sum --check --quiet <<<"$sum  $jar"
  install -m 644 "$jar" "$root/opt/kafka/libs"
done < <(grep -v '^#' "$source/jars.txt")
install -m 644 "$source/LICENSES" "$licenses"
install -m 644 "$source/../../LICENSE" "$licenses/Apache-2.0"
install -m 644 "$source/tools.txt" "$root/opt/kafka"

put() { # put SCRIPT PATH...
  local path
  for path in "${@:2}"; do install -D "$source/$1" "$root$path"; done
}
# The paths are those of Apache's, Confluent's and Bitnami's images, in that order.
put_tool() { put "$1" "/opt/kafka/bin/$2.sh" "/usr/bin/$2" "/opt/bitnami/kafka/bin/$2.sh"; }
while read -r name _; do
  put_tool kafka-tool "$name"
done < <(grep -v '^#' "$source/tools.txt")
put_tool kafka-server-start kafka-server-start
put_tool kafka-storage kafka-storage
put launch /etc/kafka/docker/run /etc/confluent/docker/{run,launch} /opt/bitnami/scripts/kafka/run.sh /run.sh
put entrypoint /__cacert_entrypoint.sh /opt/bitnami/scripts/kafka/entrypoint.sh /entrypoint.sh
put noop /etc/confluent/docker/{bash-config,configure,ensure} /opt/bitnami/scripts/kafka/setup.sh
put noop /usr/local/bin/zookeeper-server-start
put sh /usr/local/bin/sh
chmod -R go+rX "$root"
