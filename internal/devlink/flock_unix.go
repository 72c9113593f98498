//go:build unix

package devlink

import (
	"os"
	"syscall"
)

const shared, exclusive, tryExclusive = syscall.LOCK_SH, syscall.LOCK_EX, syscall.LOCK_EX | syscall.LOCK_NB

func flock(f *os.File, how int) error { return syscall.Flock(int(f.Fd()), how) }
