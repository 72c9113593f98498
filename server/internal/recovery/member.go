package recovery

import (
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/controller/raftstore"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/server/internal/datadir"
)

// isClustered reports whether img, which may be nil, describes a node with a peer listener.
func isClustered(img *metadata.Image) bool {
	return img != nil && slices.ContainsFunc(img.Nodes(), func(n metadata.Node) bool { return n.PeerAddr != "" })
}

// checkMemberRaft classifies the result of loading a cluster member's metadata log. A member never rebuilds that log,
// because the result would differ from the other members' logs. It discards the log and copies the leader's.
func (s *State) checkMemberRaft(img *metadata.Image, stored raftstore.Stored, err error) {
	const remedy = "; it is copied again from the other controllers"
	switch saved := s.catalog.Image; {
	case errors.Is(err, fs.ErrNotExist):
		// A node without the controller role has no log.
		if left, _ := datadir.OwnEntries(s.dir, raftName); len(left) > 0 {
			s.report(log.WouldRepair, raftName, "the metadata log is missing"+remedy)
		}
	case err != nil:
		s.report(log.WouldRepair, raftName, "%v"+remedy, err)
	case stored.Incomplete:
	case saved != nil && saved.ClusterID() != img.ClusterID():
		s.report(log.WouldRefuse, raftName, "the metadata log belongs to cluster %s, but the logs belong to cluster %s",
			img.ClusterID(), saved.ClusterID())
	case saved != nil && saved.Version() > img.Version():
		s.report(log.WouldRepair, raftName, "the metadata log is older than %s"+remedy, catalogName)
	default:
		s.Image = img
	}
}

// prepareMember is Prepare for a member of a cluster.
func (s *State) prepareMember(node string, q quarantine, logger *zap.Logger) error {
	if saved := s.catalog.Image; s.owner == "" && saved != nil {
		// Without its cluster ID, the node could help to found a new cluster.
		m := datadir.Membership{ClusterID: saved.ClusterID(), DirectoryID: rand.Text()}
		if err := datadir.Claim(s.dir, node, m); err != nil {
			return err
		}
	}
	s.logFindings(logger)
	if s.reported(journalName) {
		if err := s.replaceJournal(q); err != nil {
			return fmt.Errorf("replace the journal: %w", err)
		}
		logger.Warn("replaced the journal; the replicas recover from other nodes", zap.String("previous", q.dir))
	}
	if s.reported(redoName) {
		if err := s.replaceRedo(q); err != nil {
			return fmt.Errorf("replace the redo log: %w", err)
		}
		logger.Warn("replaced the damaged redo log; the replicas recover from other nodes", zap.String("previous", q.dir))
	}
	if s.reported(raftName) {
		return q.move(raftName)
	}
	return nil
}

// isReplicated reports whether other nodes may hold copies of a shard. Salvaging such a log would leave gaps that the
// other copies do not have.
func (s *State) isReplicated(id ids.ShardID) bool {
	if !s.member || s.Image == nil {
		return s.member
	}
	p := partitionOf(s.Image, id)
	return p == nil || len(p.Replicas) > 1 || len(p.Target()) > 0
}

// otherCopies names the other nodes that hold a replicated shard.
func (s *State) otherCopies(id ids.ShardID) string {
	var names []string
	if s.Image != nil {
		p := partitionOf(s.Image, id)
		for _, n := range s.Image.Nodes() {
			if p != nil && p.HasCopy(n.Broker) && n.ID != s.owner {
				names = append(names, string(n.ID))
			}
		}
	}
	return cmp.Or(strings.Join(names, " or "), "another node")
}

// planMember plans the steps that replace planMetadata on a member of a cluster.
func (p *Plan) planMember(o Options) error {
	if len(o.Names) > 0 {
		return errors.New("topics cannot be named on a member of a cluster: the controllers hold its metadata")
	}
	if p.state.reported(raftName) {
		p.step("Remove %s/; the next start copies the metadata log from the other controllers.", raftName)
	}
	return nil
}

// applyMember runs before any other step of a member's repair.
func (p *Plan) applyMember() error {
	s := p.state
	if (s.mayLackSyncedRecords() || p.salvagesReplica) && !s.reported(identityName) {
		// The node can no longer detect missing records, so the controller must treat every replica as incomplete.
		if err := s.distrustLogs(); err != nil {
			return err
		}
	}
	if s.reported(raftName) {
		return p.quarantine.move(raftName)
	}
	return nil
}

// distrustLogs makes the next registration report that the node may have lost records.
func (s *State) distrustLogs() error {
	if s.lostLogsWithJournal() {
		return datadir.ForgetDirectory(s.dir)
	}
	if s.mayLackSyncedRecords() {
		return datadir.RecordLostJournal(s.dir)
	}
	return datadir.ForgetIncarnation(s.dir)
}

// lostLogsWithJournal reports whether the journal is unusable and no log exists. Only the journal tells a lost log from
// one that was never written, so the directory is then as good as a new one.
func (s *State) lostLogsWithJournal() bool {
	entries, _ := os.ReadDir(s.path(shardsName)) // an unreadable directory has no usable logs either
	isTopic := func(e fs.DirEntry) bool {
		_, err := ids.ParseTopicID(e.Name())
		return err == nil
	}
	return s.reported(journalName) && !slices.ContainsFunc(entries, isTopic)
}

// CheckRecoverable returns an error unless RecoverQuorum can use this directory.
func (s *State) CheckRecoverable() error {
	switch {
	case !s.member:
		return errors.New("this node is not a member of a cluster: use felix log repair")
	case s.Image == nil || s.owner == "":
		return errors.New("this node has lost its metadata or its identity: use another controller")
	}
	for _, t := range s.Image.Tenants() {
		if len(t.Keys) > 0 && t.Keys[0].Seed == nil {
			return errors.New("this node was not a controller, so its metadata lacks the signing keys: use a controller")
		}
	}
	return nil
}

// RecoverQuorum makes this node the only controller of its cluster, with the newest metadata in the directory. The lost
// members may have committed more, so it skips the leader epochs and producer IDs that they may have issued.
func (s *State) RecoverQuorum(now time.Time) error {
	if err := s.CheckRecoverable(); err != nil {
		return err
	}
	if err := s.keepProtected(); err != nil {
		return err
	}
	img := startLineage(new(usage).advance(s.Image))
	if err := s.installRaft(img, s.owner, newQuarantine(s.dir, now)); err != nil {
		return fmt.Errorf("replace the metadata log: %w", err)
	}
	return nil
}
