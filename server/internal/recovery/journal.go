package recovery

import (
	"slices"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/journal"
	"github.com/felixlog/felix/metadata"
)

// journalVerdict classifies a damaged or missing journal or redo log. Records may then be missing unnoticed, so startup
// continues only if other nodes can supply the records of every shard.
func (s *State) journalVerdict() log.Verdict {
	img := s.catalog.Image
	if !s.member || img == nil {
		return log.WouldRefuse
	}
	self, registered := img.NodeByID(s.owner)
	if !registered {
		return log.WouldRefuse
	}
	for _, t := range img.SortedTopics() {
		for i := range t.Partitions {
			if dependsOn(t, &t.Partitions[i], self.Broker) {
				return log.WouldRefuse
			}
		}
	}
	return log.WouldRepair
}

// dependsOn reports whether b may have the only complete copy of p.
func dependsOn(t *metadata.Topic, p *metadata.Partition, b ids.BrokerID) bool {
	if !t.Durable || !slices.Contains(p.Replicas, b) {
		return false
	}
	unreliable := 0
	for _, r := range p.Replicas {
		if r == b || slices.Contains(p.Recovering(), r) || !t.UsesQuorum(p) && slices.Contains(p.Withdrawn(), r) {
			unreliable++
		}
	}
	return unreliable == len(p.Replicas) || t.UsesQuorum(p) && unreliable > len(p.Replicas)/2
}

// planJournal plans a new journal for a directory that still has logs.
func (p *Plan) planJournal() {
	s := p.state
	p.step("Rebuild the journal. If logs were removed or shortened too, answer no and put them back.\n  Lost: the " +
		"means to notice such missing records, and recent log start offsets, so deleted records may reappear.")
	if !s.member || s.Image == nil {
		return
	}
	present := map[ids.ShardID]bool{}
	for i := range p.report.Shards {
		present[p.report.Shards[i].Shard] = len(p.report.Shards[i].Segments) > 0
	}
	self, _ := s.Image.NodeByID(s.owner)
	for _, t := range s.Image.SortedTopics() {
		for i := range t.Partitions {
			part, id := &t.Partitions[i], t.Shard(int32(i))
			// The controller distrusts a Quorum replica by itself. A Leader shard would go on from a lagging follower.
			hasFollowers := !t.UsesQuorum(part) && len(part.Replicas) > 1
			if hasFollowers && !present[id] && dependsOn(t, part, self.Broker) {
				p.absent = append(p.absent, id)
				p.step("Record %s as missing. It has no files, and no other replica is known to be complete.\n  Even "+
					"if it never had records, it stays offline until you follow felixctl cluster status.", s.Name(id))
			}
		}
	}
}

// replaceJournal gives a member an empty journal. It first forgets the incarnation, so that the controller marks the
// node's replicas as recovering even if a crash interrupts the remaining steps.
func (s *State) replaceJournal(q quarantine) error {
	if err := s.distrustLogs(); err != nil {
		return err
	}
	if err := q.move(journalName); err != nil {
		return err
	}
	j, err := journal.Open(vfs.OS{}, s.path(journalName), journal.Options{MarksUnknown: true})
	if err != nil {
		return err
	}
	if err := j.Close(); err != nil {
		return err
	}
	_, err = Catalog{Image: s.catalog.Image, Journal: j.Synced()}.Save(s.dir)
	return err
}
