package broker

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs"
	"github.com/felixlog/felix/log"
)

// Fault is a storage problem of one shard that needs an operator, unless other replicas can repair it.
// Transient errors, such as a full disk, are not faults.
type Fault uint8

// Faults in order of increasing severity.
const (
	NoFault       Fault = iota
	FaultDamaged        // the shard serves, but some of its records are corrupt or missing
	FaultReadOnly       // a sync or the latest write failed
	FaultOffline        // the log cannot be opened
)

// String returns the name used in metrics and in the control API.
func (f Fault) String() string { return [...]string{"none", "damaged", "read_only", "offline"}[f] }

// ShardFault pairs a shard with its fault.
type ShardFault struct {
	Shard ids.ShardID
	Fault Fault
}

// faultTable holds the most severe fault of each shard. The zero value is empty.
type faultTable struct {
	mu     sync.RWMutex
	shards map[ids.ShardID]Fault
}

// raise records f as the shard's fault, unless the shard already has a more severe one.
func (t *faultTable) raise(id ids.ShardID, f Fault) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.shards == nil {
		t.shards = map[ids.ShardID]Fault{}
	}
	t.shards[id] = max(t.shards[id], f)
}

var errMetadataOutdated = errors.New("the metadata is older than the log")

// checkLogEpoch returns errMetadataOutdated if l has records from a leader epoch above that of the metadata.
func checkLogEpoch(l *log.Log, epoch ids.LeaderEpoch) error {
	if found := l.Bounds().Epoch; found > epoch {
		return fmt.Errorf("%w: leader epoch %d, but the log has %d", errMetadataOutdated, epoch, found)
	}
	return nil
}

// observeOpen records the result of an attempt to open a shard's log.
func (t *faultTable) observeOpen(id ids.ShardID, err error) {
	if err != nil && !vfs.IsExhausted(err) {
		t.raise(id, FaultOffline)
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if err == nil && t.shards[id] == FaultOffline {
		delete(t.shards, id)
	}
}

func (t *faultTable) remove(id ids.ShardID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.shards, id)
}

func (t *faultTable) removeTopic(topic ids.TopicID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.shards, func(id ids.ShardID, _ Fault) bool { return id.Topic == topic })
}

func (b *Broker) registerFaultMetrics(reg prometheus.Registerer) {
	for fault := FaultDamaged; fault <= FaultOffline; fault++ {
		promauto.With(reg).NewGaugeFunc(prometheus.GaugeOpts{
			Name: "felix_broker_shard_faults", ConstLabels: prometheus.Labels{"fault": fault.String()},
			Help: "Shards that need an operator, by fault: damaged, read_only or offline.",
		}, func() (n float64) {
			for _, f := range b.Faults() {
				if f.Fault == fault {
					n++
				}
			}
			return n
		})
	}
}

// Offline reports whether this node's replica of a shard cannot be opened.
func (b *Broker) Offline(id ids.ShardID) bool {
	b.faults.mu.RLock()
	defer b.faults.mu.RUnlock()
	return b.faults.shards[id] == FaultOffline
}

// Faults returns the faults of this node's shards, sorted by shard.
func (b *Broker) Faults() []ShardFault {
	faults := map[ids.ShardID]Fault{}
	b.faults.mu.RLock()
	maps.Copy(faults, b.faults.shards)
	b.faults.mu.RUnlock()
	for _, s := range b.registry.all() {
		if s.log != nil && s.log.Damaged() {
			faults[s.id] = max(faults[s.id], FaultDamaged)
		}
		if s.log != nil && s.log.WritesFailing() {
			faults[s.id] = max(faults[s.id], FaultReadOnly)
		}
	}
	out := make([]ShardFault, 0, len(faults))
	for id, f := range faults {
		out = append(out, ShardFault{id, f})
	}
	slices.SortFunc(out, func(a, b ShardFault) int {
		return cmp.Or(a.Shard.Topic.Compare(b.Shard.Topic), cmp.Compare(a.Shard.Partition, b.Shard.Partition))
	})
	return out
}

// openMissing tries to open the shards that have synced records but were not found on disk, so that their loss is
// reported at startup instead of at the first request.
func (b *Broker) openMissing() {
	for t := range b.Image().EachTopic {
		for p := range int32(len(t.Partitions)) {
			for id := t.Shard(p); id.Kind.Valid(); id.Kind++ {
				if b.opts.Shared.Journal.Get(id).Mark > 0 {
					_, _ = b.localShard(id) // open logs and records the failure
				}
			}
		}
	}
}

// retryFailedOpens retries the shards that failed to open for a reason that can be fixed while the node runs, such as
// wrong permissions. Kafka clients do not trigger a retry, because they send no requests to an offline shard.
func (b *Broker) retryFailedOpens() {
	for _, id := range b.openFailures.retriable() {
		_, _ = b.localShard(id) // open records the result
	}
}
