#!/bin/sh
# Stops the node and its backups if the package is being removed. Both package managers also run this script during an
# upgrade.
set -e
case $1 in
remove | 0) ;; # as dpkg and rpm say it
*) exit 0 ;;
esac
if [ -d /run/systemd/system ]; then
  systemctl stop felix-backup.timer felix-backup.service felix
fi
if command -v systemctl >/dev/null; then
  systemctl disable felix-backup.timer felix || true
fi
