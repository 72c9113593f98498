#!/bin/sh
# Stops the node if the package is being removed. Both package managers also run this script during an upgrade.
set -e
case $1 in
remove | 0) ;; # as dpkg and rpm say it
*) exit 0 ;;
esac
if [ -d /run/systemd/system ]; then
  systemctl stop felix
fi
if command -v systemctl >/dev/null; then
  systemctl disable felix || true
fi
