package replica

import (
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log"
)

// A new leader may commit the records that it inherited only together with an entry of its own epoch. With dense
// offsets (metadata.DenseOffsets), that entry must not use an offset. It is then a marker, which is stored beside the
// log and acts as a record of length zero, like currentEpoch in Zab. It is unrelated to Kafka's transaction markers.
// docs/design/replication.md has the full proof.
//
// A marker with epoch E at position P states that a log at P has all that E's leader inherited, and nothing else.
// It has no effect at any other position: a shorter log would outrank one with committed records, and a longer one has
// its last record's epoch. A change of the log therefore need not erase it.

// markerEpoch returns the epoch of m if m applies to a log at position p, and otherwise 0. No marker has epoch 0,
// because the first leader inherits nothing.
func markerEpoch(m log.Marker, p Position) ids.LeaderEpoch {
	if markerPosition(m) != p {
		return 0
	}
	return m.Epoch
}

func markerPosition(m log.Marker) Position { return Position{m.LastEpoch, m.End} }

func markerAt(p Position, epoch ids.LeaderEpoch) log.Marker {
	return log.Marker{Epoch: epoch, LastEpoch: p.Epoch, End: p.End}
}

// rank orders logs in a fence. It is the log's position, with the epoch of its marker if one applies. It is not the
// position of any record, so log matching must not use it.
func rank(p Position, marker ids.LeaderEpoch) Position {
	if marker > 0 {
		p.Epoch = max(p.Epoch, marker)
	}
	return p
}

func (r *Replica) rank() Position { return rank(r.position, markerEpoch(r.marker, r.position)) }

// ranks holds the rank of each log of a replica.
type ranks [LogsPerShard]Position

// after compares the first log in which two replicas differ. That is a total order, even if each is ahead in one log.
func (a ranks) after(b ranks) bool {
	for k := range a {
		if a[k] != b[k] {
			return a[k].after(b[k])
		}
	}
	return false
}

func (s *shard) ranks() (all ranks) {
	for k, r := range s.logs {
		all[k] = r.rank()
	}
	return all
}

func (l *link) ranks() (all ranks) {
	for k := range l.logs {
		st := &l.logs[k].state
		all[k] = rank(st.Position, st.Marker)
	}
	return all
}

// countedEnd returns the end of the records that a replica contributes to a commit, given the end that it has stored
// and the epoch of the marker at its position.
func (r *Replica) countedEnd(stored ids.Offset, marker ids.LeaderEpoch) ids.Offset {
	// A replica that has stored neither the marker nor a record of this term can be outranked by one that lacks the
	// inherited records. It counts as one short, which fails every comparison with the start of the term.
	if lead := &r.shard.lead; stored == lead.inheritedEnd[r.kind] && marker < lead.marker[r.kind] {
		return stored - 1
	}
	return stored
}

func (r *Replica) ownCountedEnd() ids.Offset {
	return r.countedEnd(r.storedEnd(), markerEpoch(r.marker, r.position))
}

// termMarkers describes the markers of the current term, for Message.Logs.
func (s *shard) termMarkers() (states [LogsPerShard]LogState) {
	for k, r := range s.logs {
		if s.lead.marker[k] > 0 {
			states[k] = LogState{Position: markerPosition(r.wantMarker), Marker: r.wantMarker.Epoch}
		}
	}
	return states
}

// learnMarkers records the markers in a leader's message. A follower stores each when its log gets there.
func (s *shard) learnMarkers(msg *Message) {
	for k, r := range s.logs {
		if st := &msg.Logs[k]; st.Marker > r.wantMarker.Epoch {
			r.wantMarker = markerAt(st.Position, st.Marker)
		}
	}
}

// needsMarker reports whether storing wantMarker would raise the log's rank. Storing it at another position could only
// lower the rank, by replacing a marker that applies.
func (r *Replica) needsMarker() bool {
	epoch := markerEpoch(r.wantMarker, r.position)
	return r.log != nil && epoch > 0 && epoch > r.rank().Epoch
}

// storeMarkers is the job that writes the markers that are due.
func (s *shard) storeMarkers() {
	for _, r := range s.logs {
		if !r.needsMarker() {
			continue
		}
		// A marker must be as durable as the records that it commits.
		commitsTransaction := r.syncEnd > r.highWatermark
		m, sync := r.wantMarker, r.commitOnSync || r.syncRecords > 0 || commitsTransaction
		if err := s.unlocked(func() error { return r.log.SetMarker(m, sync) }); err != nil {
			s.diskFailed("store marker", err)
			return
		}
		r.marker = m
	}
}

// keepRank prepares the truncation of l to end. If that removes all records of an epoch, it stores a marker for the
// epoch. The replica may have counted toward committing the records below end, and must go on outranking logs that lack
// them. It does not require the lock.
func keepRank(l *log.Log, end ids.Offset) error {
	kept := Position{l.StartEpoch(), end}
	if end > l.Bounds().Start { // otherwise the previous record is deleted, and EpochAt does not know its epoch
		kept.Epoch = l.EpochAt(end - 1)
	}
	removed := l.EpochAt(end)
	// An empty log has no committed records to protect, and a log that keeps a record of the epoch keeps its rank.
	if end == 0 || removed <= kept.Epoch {
		return nil
	}
	return l.SetMarker(markerAt(kept, removed), true)
}
