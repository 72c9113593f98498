package raftstore

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/hashicorp/raft"
	"go.uber.org/zap"

	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// Raft assumes that a leader has every committed entry. That is false if a member that was restored from an old copy
// has voted for one that was away. The library would then overwrite the only copy of those entries. This file checks
// each request of a leader first, and stops the member instead.

// contradictedName is an empty file that keeps a contradicted member stopped. Otherwise a service manager would restart
// it until the leader has compacted the entries that reveal the contradiction.
const contradictedName = "raft.contradicted"

// ErrContradicted means that the leader's log lacks changes that this member has applied. The leader recognizes the
// text in a response.
var ErrContradicted = errors.New("the metadata leader contradicts changes that this node has applied")

var errOldSnapshot = errors.New("raftstore: the snapshot is older than the metadata that this member has applied")

// withRemedy adds the likely cause and the remedy to an ErrContradicted.
func (s *Store) withRemedy(err error) error {
	return fmt.Errorf("%w. The metadata has gone back on some controllers, as after one was restored from an old copy. "+
		"This node has kept its log, so do not delete %s. Stop all nodes, run felix log recover-quorum on the controller "+
		"that has the changes you need, move raft/ aside on the others, and start all nodes; "+
		`see "Metadata differs" in docs/guides/recovery.md`, err, s.opts.Dir)
}

// checkNotContradicted returns ErrContradicted if an earlier run has stopped with it.
func (s *Store) checkNotContradicted() error {
	switch _, err := os.Stat(filepath.Join(s.opts.Dir, contradictedName)); {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return fmt.Errorf("raftstore: %w", err)
	}
	return s.withRemedy(ErrContradicted)
}

// stopContradicted stops the member permanently, also for later runs.
func (s *Store) stopContradicted(cause error) {
	err := s.withRemedy(cause)
	if markErr := os.WriteFile(filepath.Join(s.opts.Dir, contradictedName), nil, 0o600); markErr != nil {
		err = errors.Join(err, markErr)
	} else {
		err = errors.Join(err, syncFile(s.opts.Dir))
	}
	s.fail(err)
	if s.opts.OnContradicted != nil {
		s.opts.OnContradicted(err)
	}
}

// applied returns the newest metadata that this member is known to have applied from its log, or nil.
func (s *Store) applied() *metadata.Image {
	// After a restart, raft applies nothing beyond its snapshot until a leader has told it what is committed.
	now, before := imageOf(s.fsm.machine), s.appliedBefore.Load()
	if now == nil || before != nil && before.Version() > now.Version() {
		return before
	}
	return now
}

// imageOf returns a state machine's metadata, or nil if it is not a controller's.
func imageOf(machine controller.Machine) *metadata.Image {
	if m, ok := machine.(interface{ Image() *metadata.Image }); ok {
		return m.Image()
	}
	return nil
}

// checkHistory returns ErrContradicted if a request shows that its sender lacks an entry that this member has applied.
// It may replace rpc.Reader.
func (s *Store) checkHistory(rpc *raft.RPC) error {
	if err := s.leaderBehind.Load(); err != nil {
		return *err
	}
	applied := s.applied()
	if applied == nil {
		return nil
	}
	// A deposed leader may have entries that were never committed, and raft rejects its requests. The term is read last,
	// so that it is at least the one in which the applied entries were committed.
	switch r := rpc.Command.(type) {
	case *raft.AppendEntriesRequest:
		if r.Term >= s.raft.CurrentTerm() {
			return s.checkEntries(r, applied.Version())
		}
	case *raft.InstallSnapshotRequest:
		if r.Term >= s.raft.CurrentTerm() {
			return s.checkSnapshot(r, rpc, applied)
		}
	}
	return nil
}

// checkEntries compares the entries of a request with this member's.
func (s *Store) checkEntries(r *raft.AppendEntriesRequest, applied uint64) error {
	if r.PrevLogEntry == 0 && len(r.Entries) == 0 {
		return nil // a heartbeat must not wait for the disk
	}
	if err := s.checkTerm(r.PrevLogEntry, r.PrevLogTerm, applied); err != nil {
		if r.PrevLogEntry <= s.raft.AppliedIndex() {
			return err
		}
		// Raft rejects this request and changes nothing. The leader goes back until it finds the first entry that differs.
		s.conflict.Store(&err)
		return nil
	}
	for _, e := range r.Entries {
		if err := s.checkTerm(e.Index, e.Term, applied); err != nil {
			if !s.mayGiveUp(e.Index) {
				return err
			}
			s.logger.Warn("the metadata has gone back, but has lost only changes of leaders and of the nodes' liveness",
				zap.Uint64("from_entry", e.Index))
			s.appliedBefore.Store(nil)
			s.conflict.Store(nil)
			return nil
		}
		// A restored member has forgotten its votes, so two leaders may have had the same term. Raft would take their
		// entries for equal, and with them all earlier ones.
		var own raft.Log
		sameTerm := s.logs.GetLog(e.Index, &own) == nil && own.Term == e.Term
		if sameTerm && (own.Type != e.Type || !bytes.Equal(own.Data, e.Data)) {
			return fmt.Errorf("%w: its entry %d has other contents", ErrContradicted, e.Index)
		}
	}
	return nil
}

// mayGiveUp reports whether the leader may replace the entries from index on, although an earlier run has applied some.
// Every restart and failover adds such entries, so a rolled-back volume would otherwise always need an operator.
func (s *Store) mayGiveUp(index uint64) bool {
	current, passed := imageOf(s.fsm.machine), s.raft.AppliedIndex()
	if current == nil || index <= passed {
		return false // the state machine cannot take an entry back
	}
	var kept *metadata.Image
	all, err := controller.Replay(func(m controller.Machine) (err error) {
		if current.Version() > 0 {
			err = m.Restore(bytes.NewReader(controller.EncodeSnapshot(current)))
		}
		// The whole log counts, because the catalog may lack the last entries that were applied.
		for i := current.Version() + 1; i <= s.raft.LastIndex() && err == nil; i++ {
			if i == index {
				kept = imageOf(m)
			}
			var e raft.Log
			if err = s.logs.GetLog(i, &e); err == nil && e.Type == raft.LogCommand {
				_, err = m.Apply(i, e.Data)
			}
		}
		return err
	})
	return err == nil && kept != nil && controller.DiffersOnlyInLeadership(kept, all)
}

// checkTerm returns ErrContradicted if this member has applied an entry at index that cannot be from the given term.
func (s *Store) checkTerm(index, term, applied uint64) error {
	if index == 0 || index > applied {
		return nil // a later entry may never have been committed, so the leader may replace it
	}
	var own raft.Log
	var differs bool
	switch err := s.entries.GetLog(index, &own); {
	case err == nil:
		differs = own.Term != term
	case errors.Is(err, raft.ErrLogNotFound):
		// Terms never decrease along a log, so no entry in a snapshot has a later term than its last.
		snapshotTerm, err := strconv.ParseUint(s.raft.Stats()["last_snapshot_term"], 10, 64)
		differs = err == nil && index <= lastSnapshotIndex(s.raft) && term > snapshotTerm
	default:
		return err
	}
	if differs {
		return fmt.Errorf("%w: its entry %d is from another term, %d", ErrContradicted, index, term)
	}
	return nil
}

// checkSnapshot checks a snapshot, which would replace the whole log.
func (s *Store) checkSnapshot(r *raft.InstallSnapshotRequest, rpc *raft.RPC, applied *metadata.Image) error {
	if err := s.checkTerm(r.LastLogIndex, r.LastLogTerm, applied.Version()); err != nil {
		return err
	}
	if conflict := s.conflict.Load(); conflict != nil {
		return *conflict
	}
	if r.LastLogIndex < applied.Version() {
		// This may be a delayed request, so it proves nothing. But it would take back applied entries.
		return errOldSnapshot
	}
	if applied.Version() == 0 {
		return nil
	}
	// The leader no longer has the entries to compare, so only the resulting metadata can reveal a loss.
	data, err := io.ReadAll(rpc.Reader) // raft limits the reader to the snapshot's size
	if err != nil {
		return err
	}
	rpc.Reader = bytes.NewReader(data)
	next, err := controller.DecodeSnapshot(data, nil)
	if err != nil {
		return nil //nolint:nilerr // raft and the state machine report an incomplete or unsupported snapshot
	}
	if lost := next.Lacks(applied); lost != "" {
		return fmt.Errorf("%w: its snapshot lacks %s", ErrContradicted, lost)
	}
	return nil
}

// sendEntries sends a request that is not a heartbeat. Until the member has accepted one, it first sends the preceding
// entry, of which the request has only the term, so that the member can compare the contents. That is an ordinary
// request too, and raft need not learn its result.
func (t *transport) sendEntries(
	id raft.ServerID, target raft.ServerAddress, req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) (err error) {
	if term, _ := t.matched.Load(id); term != req.Term && req.PrevLogEntry > 1 {
		var before, previous raft.Log
		if t.s.logs.GetLog(req.PrevLogEntry-1, &before) == nil && t.s.logs.GetLog(req.PrevLogEntry, &previous) == nil &&
			t.s.leads(req.Term) { // in a later term, those entries might be another leader's
			probe := *req
			probe.PrevLogEntry, probe.PrevLogTerm, probe.Entries = before.Index, before.Term, []*raft.Log{&previous}
			probe.LeaderCommitIndex = 0 // raft would apply the member's later entries, which nothing has checked
			err = t.network.AppendEntries(id, target, &probe, new(raft.AppendEntriesResponse))
		}
	}
	if err == nil {
		err = t.network.AppendEntries(id, target, req, resp)
	}
	if err == nil && resp.Success {
		t.matched.Store(id, req.Term)
	} else {
		t.matched.Delete(id)
	}
	t.observeResponse(id, err)
	return err
}

// observeResponse records whether a member has stopped because this leader contradicts it. Only a request with
// entries or a snapshot can show that it has not.
func (t *transport) observeResponse(id raft.ServerID, err error) {
	if err == nil {
		t.contradicted.Delete(id)
	} else if strings.Contains(err.Error(), ErrContradicted.Error()) { // raft transmits only the text of an error
		t.contradicted.Store(id, true)
	}
}

// Contradicted returns the members that have stopped because this one contradicted them as the leader. It knows of
// none from before this process started.
func (s *Store) Contradicted() (members []ids.NodeID) {
	for _, m := range s.Members() {
		if _, ok := s.transport.contradicted.Load(raft.ServerID(m.ID)); ok {
			members = append(members, m.ID)
		}
	}
	return members
}
