package datadir

import (
	"fmt"
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

func readBootID() (string, error) {
	text, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	return strings.TrimSpace(string(text)), err
}

func fileIdentity(path string) string {
	var st unix.Statx_t
	if unix.Statx(unix.AT_FDCWD, path, 0, unix.STATX_INO|unix.STATX_BTIME, &st) != nil {
		return ""
	}
	return fmt.Sprintf("%d@%d.%d", st.Ino, st.Btime.Sec, st.Btime.Nsec)
}
