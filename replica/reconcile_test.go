package replica

import (
	"errors"
	"testing"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/journal"
)

// The logs in these tests are written in the notation of scriptLog.

func TestCommonPrefixComparesLeaderEpochs(t *testing.T) {
	empty := Position{Epoch: ids.NoEpoch}
	for _, c := range []struct {
		name, src   string
		other, want Position
		known       bool
	}{
		{"a prefix", "a b | c", Position{0, 1}, Position{0, 1}, true},
		{"an empty log", "a b delete1", empty, empty, true},
		{"a longer epoch", "a b | c", Position{0, 3}, Position{0, 2}, true},
		{"an epoch that the source skipped", "a | | b", Position{1, 3}, Position{0, 1}, true},
		{"an epoch before the source's first", "| a", Position{0, 2}, empty, true},
		{"the last deleted epoch", "a b | c delete2", Position{0, 2}, Position{0, 2}, true},
		{"a skipped epoch after the deleted ones", "a | | b delete1", Position{1, 3}, Position{0, 1}, true},
		{"the epoch of an emptied log", "a b delete2", Position{0, 2}, Position{0, 2}, true},
		{"an earlier deleted epoch", "a | b | c delete2", Position{0, 2}, Position{1, 2}, false},
		{"a source without epochs", "expire5 |", Position{0, 5}, Position{ids.NoEpoch, 5}, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			_, term := scriptLog(t, c.src)
			if got, known := commonPrefix(term.r.log, c.other); got != c.want || known != c.known {
				t.Errorf("got %v, known=%t; want %v, known=%t", got, known, c.want, c.known)
			}
		})
	}
}

func TestTruncateRemovesOnlyUncommittedRecordsAndKeepsTheRank(t *testing.T) {
	marker, rejected := markerAt(Position{0, 1}, 1), log.ErrBelowCommit
	for _, c := range []struct {
		name, log  string
		commit     ids.Offset
		keep       Position
		sparse     bool // the cluster has no dense offsets
		wantEnd    ids.Offset
		wantMarker log.Marker
		wantErr    error
	}{
		{name: "part of an epoch", log: "a | b c", keep: Position{1, 2}, wantEnd: 2},
		{name: "all records", log: "| a", keep: Position{ids.NoEpoch, 0}, wantEnd: 0},
		{name: "an epoch", log: "a | b", commit: 1, keep: Position{0, 1}, wantEnd: 1, wantMarker: marker},
		{name: "an epoch that starts earlier", log: "a | b c", keep: Position{0, 2}, wantEnd: 1, wantMarker: marker},
		{name: "the first epoch", log: "a | b delete1", keep: Position{0, 1}, wantEnd: 1, wantMarker: marker},
		{name: "an epoch without dense offsets", log: "a | b", keep: Position{0, 1}, sparse: true, wantEnd: 1},

		{name: "a committed epoch", log: "a | b", commit: 2, keep: Position{0, 1}, wantEnd: 2, wantErr: rejected},
		{name: "deleted records", log: "a | b c delete2", keep: Position{0, 1}, wantEnd: 3, wantErr: rejected},
		{name: "only deleted records", log: "a | b delete2", keep: Position{0, 2}, wantEnd: 2, wantErr: rejected},
		{name: "compacted records", log: "b c compact", keep: Position{0, 1}, wantEnd: 32, wantErr: rejected},
	} {
		t.Run(c.name, func(t *testing.T) {
			_, term := scriptLog(t, c.log)
			l := term.r.log
			l.SetCommit(c.commit)
			err := truncate(l, c.keep, !c.sparse)
			if end := l.Bounds().End; !errors.Is(err, c.wantErr) || end != c.wantEnd || l.Marker() != c.wantMarker {
				t.Errorf("got %v, end %d and marker %v; want %v, %d and %v",
					err, end, l.Marker(), c.wantErr, c.wantEnd, c.wantMarker)
			}
		})
	}
}

func TestMarkerOfATruncationSurvivesAPowerFailure(t *testing.T) {
	e, term := scriptLog(t, "a | b")
	s := e.sim
	s.must(truncate(term.r.log, Position{0, 1}, true))
	for range 10 {
		view, err := journal.Load(e.leader().disk.CrashImage(s.rnd), "data/journal")
		s.must(err)
		s.require(view.Get(e.id).Marker == markerAt(Position{0, 1}, 1), "a power failure would lower the rank")
	}
}

func TestNextChangeResetsOnlyALogThatCannotBeContinued(t *testing.T) {
	_, term := scriptLog(t, "a | b | c d delete2")
	for _, c := range []struct {
		name string
		dst  LogState
		want MessageType
	}{
		{"a prefix", LogState{Position: Position{2, 3}}, MsgAppend},
		{"a diverging log", LogState{Position: Position{1, 3}}, MsgTruncate},
		{"a diverging log that has rejected a truncation", LogState{Position: Position{1, 3}, Conflict: true}, MsgReset},
		{"a prefix below the start offset", LogState{Position: Position{ids.NoEpoch, 0}}, MsgReset},
		{"a deleted epoch", LogState{Position: Position{0, 3}, Commit: 2}, MsgReset},
		// The rejection of the truncation reveals the conflict. A reset would delete committed records without a trace.
		{"a deleted epoch with later commits", LogState{Position: Position{0, 3}, Commit: 3}, MsgTruncate},
	} {
		var msg Message
		err := term.r.nextChange(term.r.log, &c.dst, &msg)
		if err != nil || msg.Type != c.want || msg.Expect != c.dst.Position {
			t.Errorf("%s: got type %d for %v, %v; want type %d", c.name, msg.Type, msg.Expect, err, c.want)
		}
		msg.Transfer.Release()
	}
}

func TestNextChangeOfALogWithoutFiles(t *testing.T) {
	for dst, want := range map[Position]MessageType{{ids.NoEpoch, 0}: MsgProbe, {0, 1}: MsgTruncate} {
		var msg Message
		if err := new(Replica).nextChange(nil, &LogState{Position: dst}, &msg); err != nil || msg.Type != want {
			t.Errorf("for a log at %v, got type %d, %v; want type %d", dst, msg.Type, err, want)
		}
	}
}

func TestResetAfterAMissedTombstoneReleasesTheRecordsThatWereRead(t *testing.T) {
	e, term := scriptLog(t, "a b c restart")
	r, shared := term.r, e.leader().shared
	next := func(want MessageType) (idleBytes int64) {
		var msg Message
		e.sim.must(r.nextChange(r.log, &LogState{Position: Position{0, 1}}, &msg))
		e.sim.require(msg.Type == want, "the change has the wrong type")
		msg.Transfer.Release()
		return shared.Pool.IdleBytes()
	}
	var transfers [3]log.Transfer // leave enough idle buffers that a lost one is not replaced by a new one
	for i := range transfers {
		transfers[i], _ = r.log.ReadTransfer(1, 300)
	}
	for i := range transfers {
		transfers[i].Release()
	}
	before := next(MsgAppend)
	e.sim.must(shared.Journal.SetPurgedEnd(e.id, 2))
	e.sim.require(next(MsgReset) == before, "a buffer did not return to the pool")
}
