package cache

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/replica/projection"
)

// Quotas decides whether a cache may grow.
type Quotas interface {
	// CacheFull reports whether CheckCache would fail.
	CacheFull(ids.TopicID) bool
	// CheckCache returns the error for a write that adds bytes, or nil.
	CheckCache(ids.TopicID) error
}

// StoreOptions configures a Store. Only Quotas, CommitTimeout, Registerer and LatestNow are optional.
type StoreOptions struct {
	Host *projection.Host // runs the shards
	// Owner returns the account for the keys of the cache that a topic stores.
	Owner func(ids.TopicID) budget.Owner
	// DiskFull reports whether writes to durable caches, other than deletes, must be rejected.
	DiskFull func() bool
	Quotas   Quotas
	// Memory is charged for durable caches, watches and pending writes. Values can use a quarter of what is free in it.
	Memory *budget.Budget
	// EvictableMemory is charged for the entries of in-memory caches, and for followers' indexes.
	EvictableMemory *budget.Budget

	MaxValueBytes int
	CommitTimeout time.Duration

	Logger     *zap.Logger
	Registerer prometheus.Registerer
	Now        func() time.Time // the clock by which entries expire
	// LatestNow is the clock from which a new TTL counts. It is ahead of Now while the time is uncertain. Default Now.
	LatestNow func() time.Time
}

// valuePercent is the part of the free StoreOptions.Memory that values can use.
const valuePercent = 25

// Store holds the cache shards that this node leads, and a standby of the durable ones that it follows.
// It is safe for concurrent use.
type Store struct {
	opts                 StoreOptions
	metrics              metrics
	runID                uint32 // random; see Table.historyID
	values, ephemeral    *budget.Budget
	snapshots, encodings *budget.Budget
	standby              accounts
	scanSlots            chan struct{} // semaphore for reads of a whole log

	shards *projection.Shards[*machine]
}

type metrics struct {
	hits, misses, writes, conflicts, failures, logReads, evictions, expirations, lagged, replays prometheus.Counter
	keys, watches                                                                                prometheus.Gauge
}

// NewStore returns an empty Store that is registered with StoreOptions.Host.
func NewStore(opts StoreOptions) *Store {
	if opts.LatestNow == nil {
		opts.LatestNow = opts.Now
	}
	f := promauto.With(opts.Registerer)
	counter := func(name, help string) prometheus.Counter {
		return f.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
	}
	tenth := opts.Memory.Guarantee() / 10
	s := &Store{
		opts: opts, runID: rand.Uint32(), scanSlots: make(chan struct{}, 4),
		values: opts.Memory.Fraction(valuePercent), ephemeral: opts.EvictableMemory,
		snapshots: opts.Memory.Child(tenth), encodings: opts.Memory.Child(tenth / 2),
		metrics: metrics{
			hits:        counter("felix_cache_hits_total", "Cache and counter reads that found their key."),
			misses:      counter("felix_cache_misses_total", "Cache and counter reads that did not find their key."),
			writes:      counter("felix_cache_writes_total", "Cache puts, deletes and counter adds that were applied."),
			conflicts:   counter("felix_cache_conflicts_total", "Cache transactions whose condition did not hold."),
			failures:    counter("felix_cache_failures_total", "Requests that a cache shard rejected or failed."),
			logReads:    counter("felix_cache_log_reads_total", "Cache values that had to be read from the log."),
			evictions:   counter("felix_cache_evictions_total", "Entries evicted from in-memory caches."),
			expirations: counter("felix_cache_expirations_total", "Cache entries deleted because their TTL passed."),
			lagged:      counter("felix_cache_watches_lagged_total", "Cache watches that compaction overtook."),
			replays:     counter("felix_cache_replays_total", "Times that a leader had no index and read a shard's whole log."),

			keys:    f.NewGauge(prometheus.GaugeOpts{Name: "felix_cache_keys", Help: "Keys in the loaded cache shards."}),
			watches: f.NewGauge(prometheus.GaugeOpts{Name: "felix_cache_watches", Help: "Open cache watches."}),
		},
	}
	s.standby = accounts{
		index: s.ephemeral.Child(budget.Unlimited), values: s.ephemeral.Child(budget.Unlimited),
		keys: f.NewGauge(prometheus.GaugeOpts{
			Name: "felix_cache_standby_keys", Help: "Keys that this node has indexed as a follower, ready for a takeover.",
		}),
	}
	s.shards = projection.Register(opts.Host, projection.Options[*machine]{
		Selects: func(t *metadata.Topic, kind ids.LogKind) bool { return t.StoresCache() && kind == ids.RecordLog },
		Model:   projection.ApplyAfterCommit, New: s.newMachine, Standby: true,
		LoadTimeout: loadTimeout, CommitTimeout: opts.CommitTimeout, BatchBytes: pageBytes, Memory: opts.Memory,
		LoadSlots: s.scanSlots, Logger: opts.Logger, Now: opts.Now,
	})
	s.ephemeral.OnPressure(s.reclaim)
	return s
}

// Table returns a handle to a cache shard. The shard's log is created by its first request.
func (s *Store) Table(id ids.ShardID, durable bool) (Table, error) {
	runtime, err := s.shards.Runtime(id)
	return Table{store: s, runtime: runtime, durable: durable}, err
}

// SizeBytes returns the size of a shard's keys and values, or 0 if it is not loaded.
func (s *Store) SizeBytes(id ids.ShardID) (size int64) {
	_ = s.shards.Do(id, func(m *machine, _ *projection.Tx) error {
		size = m.used.sizeBytes
		return nil
	})
	return size
}

// Keys returns the number of a shard's entries, some of which may have expired, or false if it is not loaded.
func (s *Store) Keys(id ids.ShardID) (n int64, loaded bool) {
	_ = s.shards.Do(id, func(m *machine, _ *projection.Tx) error {
		n, loaded = m.used.keys, true
		return nil
	})
	return n, loaded
}

// admitSnapshot charges n bytes unless snapshots have already used up their own limit. It ignores the parent budget,
// because an operator has to list keys in order to shrink an index that exceeds it.
func (s *Store) admitSnapshot(n int64) bool {
	if s.snapshots.Used() >= s.snapshots.Limit() {
		return false
	}
	s.snapshots.Charge(n)
	return true
}

// maxEvictionBytes limits how much one eviction frees, because it blocks the shard.
const maxEvictionBytes = 256 << 10

// standbyExcess returns the bytes that standbys have borrowed from in-memory caches. A quarter of the memory is their
// own, because an in-memory cache is normally full.
func (s *Store) standbyExcess() int64 {
	return max(0, s.standby.index.Used()+s.standby.values.Used()-s.ephemeral.Limit()/4)
}

// checkStandbys returns an error if a standby should be dropped.
func (s *Store) checkStandbys() error {
	if s.ephemeral.Available() < 0 && s.standbyExcess() > 0 {
		return errNoStandbyMemory
	}
	return nil
}

// reclaim drops standbys and then evicts from the largest in-memory shards until all of them fit in their budget.
func (s *Store) reclaim() {
	if s.checkStandbys() != nil {
		s.shards.DropStandbys(s.checkStandbys)
	}
	// Any remaining excess belongs to a standby that is being updated, and will be dropped too.
	for s.ephemeral.Available()+s.standbyExcess() < 0 {
		var largest *machine
		s.shards.EachLoaded(func(m *machine, _ *projection.Tx) {
			if !m.table.durable && (largest == nil || m.index.Used() > largest.index.Used()) {
				largest = m
			}
		})
		if largest == nil || largest.index.Used() == 0 {
			return
		}
		err := largest.table.runtime.Do(func(m *machine, _ *projection.Tx) error {
			m.evict(min(1+s.ephemeral.Limit()/256, maxEvictionBytes)) // so that few writes have to search the tables
			return nil
		})
		if err != nil {
			return // the shard has just been unloaded; the next write or round of eviction tries again
		}
	}
}

// Close closes all shards and ends their watches. It waits for pending writes until ctx is done.
func (s *Store) Close(ctx context.Context) { s.shards.Close(ctx) }
