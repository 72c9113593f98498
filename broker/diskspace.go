package broker

import "github.com/felixlog/felix/internal/vfs"

// DiskSpace returns the total and usable bytes of the volume that holds the shards. It returns -1, -1 if they are
// unknown, for example before the first shard has created the directory.
func (b *Broker) DiskSpace() (total, usable int64) {
	space, err := vfs.VolumeSpace(b.opts.Dir)
	if err != nil {
		return -1, -1
	}
	return space.TotalBytes, space.FreeBytes
}
