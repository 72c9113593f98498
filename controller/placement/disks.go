package placement

import (
	"cmp"
	"slices"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// A disk receives replicas up to LowPercent. Once it exceeds CriticalPercent, replicas move away until it is at
// LowPercent.
const (
	LowPercent      = 80
	CriticalPercent = 90
	// UrgentPercent replaces CriticalPercent as the limit for a new replica that writes depend on.
	UrgentPercent = 95
)

// Disk is a broker's report about its data volume.
type Disk struct {
	UsedBytes, TotalBytes int64 // both 0 if unknown
	Full                  bool  // the broker rejects records, perhaps for lack of inodes
	// Largest lists the broker's largest replicas in descending order. None of the others exceeds OtherMaxBytes.
	Largest       []ReplicaSize
	OtherMaxBytes int64
	// DataBytes is the part of UsedBytes that the broker's logs take, and at least 1. It is 0 if it was not reported.
	DataBytes int64
}

// ReplicaSize is the size of the record log of one replica.
type ReplicaSize struct {
	Shard ids.ShardID
	Bytes int64
}

// Level returns the level of a disk whose previous one was current.
func (d *Disk) Level(current metadata.DiskLevel) metadata.DiskLevel {
	switch {
	case d.TotalBytes == 0:
		return current
	case d.used() <= d.limit(LowPercent):
		return metadata.DiskNormal
	case d.used() > d.limit(CriticalPercent), current == metadata.DiskCritical:
		return metadata.DiskCritical
	default:
		return metadata.DiskLow
	}
}

func (d *Disk) used() int64 {
	if d.Full {
		return d.TotalBytes
	}
	return d.UsedBytes
}

func (d *Disk) limit(percent int64) int64 { return d.TotalBytes / 100 * percent }

// Overfull describes a broker that stays above LowPercent, although its replicas should move away.
type Overfull struct {
	Broker ids.BrokerID
	// Largest is the largest replica that stays, and Pinned reports that an operator has placed it.
	Largest ReplicaSize
	Pinned  bool
	// WrongZone reports that a broker has space for it, but that the shard would lose a zone there.
	WrongZone bool
}

// space is a broker's disk after all moves in flight and all moves planned so far.
type space struct {
	Disk
	// arriving and leaving are the bytes that those moves will add and remove.
	arriving, leaving int64
}

func (s *space) isKnown() bool { return s.TotalBytes > 0 }

// peak does not count the replicas that leave, because others may arrive first.
func (s *space) peak() int64 { return s.used() + s.arriving }

func (s *space) exceedsLimit() bool { return s.peak()-s.leaving > s.limit(LowPercent) }

// fraction returns the used part of the disk with a further replica of the given size.
func (s *space) fraction(bytes int64) float64 { return float64(s.peak()+bytes) / float64(s.TotalBytes) }

// fits reports whether b stays within LowPercent with a further replica of the given size, as far as that is known.
func (b *broker) fits(bytes int64) bool {
	hasSpace := !b.space.isKnown() || b.space.staysWithin(LowPercent, bytes)
	return hasSpace && b.DiskLevel == metadata.DiskNormal && !b.unreported
}

func (s *space) staysWithin(percent, bytes int64) bool { return s.peak()+bytes <= s.limit(percent) }

// admits reports whether the disk may take a further replica of the given size, together with all that are to arrive.
func (s *space) admits(percent, bytes int64) bool {
	if !s.isKnown() || s.staysWithin(percent, bytes) {
		return true
	}
	// Other programs have filled the disk of a laptop. Felix could still double its data there, so its writes go on.
	data, free := s.DataBytes+s.arriving+bytes, s.TotalBytes-s.peak()-bytes
	return s.DataBytes > 0 && data < free
}

// hasSpaceFor reports whether a rebuild, a drain or an operator may put a replica of s on b. Writes matter more than a
// spare copy, and a full disk would stop all shards that it has.
func (pl *planner) hasSpaceFor(s shard, b *broker) bool {
	if !s.topic.Durable {
		return true
	}
	if b.unreported { // the size of its disk will be known soon
		return false
	}
	percent := int64(CriticalPercent)
	if pl.isUrgent(s) {
		percent = UrgentPercent
	}
	return b.space.admits(percent, pl.sizeOf(s))
}

// isUrgent reports whether s holds the state of groups, transactions or schemas, or cannot be written without a new
// replica.
func (pl *planner) isUrgent(s shard) bool {
	required := int(s.topic.Config.MinInSyncReplicas)
	if s.topic.UsesQuorum(s.Partition) {
		required = max(required, len(s.Replicas)/2+1)
	}
	writable := 0
	for _, id := range s.Replicas {
		writable += one(!pl.brokers[id].lost && !pl.brokers[id].full)
	}
	return metadata.IsCoordinatorTopic(s.topic.ID) || writable < required
}

// HasSpace reports whether broker b may receive a replica of a shard beside those of the moves in flight, and returns
// the replica's size. The shard must exist.
func HasSpace(m *metadata.Image, c Conditions, id ids.ShardID, b ids.BrokerID) (bytes int64, ok bool) {
	pl := newPlanner(m, c)
	s, _ := pl.shardByID(id)
	return pl.sizeOf(s), pl.hasSpaceFor(s, &pl.brokers[b])
}

// shardByID returns the shard of a reported replica, unless its topic has been deleted.
func (pl *planner) shardByID(id ids.ShardID) (shard, bool) {
	t := pl.image.TopicByID(id.Topic)
	if t == nil || id.Partition < 0 || int(id.Partition) >= len(t.Partitions) {
		return shard{}, false
	}
	return shard{&t.Partitions[id.Partition], t, id.Partition}, true
}

// projectDisks compares the reports with the planned replica sets. A report may predate the end of a move, so the moves
// in flight alone would not show everything that is still to arrive or leave.
func (pl *planner) projectDisks() {
	type replica struct {
		shard  ids.ShardID
		broker ids.BrokerID
	}
	stored := map[replica]int64{}
	for i := range pl.brokers {
		b := &pl.brokers[i]
		for _, r := range b.space.Largest {
			s, exists := pl.shardByID(r.Shard)
			if !exists || !slices.Contains(s.Planned(), b.Broker) {
				b.space.leaving += r.Bytes
			}
			if exists {
				pl.sizes[r.Shard], stored[replica{r.Shard, b.Broker}] = max(pl.sizes[r.Shard], r.Bytes), r.Bytes
			}
		}
	}
	for id, bytes := range pl.sizes {
		s, _ := pl.shardByID(id)
		for _, member := range s.Planned() {
			b := &pl.brokers[member]
			has, listed := stored[replica{id, member}]
			if !listed && slices.Contains(pl.reportedReplicas(s), member) {
				has = b.space.OtherMaxBytes
			}
			b.space.arriving += max(0, bytes-has)
		}
	}
}

// reportedReplicas returns the members of s whose copies were complete before the disks were measured.
func (pl *planner) reportedReplicas(s shard) []ids.BrokerID {
	if t := pl.reported.TopicByID(s.topic.ID); t != nil && int(s.index) < len(t.Partitions) {
		return t.Partitions[s.index].Replicas
	}
	return s.Replicas
}

// projectUnlisted accounts for the moves of a shard that is too small for the reports.
func (pl *planner) projectUnlisted(s shard) {
	if _, listed := pl.sizes[s.topic.Shard(s.index)]; !listed {
		for _, b := range metadata.Subtract(s.Planned(), pl.reportedReplicas(s)) {
			pl.brokers[b].space.arriving += pl.sizeOf(s)
		}
	}
}

// sizeOf returns the size of a replica of s, or an upper limit of it.
func (pl *planner) sizeOf(s shard) int64 {
	if bytes, listed := pl.sizes[s.topic.Shard(s.index)]; listed || !s.topic.Durable {
		return bytes
	}
	// No replica is listed, so each broker that had one when it reported gives a limit. A move may have ended just
	// before or just after the reports, so those brokers are either the current replicas or the earlier ones.
	return max(pl.unlistedLimit(s.Replicas), pl.unlistedLimit(pl.reportedReplicas(s)))
}

// unlistedLimit returns the largest size that a replica can have if all members store it and none has listed it.
func (pl *planner) unlistedLimit(members []ids.BrokerID) int64 {
	limit, known := int64(0), false
	for _, member := range members {
		if d := &pl.brokers[member].space; d.isKnown() && (!known || d.OtherMaxBytes < limit) {
			limit, known = d.OtherMaxBytes, true
		}
	}
	return limit
}

// freeDisks plans the moves away from the brokers whose disks are critical, the fullest first.
func (pl *planner) freeDisks() {
	var critical []*broker
	for i := range pl.brokers {
		if b := &pl.brokers[i]; b.DiskLevel == metadata.DiskCritical && b.space.isKnown() && b.Eligible() {
			critical = append(critical, b)
		}
	}
	slices.SortStableFunc(critical, func(a, b *broker) int {
		return cmp.Compare(b.space.fraction(0), a.space.fraction(0))
	})
	for _, b := range critical {
		pl.freeDisk(b)
	}
}

// freeDisk moves replicas away from b, the largest first, until it is within LowPercent. It stops with the smallest
// replica that was needed, so none of them would fit again, and a rebalance cannot move one back.
func (pl *planner) freeDisk(b *broker) {
	var stays *Overfull
	evict := func(s shard) {
		if !b.space.exceedsLimit() || !slices.Contains(pl.planned(s), b.Broker) {
			return
		}
		if moved, wrongZone := pl.evict(s, b); !moved && stays == nil {
			stays = &Overfull{b.Broker, ReplicaSize{s.topic.Shard(s.index), pl.sizeOf(s)}, s.Pinned(), wrongZone}
		}
	}
	for _, r := range b.space.Largest {
		if s, exists := pl.shardByID(r.Shard); exists {
			evict(s)
		}
	}
	// Small and empty replicas free little, but could not be written on a disk that something else has filled.
	for t := range pl.topics {
		for i := 0; i < len(t.Partitions) && t.Durable && b.space.exceedsLimit(); i++ {
			evict(shard{&t.Partitions[i], t, int32(i)})
		}
	}
	if stays != nil && b.space.exceedsLimit() && b.space.leaving == 0 {
		pl.Overfull = append(pl.Overfull, *stays)
	}
}

// evict replaces from in the planned replica set of s, if that is possible. See Overfull for wrongZone.
func (pl *planner) evict(s shard, from *broker) (moved, wrongZone bool) {
	// A shard with replicas on several full disks may need all their moves to regain a majority that can write.
	mayMove := !s.Moving() || s.MoveReason() == metadata.MoveDisk
	if i, planned := pl.moves[s.Partition]; planned {
		mayMove = pl.Moves[i].Reason == metadata.MoveDisk
	}
	set := pl.planned(s)
	if !mayMove || s.Pinned() || !slices.Contains(s.Replicas, from.Broker) || pl.anyOf(set, (*broker).leaving) ||
		pl.image.Offline(s.topic, s.Partition) != metadata.Online {
		return false, false
	}
	at, bytes := slices.Index(set, from.Broker), pl.sizeOf(s)
	// A shard that cannot be written may also use the space between the two limits. That starts no further moves.
	unwritable := from.full && pl.lacksSpace(set)
	var best *broker
	for i := range pl.brokers {
		b := &pl.brokers[i]
		rescues := unwritable && b.DiskLevel != metadata.DiskCritical && b.space.staysWithin(CriticalPercent, bytes)
		hasSpace := b.space.isKnown() && (b.fits(bytes) || rescues) && !b.filled
		if !hasSpace || !b.Eligible() || slices.Contains(set, b.Broker) || s.HasCopy(b.Broker) ||
			!pl.image.CanHost(b.Node, s.topic.ID) {
			continue
		}
		if pl.losesZone(set, at, b) {
			wrongZone = true
			continue
		}
		if best == nil || cmp.Or(pl.sharingZone(set, at, b)-pl.sharingZone(set, at, best),
			cmp.Compare(b.space.fraction(bytes), best.space.fraction(bytes))) < 0 {
			best = b
		}
	}
	if best == nil {
		return false, wrongZone
	}
	set = slices.Clone(set)
	set[at] = best.Broker
	pl.add(s, set, metadata.MoveDisk)
	return true, false
}

// losesZone reports whether set would span fewer zones with b at position at.
func (pl *planner) losesZone(set []ids.BrokerID, at int, b *broker) bool {
	from := &pl.brokers[set[at]]
	addsZone := func(b *broker) bool { return pl.sharingZone(set, at, b) == 0 }
	return addsZone(from) && (!addsZone(b) || from.Rack != "" && b.Rack == "")
}
