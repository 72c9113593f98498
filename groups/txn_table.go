package groups

import (
	"cmp"
	"encoding/binary"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/replica/projection"
)

// txnOverhead estimates the bytes of a txnProducer or a txnOffset, with their map entries.
const txnOverhead = 256

// txnTable holds the offsets of a shard's open transactions. It runs ahead of the log.
type txnTable struct {
	offsets   map[Key]map[TopicPartition][]txnOffset // in log order, at most one per producer
	producers map[int64]*txnProducer
	markers   uint64 // the number of markers in this term
	forgotten uint64 // the highest lastMarker of an expired producer
}

type txnOffset struct {
	offset
	producer int64
}

// txnProducer is a producer with an open transaction or a recent marker.
type txnProducer struct {
	epoch            int16
	coordinatorEpoch int32
	account          account    // of its latest commit; has no user after a load
	bytes            int64      // charged to account.offsets
	groups           []Key      // of the open transaction; empty if there is none
	newGroups        []Key      // those that did not exist at one of its commits; charged to account.groups
	offsets          int        // the number of its entries in txnTable.offsets
	start            ids.Offset // identifies the open transaction within this term

	lastMarker uint64 // the value of txnTable.markers after its latest marker
	serial     int64  // of that marker
	endedAt    time.Time
}

func newTxnTable() txnTable {
	return txnTable{offsets: map[Key]map[TopicPartition][]txnOffset{}, producers: map[int64]*txnProducer{}}
}

// partitions returns the partitions for which a group has transactional offsets, sorted.
func (t *txnTable) partitions(k Key) []TopicPartition {
	return slices.SortedFunc(maps.Keys(t.offsets[k]), func(a, b TopicPartition) int {
		return cmp.Or(a.Topic.Compare(b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
}

// find returns the index of a producer's offset, or -1.
func (t *txnTable) find(k Key, tp TopicPartition, producer int64) int {
	return slices.IndexFunc(t.offsets[k][tp], func(o txnOffset) bool { return o.producer == producer })
}

func txnOffsetCost(k Key, metadata string) int64 {
	return int64(txnOverhead + len(k.Group) + len(metadata))
}

func (p *txnProducer) charge(n int64) {
	p.bytes += n
	p.account.offsets.Charge(n)
}

// setAccount moves p's charges to a.
func (p *txnProducer) setAccount(a account) {
	p.account.offsets.Move(a.offsets, p.bytes)
	p.account.groups.Move(a.groups, int64(len(p.newGroups)))
	p.account = a
}

// addGroup adds k to the open transaction, and reserves what its commit needs to create that group. A commit cannot be
// rejected.
func (p *txnProducer) addGroup(k Key, exists bool) {
	if !slices.Contains(p.groups, k) {
		p.groups = append(p.groups, k)
		p.charge(groupCost(k))
	}
	// The group may have been deleted since it was added.
	if !exists && !slices.Contains(p.newGroups, k) {
		p.newGroups = append(p.newGroups, k)
		p.account.groups.Charge(1)
	}
}

func (p *txnProducer) releaseGroups() {
	for _, k := range p.groups {
		p.charge(-groupCost(k))
	}
	p.account.groups.Release(int64(len(p.newGroups)))
	p.groups, p.newGroups = nil, nil
}

// release returns the memory of all producers.
func (t *txnTable) release() {
	for _, p := range t.producers {
		p.releaseGroups()
		p.charge(-p.bytes)
	}
}

// txnProducerLocked returns a producer, creating it if necessary.
func (s *shard) txnProducerLocked(id int64) *txnProducer {
	p := s.txns.producers[id]
	if p == nil {
		// A marker names no tenant. The transaction coordinator charges the user for it as well.
		p = &txnProducer{account: account{offsets: s.c.opts.OffsetMemory}}
		s.txns.producers[id] = p
		p.charge(txnOverhead)
	}
	return p
}

// setTxnOffsetLocked stores o, whose record has offset at, in memory.
func (s *shard) setTxnOffsetLocked(k Key, tp TopicPartition, o txnOffset, at ids.Offset) {
	s.unsetTxnOffsetLocked(k, tp, o.producer)
	if s.txns.offsets[k] == nil {
		s.txns.offsets[k] = map[TopicPartition][]txnOffset{}
	}
	s.txns.offsets[k][tp] = append(s.txns.offsets[k][tp], o)
	p := s.txnProducerLocked(o.producer)
	p.charge(txnOffsetCost(k, o.metadata()))
	if p.offsets++; p.offsets == 1 {
		p.start = at
	}
	p.addGroup(k, s.findLocked(k) != nil)
}

// unsetTxnOffsetLocked removes a producer's offset from memory, if it exists.
func (s *shard) unsetTxnOffsetLocked(k Key, tp TopicPartition, producer int64) {
	i := s.txns.find(k, tp, producer)
	if i < 0 {
		return
	}
	offsets, p := s.txns.offsets[k], s.txns.producers[producer]
	p.charge(-txnOffsetCost(k, offsets[tp][i].metadata()))
	if offsets[tp] = slices.Delete(offsets[tp], i, i+1); len(offsets[tp]) == 0 {
		delete(offsets, tp)
	}
	if len(offsets) == 0 {
		delete(s.txns.offsets, k)
	}
	if p.offsets--; p.offsets == 0 {
		p.releaseGroups()
	}
}

// putTxnRecordLocked queues the record of a transactional offset, or a tombstone if value is nil.
func (s *shard) putTxnRecordLocked(k Key, tp TopicPartition, producer int64, value []byte) ids.Offset {
	s.key = appendTxnOffsetKey(s.key[:0], k, tp.Topic, tp.Partition, producer)
	at := s.tx.Put(s.key, value)
	s.tx.ReloadIfRejected()
	s.tx.MarkTransactionState()
	return at
}

func (s *shard) deleteTxnOffsetLocked(k Key, tp TopicPartition, producer int64) {
	s.unsetTxnOffsetLocked(k, tp, producer)
	s.putTxnRecordLocked(k, tp, producer, nil)
}

// supersedeLocked deletes a partition's transactional offsets, so that their commit cannot undo a later change.
func (s *shard) supersedeLocked(k Key, tp TopicPartition) {
	for len(s.txns.offsets[k][tp]) > 0 {
		s.deleteTxnOffsetLocked(k, tp, s.txns.offsets[k][tp][0].producer)
	}
}

func appendTxnOffsetValue(dst []byte, p *txnProducer, o *offset) []byte {
	dst = binary.AppendVarint(append(dst, valueVersion), int64(p.epoch))
	return appendOffsetValue(binary.AppendVarint(dst, int64(p.coordinatorEpoch)), o)
}

func parseTxnOffsetValue(b []byte) (producerEpoch int16, coordinatorEpoch int32, o offset, _ error) {
	r := decoder{b: b}
	if err := r.version(); err != nil {
		return 0, 0, o, err
	}
	epoch, coordinatorEpoch := r.int32(), r.int32()
	o, err := parseOffsetValue(r.b)
	if err != nil || r.bad || epoch < 0 || epoch > math.MaxInt16 {
		return 0, 0, o, cmp.Or(err, errBadRecord)
	}
	return int16(epoch), coordinatorEpoch, o, nil
}

// applyTxnOffset loads the record of a transactional offset. It does nothing after the replay.
func (s *shard) applyTxnOffset(tx *projection.Tx, k recordKey, record *projection.Record) error {
	if tx != nil {
		return nil
	}
	key, err := parseGroupID(k.groupID)
	if err != nil {
		return err
	}
	tp := TopicPartition{Topic: k.topic, Partition: k.partition}
	if record.Value == nil {
		s.unsetTxnOffsetLocked(key, tp, k.producer)
		return nil
	}
	epoch, coordinatorEpoch, o, err := parseTxnOffsetValue(record.Value)
	if err != nil {
		return err
	}
	p := s.txnProducerLocked(k.producer)
	p.epoch, p.coordinatorEpoch = epoch, coordinatorEpoch
	p.setAccount(s.c.accountOf(key, ""))
	s.setTxnOffsetLocked(key, tp, txnOffset{o, k.producer}, record.Offset)
	return nil
}
