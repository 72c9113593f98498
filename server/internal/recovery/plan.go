package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"os"
	"strings"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/journal"
	"github.com/felixlog/felix/metadata"
)

// Options supplies what a repair cannot read from the data directory.
type Options struct {
	// Tenant receives the topics that no metadata describes, and Names optionally names them.
	Tenant string
	Names  map[ids.TopicID]string
	// NodeID is used if no file records the node's ID.
	NodeID ids.NodeID
	// LastCopy limits the repair of logs to the records that it names, even if their shard is replicated.
	LastCopy *LastCopy
	// Now names the quarantine directory.
	Now time.Time
}

// Plan is a repair that has not been applied yet.
type Plan struct {
	// Steps describes each change and what it loses. It is empty if no repair is needed.
	Steps []string
	// Replicated names the damaged shards that the plan leaves alone, because the node rebuilds them from other nodes.
	Replicated []string
	// Missing names the replicated shards whose log has no files. No option makes the plan change them.
	Missing []string
	// Deferred describes the damage that the plan leaves alone because Options.LastCopy does not name it.
	Deferred []string

	state      *State
	quarantine quarantine
	logs       []*log.Salvage
	absent     []ids.ShardID   // the logs that a new journal lists as missing
	image      *metadata.Image // replaces the metadata log if not nil
	report     *log.Report

	salvagesReplica bool // a log of a replicated shard is among logs
	marksProduction bool
}

// step adds the description of one repair step to the plan that is shown to the operator.
func (p *Plan) step(format string, args ...any) {
	p.Steps = append(p.Steps, fmt.Sprintf(format, args...))
}

// Quarantine returns the directory in which Apply keeps the files that it replaces.
func (p *Plan) Quarantine() string { return p.quarantine.dir }

// Plan plans the repair of every finding. report must come from InspectLogs with VerifyAll and cover all logs.
func (s *State) Plan(ctx context.Context, report *log.Report, o Options) (*Plan, error) {
	p := &Plan{state: s, report: report, quarantine: newQuarantine(s.dir, o.Now)}
	s.owner = cmp.Or(s.owner, o.NodeID)
	if s.reported(identityName) && s.member {
		p.step("Remove %s; the next start rewrites it.\n  Lost: the directory's ID, so shards with no other "+
			"complete copy stay offline until you abandon them with felixctl.", identityName)
	} else if s.reported(identityName) {
		p.step("Remove %s; the next start rewrites it. Start as node %s.", identityName, s.owner)
	}
	if s.reported(devKeyName) {
		p.step("Remove %s; the next start creates a new key.\n  Lost: the development tokens issued so far.", devKeyName)
	}
	if s.reported(devCAName) {
		p.step("Remove %s; the next start creates a new CA.\n  Lost: the trust of clients, which need the new file.",
			devCAName)
	}
	if s.lostLogsWithJournal() {
		p.step("Create a new journal. %s/ has no logs either, so answer no if you can put it back.\n  Lost: all records "+
			"that this node had. In a cluster, it counts as a new disk and copies what the other nodes have.", shardsName)
	} else if s.reported(journalName) {
		p.planJournal()
	}
	p.planRedo()
	used := usageOf(report)
	only, err := s.resolveLastCopy(o.LastCopy, report)
	if err != nil {
		return nil, err
	}
	for i := range report.Shards {
		switch r := &report.Shards[i]; {
		case r.Verdict < log.Damaged:
		case only != nil && only.Shard != r.Shard:
			p.Deferred = append(p.Deferred, s.Name(r.Shard))
		case only == nil && s.isReplicated(r.Shard):
			p.Replicated = append(p.Replicated, s.Name(r.Shard))
		default:
			if err := p.planLog(r, used, only); err != nil {
				return nil, fmt.Errorf("%s: %w", s.Name(r.Shard), err)
			}
		}
	}
	if s.member {
		err = p.planMember(o)
	} else {
		err = p.planMetadata(ctx, used, o)
	}
	p.planProductionMark()
	return p, err
}

// planProductionMark keeps a directory whose state is rebuilt from starting in development mode.
func (p *Plan) planProductionMark() {
	s := p.state
	rebuilds := p.image != nil || s.reported(raftName) || s.reported(identityName) || s.reported(journalName)
	if p.marksProduction = rebuilds && len(p.Steps) > 0 && s.mayLackProductionMark(); p.marksProduction {
		p.step("Mark the directory as production data, so that it does not start in development mode.\n" +
			"  If the data needs no protection, delete the file \"production\" in it after the repair.")
	}
}

// planLog plans the repair of one damaged log, and adds its leader epoch and producer IDs to used. only may be nil.
func (p *Plan) planLog(r *log.ShardReport, used *usage, only *LastCopy) error {
	s := p.state
	maxEpoch := ids.LeaderEpoch(math.MaxInt32 / 2)
	if s.Image != nil {
		if part := partitionOf(s.Image, r.Shard); part != nil {
			maxEpoch = part.Epoch
		}
	}
	salvage, err := log.PlanSalvage(vfs.OS{}, r, maxEpoch)
	if err != nil {
		return err
	}
	if !salvage.HasFiles() && s.isReplicated(r.Shard) {
		// A gap up to the old end would outrank a replica that has only some of the records, and hide them. An empty
		// log would count as intact. Only the controller can tell whether the shard needs this replica's records.
		p.Missing = append(p.Missing, s.Name(r.Shard))
		return nil
	}
	if only != nil {
		if err := p.limit(salvage, only); err != nil {
			return err
		}
	}
	p.salvagesReplica = p.salvagesReplica || s.isReplicated(r.Shard)
	if salvage.Epoch > maxEpoch && !s.member && !s.reported(raftName) {
		s.report(log.WouldRefuse, raftName, "the metadata log is older than the log of %s", s.Name(r.Shard))
	}
	p.logs = append(p.logs, salvage)
	used.add(r.Shard, salvage.Epoch, maps.Keys(salvage.ProducerIDs))
	var lost []string
	var count ids.Offset
	for _, l := range salvage.Lost {
		lost = append(lost, fmt.Sprintf("offsets %d to %d", l.Start, l.End-1))
		count += l.End - l.Start
	}
	if salvage.UnknownTail {
		lost = append(lost, fmt.Sprintf("any records from offset %d on", salvage.End))
	}
	text := cmp.Or(strings.Join(lost, ", "), "no records")
	if count > 1 {
		text += fmt.Sprintf(" (%d offsets)", count)
	}
	if len(lost) > 0 && r.Shard.Topic == metadata.GroupsTopicID {
		text += ". These held consumer group state: an affected group returns to its previous commit, if it has one"
	}
	if len(lost) > 0 && r.Shard.Topic == metadata.TransactionsTopicID {
		text += ". These held transaction state: an affected transaction is aborted wherever it is still open"
	}
	if len(lost) > 0 && r.Shard.Topic == metadata.SchemasTopicID {
		text += ". These held schemas: import the missing ones before producers start, or their IDs may be reused"
	}
	if len(lost) > 0 && r.Shard.Kind == ids.QueueLog {
		text += ". These held queue state: a queue group may repeat or skip jobs until you rewind it with felixctl queue seek"
	}
	if len(lost) > 0 && s.isReplicated(r.Shard) {
		text += ".\n  These records may still be on " + s.otherCopies(r.Shard) + ", or in a previous data directory. " +
			"Unless felixctl cluster status has advised this repair, answer no and start the node"
	}
	p.step("Repair %s, keeping every intact batch. Its next offset is %d.\n  Lost: %s.", s.Name(r.Shard),
		salvage.End, text)
	return nil
}

// planMetadata plans a new metadata log if the current one has a finding or lacks partitions that exist on disk.
func (p *Plan) planMetadata(ctx context.Context, used *usage, o Options) error {
	s := p.state
	unknown := unknownLogs(s.Image, p.report)
	for id := range o.Names {
		if unknown[id] == 0 {
			return fmt.Errorf("cannot name topic %s: it is not among the topics to recover", id)
		}
	}
	switch {
	case !s.reported(raftName) && len(unknown) == 0:
		return nil
	case s.Image == nil:
		p.step("Create new metadata, because neither %s/ nor %s is usable.\n  Lost: the cluster ID, tenants, signing "+
			"keys, access rules, quotas, and topics without records.", raftName, catalogName)
	case s.Image != s.catalog.Image:
		p.step("Rewrite the metadata log to match the logs, with higher leader epochs and producer IDs.")
	case !s.reported(journalName) && s.journal.Clean:
		p.step("Rebuild the metadata log from %s (topics: %d). The node stopped cleanly, so nothing is lost unless it "+
			"logged a failure to save that file.", catalogName, s.Image.TopicCount())
	default:
		p.step("Rebuild the metadata log from %s (topics: %d).\n  Lost: any metadata change made just before the node "+
			"crashed.", catalogName, s.Image.TopicCount())
	}
	img, err := p.adopt(ctx, unknown, o)
	if err == nil {
		p.image = used.advance(img)
	}
	return err
}

// Apply carries out the plan.
func (p *Plan) Apply() error {
	s := p.state
	// The volume may be full. Startup recreates the reserve.
	if err := os.RemoveAll(s.path(reserveName)); err != nil {
		return err
	}
	// Mark first, so that an interrupted repair leaves no directory that starts without protection.
	if p.marksProduction {
		if err := s.keepProtected(); err != nil {
			return err
		}
	}
	if s.member {
		if err := p.applyMember(); err != nil {
			return err
		}
	}
	for _, name := range []string{identityName, devKeyName, devCAName, journalName} {
		if s.reported(name) {
			if err := p.quarantine.move(name); err != nil {
				return err
			}
		}
	}
	if p.image != nil {
		if err := s.replaceRaft(p.image, p.quarantine); err != nil {
			return fmt.Errorf("rebuild the metadata log: %w", err)
		}
	}
	j, err := journal.Open(vfs.OS{}, s.path(journalName), journal.Options{MarksUnknown: true})
	if err != nil {
		return err
	}
	if err := errors.Join(p.repairLogs(j), j.Close()); err != nil {
		return err
	}
	if s.reported(catalogName) {
		if err := p.quarantine.move(catalogName); err != nil {
			return err
		}
	}
	img := cmp.Or(p.image, s.Image)
	if s.member {
		img = s.catalog.Image // the end of the metadata log may not be committed
	}
	if img != nil {
		_, err = Catalog{Image: img, Journal: j.Synced()}.Save(s.dir)
	}
	return err
}

func (p *Plan) repairLogs(j *journal.Journal) error {
	// Make the next start unclean, because the repair may lose records.
	j.ConsumeCleanShutdown()
	// The plan assumes that the segments have their entries, and a later replay would overwrite the repairs.
	if err := p.state.releaseRedo(j, p.quarantine); err != nil {
		return fmt.Errorf("replay the redo log: %w", err)
	}
	if old := p.state.journal; j.Fresh() && old != nil {
		for i := range p.report.Shards {
			id := p.report.Shards[i].Shard
			if start := old.Get(id).Start; start > 0 {
				if err := j.SetStart(id, start); err != nil {
					return err
				}
			}
		}
	}
	for _, id := range p.absent {
		// Any mark above zero keeps a log without files from opening as an empty one.
		if err := j.RewindMark(id, journal.Mark{End: 1}); err != nil {
			return err
		}
	}
	for _, salvage := range p.logs {
		if err := salvage.Apply(j, p.quarantine.keep); err != nil {
			return err
		}
	}
	return nil
}
