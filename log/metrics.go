package log

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

// Metrics holds a node's storage metrics.
type Metrics struct {
	AppendSeconds       prometheus.Histogram // observed by the caller that acknowledges the publish
	SyncSeconds         prometheus.Histogram
	SyncBatchAppends    prometheus.Histogram
	UnsyncedBytes       prometheus.Gauge
	SyncFailures        prometheus.Counter
	DirectSyncs         prometheus.Counter
	RedoRounds          prometheus.Counter
	RedoBytes           prometheus.Counter
	RedoReleases        prometheus.Counter
	RedoFailures        prometheus.Counter
	RedoReplayed        prometheus.Counter
	Full                prometheus.Counter
	RecoveryTruncated   prometheus.Counter
	ProducersRebuilt    prometheus.Counter
	ReserveFailed       prometheus.Counter
	ProducersEvicted    prometheus.Counter
	ProducersExpired    prometheus.Counter
	WriteFailures       prometheus.Counter
	DamageFound         prometheus.Counter
	IndexRebuilt        prometheus.Counter
	Checkpoints         prometheus.Counter
	CheckpointFailures  prometheus.Counter
	CheckpointBacklog   prometheus.Gauge
	SegmentsRolled      prometheus.Counter
	SegmentsDeleted     prometheus.Counter
	CompactedBytes      prometheus.Counter
	CompactionReclaimed prometheus.Counter
	TailHits            prometheus.Counter
	TailMisses          prometheus.Counter
	RegionBytes         prometheus.Counter
	PageCacheMisses     prometheus.Counter
	TailBytes           prometheus.Gauge
	OpenFiles           prometheus.Gauge
	FileOpens           prometheus.Counter
}

// NewMetrics creates the metrics and registers them if reg is not nil.
func NewMetrics(reg prometheus.Registerer) *Metrics {
	f := promauto.With(reg)
	counter := func(name, help string) prometheus.Counter {
		return f.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
	}
	gauge := func(name, help string) prometheus.Gauge {
		return f.NewGauge(prometheus.GaugeOpts{Name: name, Help: help})
	}
	seconds := prometheus.ExponentialBuckets(0.00005, 2, 16)
	return &Metrics{
		AppendSeconds: f.NewHistogram(prometheus.HistogramOpts{
			Name: "felix_storage_append_duration_seconds", Help: "End-to-end latency of a durable publish.",
			Buckets: seconds,
		}),
		SyncSeconds: f.NewHistogram(prometheus.HistogramOpts{
			Name: "felix_storage_sync_duration_seconds", Help: "Duration of a disk sync.", Buckets: seconds,
		}),
		SyncBatchAppends: f.NewHistogram(prometheus.HistogramOpts{
			Name: "felix_storage_sync_batch_appends", Help: "Number of appends covered by one sync.",
			Buckets: prometheus.ExponentialBuckets(1, 2, 14),
		}),
		UnsyncedBytes: gauge("felix_storage_unsynced_bytes",
			"Bytes written but not yet synced, which a power failure could lose."),
		SyncFailures: counter("felix_storage_sync_failures_total",
			"Failed syncs. A failed sync stops the affected log."),
		DirectSyncs: counter("felix_log_direct_syncs_total", "Syncs of a single log's own files."),
		RedoRounds: counter("felix_log_redo_rounds_total",
			"Syncs of the redo log. Each makes small appends to any number of logs durable."),
		RedoBytes: counter("felix_log_redo_bytes_total", "Bytes that rounds have written to the redo log."),
		RedoReleases: counter("felix_log_redo_releases_total",
			"Times that half of the redo log became free again, because its segments had been synced."),
		RedoFailures: counter("felix_log_redo_failures_total",
			"Failures of the redo log. For 30 seconds after each, every log is synced by itself."),
		RedoReplayed: counter("felix_log_redo_replayed_bytes_total",
			"Bytes that the start has copied from the redo log to segments."),
		Full: counter("felix_storage_full_total", "Writes rejected because the disk was full."),
		RecoveryTruncated: counter("felix_storage_recovery_truncated_bytes",
			"Bytes of incomplete writes truncated during recovery."),
		ProducersRebuilt: counter("felix_storage_producer_state_rebuilt_total",
			"Logs whose producer state was rebuilt from segments because no current snapshot was usable."),
		ReserveFailed: counter("felix_storage_segment_reserve_failed_total",
			"Failed attempts to preallocate disk space. These do not fail the append."),
		ProducersEvicted: counter("felix_log_producers_evicted_total",
			"Idempotent producers evicted because a shard reached its producer limit."),
		ProducersExpired: counter("felix_log_producers_expired_total",
			"Idempotent producers expired after being idle."),
		WriteFailures: counter("felix_log_write_failures_total", "Appends that failed with a write error."),
		DamageFound:   counter("felix_log_damage_found_total", "Reads and log recoveries that found corrupt data."),
		IndexRebuilt: counter("felix_log_index_rebuilt_total",
			"Missing or invalid segment indexes that were rebuilt."),
		Checkpoints: counter("felix_log_checkpoints_total", "Checkpoints written for active segments."),
		CheckpointFailures: counter("felix_log_checkpoint_failures_total",
			"Checkpoints that could not be written or synced. The next start reads more records."),
		CheckpointBacklog: gauge("felix_log_checkpoint_backlog_bytes",
			"Estimated bytes of active segments that a start after a crash would read."),
		SegmentsRolled:  counter("felix_log_segments_rolled_total", "Times a log rolled to a new segment."),
		SegmentsDeleted: counter("felix_log_segments_deleted_total", "Segments removed by retention."),
		CompactedBytes:  counter("felix_log_compaction_read_bytes_total", "Bytes read by compaction."),
		CompactionReclaimed: counter("felix_log_compaction_reclaimed_bytes_total",
			"Bytes of disk space freed by compaction."),
		TailHits: counter("felix_log_tail_hits_total",
			"Reads served from the in-memory cache of recent batches."),
		TailMisses: counter("felix_log_tail_misses_total",
			"Reads that missed the cache of recent batches and used segment files."),
		RegionBytes: counter("felix_log_sendfile_bytes_total",
			"Bytes sent to Kafka consumers directly from the page cache."),
		PageCacheMisses: counter("felix_log_page_cache_misses_total",
			"Reads of segment files that had to wait for the disk."),
		TailBytes: gauge("felix_log_tail_bytes", "Memory used by the cache of recent batches."),
		OpenFiles: gauge("felix_log_open_files", "Segment files that are open."),
		FileOpens: counter("felix_log_file_opens_total", "Segment files opened."),
	}
}
