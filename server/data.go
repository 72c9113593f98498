package server

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/diskreserve"
	"github.com/felixlog/felix/internal/peer"
	"github.com/felixlog/felix/internal/vfs"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/journal"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/server/internal/config"
	"github.com/felixlog/felix/server/internal/datadir"
	"github.com/felixlog/felix/server/internal/recovery"
)

// dataDir is the node's data directory, with what is known about how the previous run left it.
type dataDir struct {
	config *config.Config
	logger *zap.Logger
	disk   vfs.Disk

	lock      *datadir.Lock
	reserve   *diskreserve.Reserve
	member    datadir.Member
	applied   *metadata.Image // the catalog of the previous run; nil once the controller is open
	journal   *journal.Journal
	redo      *log.Redo
	stopWatch context.CancelFunc // nil until watchSpace is called
	clean     bool               // the previous shutdown was clean
	recovered bool               // no log awaits crash recovery, so a shutdown may be recorded as clean
}

// open locks and checks the data directory. fresh reports that it has no owner yet.
func (d *dataDir) open(reg prometheus.Registerer, now time.Time) (fresh bool, err error) {
	if d.lock, err = datadir.Acquire(d.config.DataDir); err != nil {
		return false, err
	}
	if err := d.checkMode(); err != nil {
		return false, err
	}
	if err := datadir.CheckDuplicate(d.config.DataDir, d.config.NodeID); err != nil {
		return false, err
	}
	if err := d.openReserve(reg); err != nil {
		return false, err
	}
	if d.applied, err = recovery.Prepare(d.config.DataDir, d.config.NodeID, now, d.logger); err != nil {
		return false, err
	}
	if err := d.checkMode(); err != nil { // Prepare may have marked the directory
		return false, err
	}
	if err := d.member.Load(); err != nil {
		return false, err
	}
	if fresh, err = datadir.CheckOwner(d.config.DataDir, d.config.NodeID); err != nil || d.config.Development {
		return fresh, err
	}
	return fresh, datadir.MarkProduction(d.config.DataDir)
}

// checkMode returns an error if the node is in development mode and the directory holds production data.
func (d *dataDir) checkMode() error {
	if !d.config.Development {
		return nil
	}
	return datadir.CheckDevelopment(d.config.DataDir)
}

// refuseIfDuplicate marks the directory if the startup failed because the node's ID is in use. It returns the remedy as
// an error.
func (d *dataDir) refuseIfDuplicate(cause error) error {
	if !errors.Is(cause, peer.ErrDuplicateNode) {
		return nil
	}
	if err := datadir.MarkDuplicate(d.config.DataDir, d.config.NodeID); err != nil {
		return err
	}
	return datadir.CheckDuplicate(d.config.DataDir, d.config.NodeID)
}

// openReserve opens the disk reserve. It must precede the first write, because on a full volume it frees the space that
// startup needs.
func (d *dataDir) openReserve(reg prometheus.Registerer) (err error) {
	gauge := func(name, help string) prometheus.Gauge {
		return promauto.With(reg).NewGauge(prometheus.GaugeOpts{Name: name, Help: help})
	}
	used := gauge("felix_storage_disk_used_bytes", "Space on the data directory's volume that is used or reserved.")
	free := gauge("felix_storage_disk_free_bytes", "Space on the data directory's volume that the node can still use.")
	d.reserve, err = diskreserve.Open(diskreserve.Options{
		FS: d.disk, Dir: d.path("reserve"), Logger: d.logger,
		// The reserve polls the volume anyway, so a scrape need not wait for a disk that may be hung.
		Space: func() (vfs.Space, error) {
			space, err := d.disk.Space(d.config.DataDir)
			if err == nil {
				used.Set(float64(space.TotalBytes - space.FreeBytes))
				free.Set(float64(space.FreeBytes))
			}
			return space, err
		},
	})
	if err != nil {
		return fmt.Errorf("open disk reserve: %w", err)
	}
	return reg.Register(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "felix_storage_disk_full", Help: "1 while records are rejected for lack of disk space or inodes.",
	}, func() float64 {
		if d.reserve.Full() {
			return 1
		}
		return 0
	}))
}

// openJournal opens the journal and consumes the clean-shutdown marker, so that a later crash is detected.
func (d *dataDir) openJournal(logger *zap.Logger) error {
	found, err := datadir.HasEntries(d.config.DataDir, "shards")
	if err != nil {
		return err
	}
	d.journal, err = journal.Open(vfs.OS{}, d.path("journal"),
		journal.Options{MarksUnknown: found, Logger: logger})
	if err != nil {
		return fmt.Errorf("open journal: %w", err)
	}
	d.clean = d.journal.ConsumeCleanShutdown()
	d.recovered = d.clean
	if d.clean { // the marker is consumed, and the wait for the controllers may be interrupted
		d.member.RecordIncarnation(d.member.Incarnation, d.clean)
	}
	return nil
}

// redoVolumeDivisor limits the redo log to a part of a small volume.
const redoVolumeDivisor = 16

// replayRedo replays the redo log. It follows openJournal. It must precede the registration, which erases the evidence
// of a copied directory, and watchSpace, which could take the space that the replay needs.
func (d *dataDir) replayRedo(workers int, logger *zap.Logger) (err error) {
	opts := log.RedoOptions{
		FS: d.disk, Journal: d.journal, Dir: d.path("shards"), Copied: d.member.Copied, Workers: workers, Logger: logger,
	}
	if space, err := d.disk.Space(d.config.DataDir); err == nil && space.TotalBytes > 0 {
		opts.MaxBytes = min(log.MaxRedoBytes, space.TotalBytes/redoVolumeDivisor)
	}
	if d.redo, err = log.OpenRedo(opts); err != nil {
		return fmt.Errorf("replay the redo log: %w", err)
	}
	return nil
}

// startKind describes how the previous run ended, for the startup log entry.
func (d *dataDir) startKind(fresh bool) string {
	switch {
	case fresh:
		return "first"
	case d.clean:
		return "after a clean stop"
	default:
		return "after a crash"
	}
}

func (d *dataDir) path(parts ...string) string {
	return filepath.Join(append([]string{d.config.DataDir}, parts...)...)
}

// watchSpace allocates the disk reserve and maintains it until stopWatchingSpace is called.
func (d *dataDir) watchSpace(ctx context.Context, t *tasks) {
	d.reserve.Check()
	d.stopWatch = t.start(ctx, d.reserve.Run)
}

func (d *dataDir) stopWatchingSpace() {
	if d.stopWatch != nil {
		d.stopWatch()
		d.reserve.Check() // shutdown needs space too
	}
}
