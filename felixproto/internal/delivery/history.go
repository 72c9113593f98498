package delivery

import (
	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/ids"
)

// HistoryFeed keeps one client's history token up to date. The client must get a token that covers a record before it
// gets the record, or it would later mistake the record for one that was lost. A nil feed sends nothing. It is not
// safe for concurrent use.
type HistoryFeed struct {
	shard *broker.Shard
	sent  ids.LeaderEpoch
}

// NewHistoryFeed returns a feed and the first token, which the caller sends.
func NewHistoryFeed(shard *broker.Shard) (*HistoryFeed, string) {
	h := shard.Term().History()
	return &HistoryFeed{shard: shard, sent: h.Epoch}, h.Token
}

// stale reports, without blocking, whether there are committed records that the client's token does not cover.
func (f *HistoryFeed) stale() bool { return f != nil && f.shard.Term().CommittedEpoch() > f.sent }

// Update writes a new token if the client needs one for the records committed so far. It may read the log.
func (f *HistoryFeed) Update(write func([]byte) (int, error)) error {
	if !f.stale() {
		return nil
	}
	h := f.shard.Term().History()
	f.sent = h.Epoch
	_, err := write(wire.AppendMessage(nil, &wire.History{Token: h.Token}))
	return err
}
