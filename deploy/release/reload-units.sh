#!/bin/sh
# Makes systemd notice a new, changed or removed unit. It starts and restarts nothing: a new node has no
# configuration yet, and the nodes of a cluster must be restarted one at a time.
if [ -d /run/systemd/system ]; then
  systemctl daemon-reload || true
fi
