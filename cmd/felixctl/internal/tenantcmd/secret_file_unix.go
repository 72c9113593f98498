//go:build unix

package tenantcmd

import (
	"io/fs"
	"os"
	"os/user"
	"strconv"
	"syscall"
)

// foreignOwner returns the name or ID of a file's owner, if that is not the user of this process.
func foreignOwner(info fs.FileInfo) (owner string, foreign bool) {
	st, ok := info.Sys().(*syscall.Stat_t)
	if !ok || int(st.Uid) == os.Geteuid() {
		return "", false
	}
	owner = strconv.Itoa(int(st.Uid))
	if u, err := user.LookupId(owner); err == nil {
		owner = u.Username
	}
	return owner, true
}
