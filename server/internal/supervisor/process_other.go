//go:build !linux

package supervisor

import "syscall"

// processAttributes puts a node in its own process group, so that Ctrl-C does not signal it a second time.
func processAttributes() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }
