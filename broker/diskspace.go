package broker

import "golang.org/x/sys/unix"

// DiskSpace returns the total and usable bytes of the volume that holds the shards. It returns -1, -1 if they are
// unknown, for example before the first shard has created the directory.
func (b *Broker) DiskSpace() (total, usable int64) {
	var st unix.Statfs_t
	if err := unix.Statfs(b.opts.Dir, &st); err != nil {
		return -1, -1
	}
	return int64(st.Blocks) * int64(st.Bsize), int64(st.Bavail) * int64(st.Bsize) //nolint:unconvert // the types differ between systems
}
