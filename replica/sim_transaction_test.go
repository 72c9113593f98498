package replica

import (
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/recordbatch"
)

// transact appends a batch or a marker for one of three transactional producers.
func (m *logModel) transact(p *simProcess, t *Term) {
	by := recordbatch.Producer{ID: 100 + m.sim.rnd.Int64N(3)}
	for state := range t.r.log.Producers {
		if state.ID == by.ID {
			by.Epoch, by.BaseSequence = state.Epoch, state.LastSequence+1
		}
	}
	if m.sim.chance(55) {
		batch := m.newBatch(nil)
		for i := range batch {
			batch[i].transaction = by.ID
		}
		_, _ = m.append(p, t, batch, &by) // a failed append is not part of the history
		return
	}
	end := log.EndTransaction{ProducerID: by.ID, ProducerEpoch: by.Epoch + int16(by.ID%2), Commit: m.sim.chance(50)}
	at := Position{t.r.Epoch(), t.r.position.End + 1}
	m.written[at] = simRecord{transaction: by.ID, aborted: !end.Commit}
	_, _ = t.Append(log.AppendInput{End: &end})
	t.Commit(false)
	p.wakeSyncer()
}

// commitTransactional updates the model for a record or marker that is about to be added to the history.
func (m *logModel) commitTransactional(r simRecord) {
	if r.key != "" {
		m.open[r.transaction] = append(m.open[r.transaction], m.end())
		return
	}
	for _, off := range m.open[r.transaction] {
		data := &m.committed[off]
		if data.aborted = r.aborted; !r.aborted {
			m.latest[data.key] = max(m.latest[data.key], off)
		}
	}
	delete(m.open, r.transaction)
}

// readCommitted checks the last stable offset, and reads the committed transactions from a random offset.
func (m *logModel) readCommitted(p *simProcess, t *Term) {
	m.checkReplica(p) // the history may not have caught up with p
	b, oldest := t.Bounds(), m.end()
	for _, offsets := range m.open {
		oldest = min(oldest, offsets[0])
		for _, off := range offsets {
			m.require(off < b.Start || off >= b.LastStable, p, "StableTruth: an open transaction is readable")
		}
	}
	m.require(b.HighWatermark < m.end() || b.LastStable >= oldest, p, "StableTruth: an ended transaction blocks readers")
	from := b.Start + ids.Offset(m.sim.rnd.Int64N(int64(b.LastStable-b.Start)+1))
	// A disk fault may have stopped the log.
	chunks, _, _ := t.Reader(ReadOptions{}).ReadCommitted(m.sim.t.Context(), from, 2000, true, nil)
	defer release(chunks)
	_, err := yieldBatches(chunks, from, func(batch []byte) error {
		h, err := recordbatch.ParseHeader(batch)
		if want := m.committed[h.LastOffset()]; h.RecordCount == 0 {
			m.sim.countIf(want.aborted, "aborted and hidden")
			m.require(want.aborted || m.id.Kind == ids.QueueLog, p, "AckedKept: a committed transaction is hidden")
		} else {
			m.require(!want.aborted || h.IsControl(), p, "NoAbortedRead: an aborted record was read")
		}
		return err
	})
	m.sim.must(err)
}
