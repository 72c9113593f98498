package server

import (
	"context"
	"fmt"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/felixlog/felix/internal/diskreserve"
	"github.com/felixlog/felix/internal/vfs"
)

// openReserve opens the disk reserve. It must precede the first write, because on a full volume it frees the space that
// startup needs.
func (n *Node) openReserve() (err error) {
	n.reserve, err = diskreserve.Open(diskreserve.Options{
		FS: vfs.OS{}, Dir: n.path("reserve"), Logger: n.logger,
		Space: func() (vfs.Space, error) { return vfs.VolumeSpace(n.config.DataDir) },
	})
	if err != nil {
		return fmt.Errorf("open disk reserve: %w", err)
	}
	return n.registry.Register(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "felix_storage_disk_full", Help: "1 while records are rejected for lack of disk space or inodes.",
	}, func() float64 {
		if n.reserve.Full() {
			return 1
		}
		return 0
	}))
}

// watchDiskSpace allocates the disk reserve and maintains it until stopDiskWatch is called.
func (n *Node) watchDiskSpace(ctx context.Context) {
	n.reserve.Check()
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	n.stopDiskWatch = func() {
		cancel()
		n.reserve.Check() // shutdown needs space too
	}
	n.wg.Go(func() { n.reserve.Run(ctx) })
}
