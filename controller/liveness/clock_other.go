//go:build !linux

package liveness

import "golang.org/x/sys/unix"

// On macOS, CLOCK_MONOTONIC continues while the machine sleeps.
const bootClock = unix.CLOCK_MONOTONIC
