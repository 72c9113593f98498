package supervisor

import "syscall"

// processAttributes puts a node in its own process group, so that Ctrl-C does not signal it a second time, and kills
// it if the supervisor dies.
func processAttributes() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
}
