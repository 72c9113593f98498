#!/bin/sh
# Runs before the package is installed or upgraded.
set -e

for file in /usr/local/bin/felix /usr/local/bin/felixctl /etc/systemd/system/felix.service \
  /etc/systemd/system/felix-backup.service; do
  if [ -f "$file" ] && [ ! -L "$file" ]; then
    echo "felix: $file takes precedence over this package. If it comes from an archive, remove it, and run" \
      "systemctl daemon-reload && systemctl reenable felix before you restart the node." >&2
  fi
done

# Create the service's account. It is never deleted, because the data outlives the package.
getent group felix >/dev/null || groupadd --system felix
getent passwd felix >/dev/null ||
  useradd --system --gid felix --home-dir /var/lib/felix --no-create-home --shell /usr/sbin/nologin felix
