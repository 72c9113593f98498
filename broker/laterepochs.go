package broker

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/metadata"
)

var errMetadataOutdated = errors.New("the metadata is older than the log")

// laterEpochError is errMetadataOutdated with the two leader epochs.
type laterEpochError struct{ assigned, found ids.LeaderEpoch }

func (e *laterEpochError) Error() string {
	return fmt.Sprintf("%v: leader epoch %d, but the log has %d", errMetadataOutdated, e.assigned, e.found)
}

func (*laterEpochError) Unwrap() error { return errMetadataOutdated }

// checkLogEpoch returns errMetadataOutdated if l has records from a leader epoch above that of the metadata.
func checkLogEpoch(l *log.Log, epoch ids.LeaderEpoch) error {
	if found := l.Bounds().Epoch; found > epoch {
		return &laterEpochError{assigned: epoch, found: found}
	}
	return nil
}

// laterEpoch returns the epoch of a log that was rejected with errMetadataOutdated.
func (t *Faults) laterEpoch(id ids.ShardID) (_ ids.LeaderEpoch, ok bool) {
	if later, ok := errors.AsType[*laterEpochError](t.openFailures.get(id, time.Time{})); ok {
		return later.found, true
	}
	return ids.NoEpoch, false
}

// AheadOfMetadata reports whether this node's replica of a shard is closed because its log has a later leader epoch
// than the metadata.
func (t *Faults) AheadOfMetadata(id ids.ShardID) bool {
	_, ok := t.laterEpoch(id)
	return ok
}

// reportLaterEpochs asks the controller to skip beyond the epochs of the logs that are ahead of the metadata, and then
// opens those logs.
func (b *Broker) reportLaterEpochs(ctx context.Context, p *proposer) {
	var logs []metadata.LaterEpoch
	for _, f := range b.faults.List() {
		if epoch, ok := b.faults.laterEpoch(f.Shard); ok {
			logs = append(logs, metadata.LaterEpoch{Shard: f.Shard, Epoch: epoch})
		}
	}
	if len(logs) == 0 {
		return
	}
	// The controller may also reach an epoch by itself, but then it issues the log's epoch a second time. So the report
	// is sent without delay, and repeated while its outcome is unknown.
	for i, item := range p.submit(ctx, metadata.ReportLaterEpochs{Broker: b.opts.Self, Logs: logs}) {
		l := logs[i]
		if item.Err == nil {
			b.logger.Warn("the metadata has gone back; the shard continues beyond the leader epoch of its log",
				zap.Stringer("shard", l.Shard), zap.Int32("epoch", int32(l.Epoch)))
		}
		// The manager does not open the log of a shard that has one replica.
		_, _ = b.localShard(l.Shard) // open logs and records a failure
	}
}
