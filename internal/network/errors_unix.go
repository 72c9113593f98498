//go:build !windows

package network

import "syscall"

// ErrRefused is the error of a connection to a port on which nothing listens.
const ErrRefused = syscall.ECONNREFUSED
