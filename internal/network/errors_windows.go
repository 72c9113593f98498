package network

import "golang.org/x/sys/windows"

// ErrRefused is the error of a connection to a port on which nothing listens.
const ErrRefused = windows.WSAECONNREFUSED
