package server

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/journal"
)

var _ broker.Metadata = (*controller.Controller)(nil)

// openJournal opens the journal and consumes the clean-shutdown marker, so that a later crash is detected.
func (n *Node) openJournal() error {
	found, err := hasEntries(n.path("shards"))
	if err != nil {
		return err
	}
	n.journal, err = journal.Open(vfs.OS{}, n.path("journal"),
		journal.Options{MarksUnknown: found, Logger: n.rootLogger.Named("journal")})
	if err != nil {
		return fmt.Errorf("open journal: %w", err)
	}
	n.clean = n.journal.ConsumeCleanShutdown()
	n.recovered = n.clean && n.journal.ExactStarts()
	return nil
}

// hasEntries reports whether dir exists and is not empty.
func hasEntries(dir string) (bool, error) {
	d, err := os.Open(dir)
	if errors.Is(err, os.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	names, err := d.Readdirnames(1)
	if errors.Is(err, io.EOF) {
		err = nil // the directory is empty
	}
	return len(names) > 0, errors.Join(err, d.Close())
}

// openBroker creates the broker and its shared storage resources. It does not open any shards.
func (n *Node) openBroker(self ids.BrokerID, now func() time.Time) error {
	n.shared = n.newLogResources(now)
	n.shared.Syncer.Start()
	var err error
	n.broker, err = broker.New(broker.Options{
		Memory:   n.memory,
		Metadata: n.catalog, Self: self, Shared: n.shared, Dir: n.path("shards"),
		Cluster: n.setUpReplication(), HoldTime: n.config.Cluster.MoveHold, MaxHeld: n.config.Cluster.MoveHoldMax,
		CommitOnSync:             n.config.Storage.SyncMode == "on_commit",
		MaxDecodedBytes:          int(n.config.MaxBatchDecodedBytes),
		MaintenanceInterval:      n.config.Storage.RetentionInterval,
		ScrubBytesPerSecond:      n.config.Storage.ScrubBytesPerSec,
		OpenWorkers:              n.config.Storage.OpenParallel,
		AutoCreateNamespaces:     true,
		DefaultPartitions:        int32(n.config.Kafka.DefaultPartitions),
		DefaultReplicationFactor: n.defaultReplicationFactor,
		Quotas:                   n.config.Quotas,
		PublishQueueDepth:        n.config.Native.QueueDepth,
		PublishWorkers:           n.config.Native.Workers,
		TenantPublishBytes:       min(n.memory.Share(budget.PublishQueue).Guarantee()/5, 16<<20),
		MaxDecompressions:        max(1, int(n.config.MemoryBudgetBytes/budgetBytesPerDecompression)),
		PublishQueueWait:         n.config.Native.QueueWait,
		AckWait:                  n.config.Native.AckWait,
		QuorumTimeout:            n.config.QuorumTimeout,
		CommitConcurrency:        n.config.Native.CommitConcurrency,
		Logger:                   n.rootLogger, Registerer: n.registry, Now: now, ClusterNow: n.clock.Now,
	})
	if err != nil {
		return fmt.Errorf("create broker: %w", err)
	}
	return nil
}

func (n *Node) newLogResources(now func() time.Time) *log.Shared {
	s := &n.config.Storage
	mode := map[string]log.SyncMode{
		"none": log.SyncNone, "periodic": log.SyncPeriodic,
		"on_commit": log.SyncOnCommit,
	}[s.SyncMode]
	metrics := log.NewMetrics(n.registry)
	tail := log.NewTailCache(n.memory.Share(budget.TailCache), cmp.Or(s.HotTailBytes, -1), n.pool, metrics)
	return &log.Shared{
		FS: vfs.OS{}, Pool: n.pool, Journal: n.journal, Reserve: n.reserve, Logger: n.rootLogger, Now: now,
		ClusterNow:      n.clock.Now,
		VerifyAllOnOpen: s.VerifyAllOnOpen, AfterCleanShutdown: n.recovered,
		MaxDecodedBytes:          int(n.config.MaxBatchDecodedBytes),
		SyncTransactions:         mode == log.SyncPeriodic && s.SyncTransactions,
		MaxProducers:             s.ProducersPerShard,
		ProducerExpiry:           s.ProducerExpiry,
		CompactionBytesPerSecond: s.CompactionBytesPerSec,
		Metrics:                  metrics,
		Files:                    log.NewFileCache(n.descriptors.segmentFiles, metrics),
		Tail:                     tail,
		Memory:                   n.memory,
		MaxCompactionKeys:        int(n.config.MemoryBudgetBytes / budgetBytesPerCompactionKey),
		Syncer:                   log.NewSyncer(mode, s.SyncInterval, s.SyncWorkers),
	}
}
