package main

import (
	"sync"

	"golang.org/x/sys/unix"
)

// prefaultMemory maps and touches n bytes, which the page cache can reuse after release is called. On a VM with
// lazily backed memory, file writes would otherwise pay for expensive host page faults.
func prefaultMemory(n int) (release func(), err error) {
	b, err := unix.Mmap(-1, 0, n, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANONYMOUS)
	if err != nil {
		return nil, err
	}
	_ = unix.Madvise(b, unix.MADV_HUGEPAGE) // best effort
	for i := 0; i < n; i += 4096 {
		b[i] = 1
	}
	return sync.OnceFunc(func() { _ = unix.Munmap(b) }), nil
}
