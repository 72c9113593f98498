package replica

import (
	"cmp"
	"sync/atomic"
	"time"
)

// copyBucket is a token bucket for the records sent to learners and replaced replicas. Tick refills it. A message may
// overdraw it, and later ticks repay the debt.
type copyBucket struct {
	rate, tokens atomic.Int64 // in bytes; a rate of 0 means no limit
}

// exhausted ignores a debt once the limit is lifted, because refill would then repay only one byte per tick.
func (b *copyBucket) exhausted() bool { return b.rate.Load() > 0 && b.tokens.Load() <= 0 }

func (b *copyBucket) spend(bytes int) {
	if b.rate.Load() > 0 {
		b.tokens.Add(-int64(bytes))
	}
}

// refill adds the tokens of one tick. Unused ones expire, so an idle period does not permit a burst.
func (b *copyBucket) refill() {
	perTick := max(1, b.rate.Load()/int64(time.Second/TickInterval))
	b.tokens.Add(perTick - max(0, b.tokens.Load()))
}

// updateCopyRates applies the throttles in the image.
func (m *Manager) updateCopyRates() {
	img := m.image.Load()
	for _, n := range img.Nodes() {
		if n.Broker == m.opts.Self {
			m.copies.rate.Store(cmp.Or(n.SendRate, img.MoveControl().BytesPerSecond, m.opts.MoveBytesPerSecond))
		} else {
			m.peer(n.Broker).copies.rate.Store(n.ReceiveRate)
		}
	}
}

func (m *Manager) refillCopyBuckets() {
	m.copies.refill()
	m.mu.RLock()
	defer m.mu.RUnlock()
	for _, p := range m.peers {
		p.copies.refill()
	}
}

// copying reports whether the follower is receiving a full copy that no write waits for. Only such a copy is throttled.
func (l *link) copying() bool {
	if !l.member {
		return true
	}
	if !l.replaced || !l.lag.lagging {
		return false
	}
	s, need := l.shard, 1
	if s.rule.needsMajority() {
		need = s.majority()
	}
	if t := s.m.image.Load().TopicByID(s.id.Topic); t != nil {
		need = max(need, int(t.Config.MinInSyncReplicas))
	}
	return 1+s.countFollowers(func(o *link) bool { return o.replicating() && !o.lag.lagging }) >= need
}

// throttled reports whether records for the follower must wait for a later tick.
func (l *link) throttled() bool {
	if !l.copying() {
		return false
	}
	m := l.shard.m
	// Pausing the moves must not leave a shard with too few copies.
	paused := !l.member && m.image.Load().MoveControl().CopiesPaused
	return paused || m.copies.exhausted() || l.peer.copies.exhausted()
}

// chargeCopy records that bytes were sent to the follower.
func (l *link) chargeCopy(bytes int) {
	if m := l.shard.m; l.copying() {
		m.copies.spend(bytes)
		l.peer.copies.spend(bytes)
		m.copiedBytes.Add(int64(bytes))
	}
}

// CopiedBytes returns the number of bytes that this node has sent subject to the throttles.
func (m *Manager) CopiedBytes() int64 { return m.copiedBytes.Load() }
