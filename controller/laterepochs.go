package controller

import (
	"slices"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

const (
	// skippedEpochs is added to a reported epoch. The lost metadata may have issued further epochs, which clients or
	// other replicas still hold. It is well below what felix log recover-quorum skips, so that the lost metadata does
	// not issue the same epochs if an operator brings it back.
	skippedEpochs = 100
	// maxReportedEpoch keeps a wrong report from exhausting a shard's epochs.
	maxReportedEpoch = 1 << 30
)

func reportLaterEpochs(b *metadata.Builder, c metadata.ReportLaterEpochs) (res metadata.Result) {
	e := newPartitionEditor(b)
	res.Items = make([]metadata.ItemResult, len(c.Logs))
	for i, l := range c.Logs {
		res.Items[i].Err = e.edit(l.Shard.Topic, l.Shard.Partition, func(t *metadata.Topic, p *metadata.Partition) error {
			switch {
			case !p.HasCopy(c.Broker) || l.Epoch > maxReportedEpoch:
				return errcode.Newf(errcode.InvalidRequest, "broker %d cannot have epoch %d of the shard", c.Broker, l.Epoch)
			case l.Epoch <= p.Epoch:
				// This is a repeated report, or another replica's came first.
				return errcode.Newf(errcode.FencedEpoch, "the shard has reached epoch %d", l.Epoch)
			}
			p.Epoch = l.Epoch + skippedEpochs
			e.continueFrom(t, p, c.Broker)
			return nil
		})
	}
	e.flush()
	return res
}

// continueFrom starts a term whose fence considers the log of broker b. That log may have committed records that the
// others lack although the metadata calls them intact, and a leader that went on serving would truncate them.
func (e *partitionEditor) continueFrom(t *metadata.Topic, p *metadata.Partition, b ids.BrokerID) {
	switch {
	case p.Leader == ids.NoBroker:
		// The shard awaits a directory, and compares all logs when that returns.
	case p.Leader == b && t.UsesQuorum(p), len(p.Replicas) == 1, !slices.Contains(p.Replicas, b):
		// A leader always considers its own log, and never that of a learner.
		startTerm(p, p.Leader)
	case t.UsesQuorum(p) && e.fenceStopsLeader(t, p) && e.promote(t, p, []ids.BrokerID{b}):
		// Unlike the next case, this one does not make the shard wait for a replica that is down.
	default:
		// The leader may hold a lease, so it must stay. No other replica counts as intact, so the fence waits for b.
		startTerm(p, p.Leader)
		others := without(p.Replicas, b)
		p.SetRecovering(slices.Concat(others, intersect(p.Recovering(), []ids.BrokerID{b})))
		if !t.UsesQuorum(p) {
			p.SetWithdrawn(slices.Concat(without(others, p.Leader), intersect(p.Withdrawn(), []ids.BrokerID{b})))
		}
	}
}

// fenceStopsLeader reports whether the leader of a Quorum shard may be replaced while its lease is valid.
func (e *partitionEditor) fenceStopsLeader(t *metadata.Topic, p *metadata.Partition) bool {
	return e.b.Current().Features().Has(metadata.LeaseFreeReads) && !e.node(p.Leader).ReadsOnLease(t)
}
