//go:build unix

package fileerr

import (
	"io/fs"
	"syscall"
)

func ownerOf(info fs.FileInfo) (o owner, known bool) {
	st, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return owner{}, false
	}
	return owner{int(st.Uid), int(st.Gid)}, true
}
