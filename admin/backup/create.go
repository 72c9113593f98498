package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/singleflight"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/units"
	"github.com/felixlog/felix/internal/vfs"
)

const (
	// maxAttempts limits how often the copy of one log starts over.
	maxAttempts = 10
	// maxCuts is higher, because one log can spoil a cut for all, and the next one has few records to copy.
	maxCuts = 30
	// A copy keeps records that the cluster later compacts. It is replaced once it is this many times the log's size.
	maxGrowth = 3
	// abandonTimeout limits the last checkpoint and the cleanup after a failure or an interrupt.
	abandonTimeout = 30 * time.Second
)

var errOutdated = errors.New("retention or compaction deletes records faster than they are copied: " +
	"raise the topic's retention, or use a faster link or location")

var errTooLarge = fmt.Errorf("a backup can hold at most %d TiB of records, in a manifest and objects of at most %d "+
	"GiB: lower the retention of the largest topics, or copy them with a mirror instead", MaxBytes>>40, MaxObjectBytes>>30)

// creation is one run of Create.
type creation struct {
	*Repository
	source   Source
	id       string
	previous map[LogID]Log     // intact copies in the previous backup, or in a checkpoint
	names    map[string]string // see Catalog.Names

	checkpoints *checkpointer
	uploads     singleflight.Group
	uploaded    sync.Map // has the name of each stored object
}

// Create takes a backup. Unless full is set, it copies only the records that the newest backup lacks. If an earlier
// call has failed or was interrupted, it continues from that one's last checkpoint.
func (r *Repository) Create(ctx context.Context, source Source, now time.Time, full bool) (*Manifest, error) {
	c := &creation{Repository: r, source: source, id: newID(now), previous: map[LogID]Log{}, names: map[string]string{}}
	parent, err := r.newest(ctx)
	if err != nil {
		return nil, err
	}
	if parent >= c.id {
		return nil, fmt.Errorf("backup %s is dated in the future: check this machine's clock", parent)
	}
	catalog, _, err := c.metadata(ctx)
	if err != nil {
		return nil, err
	}
	if catalog.TieredBytes > MaxBytes {
		return nil, errTooLarge // now, and not after days of copying
	}
	if err := c.loadCopies(ctx, parent, catalog.ClusterID, full); err != nil {
		return nil, err
	}
	m, err := c.copyWithCheckpoints(ctx, catalog)
	var sealed []byte
	if err == nil {
		sealed, err = seal(m, MaxObjectBytes)
	}
	if err != nil {
		return nil, c.abandon(ctx, err, true)
	}
	if err := c.commit(ctx, m, sealed, parent); err != nil {
		// The write of the manifest may still take effect, so all objects must stay.
		return nil, c.abandon(ctx, err, false)
	}
	c.checkpoints.deleteLatest(ctx)
	return m, nil
}

// loadCopies finds the copies that this backup can extend.
func (c *creation) loadCopies(ctx context.Context, parent, clusterID string, full bool) error {
	stored, err := c.Store.List(ctx, dataDir)
	if err != nil {
		return fmt.Errorf("list the objects of earlier backups: %w", err)
	}
	full = full || parent == ""
	if !full {
		m, err := c.loadParent(ctx, parent, clusterID)
		if err != nil {
			return err
		}
		maps.Copy(c.previous, extendable(m.Logs, stored))
	}
	c.checkpoints = &checkpointer{
		repo: c.Repository, id: c.id, header: checkpoint{Version: checkpointVersion, ClusterID: clusterID, Full: full},
		listed: map[string]bool{}, logs: map[LogID]Log{},
	}
	unfinished, id, err := c.findCheckpoint(ctx, stored, parent, clusterID, full)
	if unfinished == nil {
		return err
	}
	// Each checkpoint includes the one that it continues, so that a series of interrupted backups ends at some point.
	c.checkpoints.logs = extendable(unfinished.Logs, stored)
	var bytes int64
	for _, l := range c.checkpoints.logs {
		c.previous[l.ID], bytes = l, bytes+l.Bytes()
	}
	c.Progress.Notify(fmt.Sprintf("continuing the unfinished backup %s, which has %s", id, units.FormatBytes(bytes)))
	return nil
}

func (c *creation) loadParent(ctx context.Context, id, clusterID string) (*Manifest, error) {
	m, err := c.Load(ctx, id)
	switch {
	case errors.Is(err, errIncompatible):
		return nil, fmt.Errorf("%w; use a new location", err)
	case IsDamaged(err):
		return nil, fmt.Errorf("%w; use --full for a backup that does not depend on it", err)
	case err != nil:
		return nil, err
	case m.ClusterID != clusterID:
		return nil, fmt.Errorf("the location has the backups of another cluster: backup %s is of cluster %s, not %s. "+
			"If this cluster was restored from there, use --full. Otherwise restore that backup, or use another "+
			"location, because felixctl backup prune would delete it", id, m.ClusterID, clusterID)
	}
	return m, nil
}

// extendable returns those copies that a new backup can build on.
func extendable(logs []Log, stored inventory) map[LogID]Log {
	copies := map[LogID]Log{}
	for _, l := range logs {
		damaged := slices.ContainsFunc(l.Chunks, func(k Chunk) bool { return !stored.has(k.Object) })
		// Like the chunks, the producer state at the local start can be carried over into the next backup.
		damaged = damaged || l.IsTiered() && !stored.has(l.Local.Producers)
		if !damaged && l.Tail != (Tail{}) { // without a tail, the copy cannot be compared with the log
			copies[l.ID] = l
		}
	}
	return copies
}

// copyWithCheckpoints is copyCluster with periodic checkpoints, for the case that the process is killed.
func (c *creation) copyWithCheckpoints(ctx context.Context, first Catalog) (*Manifest, error) {
	var saving sync.WaitGroup
	defer saving.Wait()
	saveCtx, stop := context.WithCancel(ctx)
	defer stop()
	saving.Go(func() { c.checkpoints.run(saveCtx) })
	return c.copyCluster(ctx, first)
}

// abandon saves the progress of a backup that has failed with cause, and returns the error for the user. If discard is
// set, it also deletes the objects that the next backup cannot use.
func (c *creation) abandon(ctx context.Context, cause error, discard bool) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), abandonTimeout)
	defer cancel()
	// Without a new checkpoint, discard frees the newest objects. The volume may also have a node's own data.
	isFull := vfs.IsDiskFull(cause)
	if !isFull {
		_ = c.checkpoints.save(ctx) // otherwise the previous checkpoint applies
	}
	if discard {
		if err := c.discard(ctx); err != nil {
			cause = fmt.Errorf("%w; unused objects may remain in %s", cause, dataDir+c.id)
		}
	}
	if c.checkpoints.latest != "" && isFull {
		return fmt.Errorf("%w; add space so that the next backup can continue this one, or delete %s while no backup runs",
			cause, dataDir+c.id)
	} else if c.checkpoints.latest != "" {
		return fmt.Errorf("%w; the next backup continues with what this one has copied", cause)
	}
	return cause
}

// discard deletes the objects of a failed backup that are in none of its checkpoints. Prune keeps them until a later
// backup completes, which cannot happen if they have filled the location.
func (c *creation) discard(ctx context.Context) error {
	if newest, err := c.newest(ctx); err != nil || newest >= c.id {
		return err // a backup that started in the same millisecond might use the objects
	}
	stored, err := c.Store.List(ctx, dataDir+c.id+"/")
	if err != nil {
		return err
	}
	for name := range stored {
		if c.checkpoints.mayBeUsed(name) {
			continue
		}
		if err := c.Store.Delete(ctx, name); err != nil {
			return err
		}
	}
	return nil
}

func (c *creation) metadata(ctx context.Context) (catalog Catalog, snapshot []byte, _ error) {
	b, err := c.source.Metadata(ctx)
	if err == nil {
		snapshot, err = unseal(b, &catalog)
	}
	if err == nil && catalog.Version != FormatVersion { // neither build could restore the result
		err = fmt.Errorf("the server runs an %w: use the felixctl of that build", errIncompatible)
	}
	maps.Copy(c.names, catalog.Names)
	return catalog, snapshot, err
}

// describe names a log for the user.
func (c *creation) describe(id LogID) string {
	name, known := c.names[id.Topic.String()]
	switch {
	case !known:
		return "log " + id.String()
	case id.Kind == ids.QueueLog:
		return fmt.Sprintf("the queues of partition %d of %s", id.Partition, name)
	default:
		return fmt.Sprintf("partition %d of %s", id.Partition, name)
	}
}

// A pass over the logs that takes longer than shortPass is repeated, up to maxCatchUps times.
const (
	shortPass   = 5 * time.Second
	maxCatchUps = 10
)

// copyCluster copies the state logs, the records, the schemas and then the metadata. Each refers only to offsets, IDs
// and epochs that are copied later, so no reference is ahead of its target.
func (c *creation) copyCluster(ctx context.Context, first Catalog) (*Manifest, error) {
	copies := map[LogID]*Log{}
	if err := c.copyLogs(ctx, first.State, "group, queue and cache logs", copies, Cut{}); err != nil {
		return nil, err
	}
	second, _, err := c.metadata(ctx) // groups may have committed offsets for new topics
	if err != nil {
		return nil, err
	}
	began := time.Now()
	if err := c.copyLogs(ctx, slices.Concat(second.Records, second.Transactions), "shards", copies, Cut{}); err != nil {
		return nil, err
	}
	last, snapshot, err := c.metadata(ctx)
	if err == nil && len(last.Transactions) > 0 { // otherwise there has never been a transaction
		if err = c.catchUp(ctx, second.Records, copies, began); err == nil {
			err = c.copyToCut(ctx, copies)
		}
		if err == nil {
			last, snapshot, err = c.metadata(ctx)
		}
	}
	if err == nil && len(last.Schemas) > 0 {
		if err = c.copyLogs(ctx, last.Schemas, "schema logs", copies, Cut{}); err == nil {
			last, snapshot, err = c.metadata(ctx)
		}
	}
	if err != nil {
		return nil, err
	}
	if last.ClusterID != first.ClusterID {
		return nil, errors.New("the control API addresses belong to different clusters")
	}
	m := &Manifest{Version: FormatVersion, ID: c.id, ClusterID: last.ClusterID, Development: last.Development}
	for _, id := range slices.Concat(last.State, last.Records, last.Transactions, last.Schemas) {
		// A log that is not listed was created after its pass, or was empty at the cut. It is restored empty.
		if l, listed := copies[id]; listed && l == nil {
			return nil, fmt.Errorf("%s was reported as deleted, but it exists", c.describe(id))
		} else if listed && l.End > 0 {
			m.Logs = append(m.Logs, *l)
			if l.IsTiered() {
				m.Version = tieredFormatVersion
			}
		}
	}
	m.Metadata, err = c.put(ctx, snapshot)
	return m, err
}

// catchUp repeats the pass over the logs that started at began, until one is short. The pass to the cut cannot raise
// Log.Local, so a restore writes all that it adds to the disks, even if the source has those records only in its store.
func (c *creation) catchUp(ctx context.Context, list []LogID, copies map[LogID]*Log, began time.Time) error {
	for range maxCatchUps {
		if time.Since(began) < shortPass {
			break
		}
		began = time.Now()
		if err := c.copyLogs(ctx, list, "shards with new records", copies, Cut{}); err != nil {
			return err
		}
	}
	return nil
}

// copyToCut extends the copies so that they end exactly at a cut. A copy must pass the cut if compaction or retention
// has removed records before it, so the cut is taken last, and taken again in that case.
func (c *creation) copyToCut(ctx context.Context, copies map[LogID]*Log) error {
	var list []LogID // the logs whose copies do not end at the cut
	for range maxCuts {
		var cut Cut
		b, err := c.source.Cut(ctx)
		if err == nil {
			_, err = unseal(b, &cut)
		}
		if err != nil {
			return fmt.Errorf("find offsets at which transactions are whole: %w", err)
		}
		atCut := func(id LogID) bool {
			if l, listed := copies[id]; listed {
				return l == nil || l.End == cut.Ends[id]
			}
			return cut.Ends[id] == 0
		}
		list = slices.DeleteFunc(slices.Collect(maps.Keys(cut.Ends)), atCut)
		if err := c.copyLogs(ctx, list, "logs with new records", copies, cut); err != nil {
			return err
		}
		list = slices.DeleteFunc(list, atCut)
		if len(list) == 0 {
			return nil
		}
	}
	return fmt.Errorf("copy %s: %w", c.describe(list[0]), errOutdated)
}

// copyLogs adds or extends a copy of each log in copies. The copy is nil if its topic has been deleted.
func (c *creation) copyLogs(ctx context.Context, list []LogID, unit string, copies map[LogID]*Log, cut Cut) error {
	if cut.Ends == nil { // otherwise the list has only logs with new records
		var err error
		if list, err = c.copyUnchanged(ctx, list, unit, copies); err != nil {
			return err
		}
	}
	logs := make([]*Log, len(list))
	err := c.Each(ctx, len(list), unit, func(ctx context.Context, i int) (err error) {
		id := list[i]
		logs[i], err = c.copyLog(ctx, c.source.Read, id, c.latestCopy(id, copies), cut)
		for attempt := 1; attempt < maxAttempts && errors.Is(err, errOutdated); attempt++ {
			logs[i], err = c.copyLog(ctx, c.source.Read, id, Log{}, cut)
		}
		if err != nil {
			return fmt.Errorf("copy %s: %w", c.describe(id), err)
		}
		return nil
	})
	for i, id := range list {
		copies[id] = logs[i]
	}
	return err
}

// latestCopy returns the copy of a log from an earlier pass or backup. It is empty if there is none.
func (c *creation) latestCopy(id LogID, copies map[LogID]*Log) Log {
	if l := copies[id]; l != nil {
		return *l
	}
	return c.previous[id]
}

// copyLog brings the copy l, which may be empty, up to the cut if possible, and otherwise up to date. It returns
// errOutdated if it must start over.
func (c *creation) copyLog(ctx context.Context, source logReader, id LogID, l Log, cut Cut) (*Log, error) {
	var head Head
	producers, err := source.read(ctx, id, ids.NoOffset, 0, &head)
	if err != nil || head.Deleted {
		return nil, err
	}
	l.Chunks = slices.DeleteFunc(slices.Clone(l.Chunks), func(k Chunk) bool { return k.End <= head.Start })
	oversized := cut.Ends == nil && l.Bytes() > maxGrowth*head.Bytes // a new copy of compacted records would pass the cut
	// A new backup must not share chunks that may hold values which a cache has since erased.
	keepsErased := head.ErasedEnd > l.ErasedEnd
	// A log that begins before the copy has records that cannot be appended to it. One that ends before the copy has
	// lost records, which a restore must not bring back.
	startsOver := len(l.Chunks) == 0 || head.Base < l.Base || l.End > head.Committed || oversized || keepsErased
	if startsOver {
		l = Log{ID: id, End: head.Base, Epoch: head.BaseEpoch}
	}
	if l.Origin = head.Origin; l.Base > 0 {
		if l.Producers, err = c.put(ctx, producers); err != nil {
			return nil, err
		}
	}
	target := head.Committed
	// If retention or the copy has already passed the cut, the copy is brought up to date for the next cut.
	if end, ok := cut.Ends[id]; ok && end >= max(l.Start, l.End) {
		target = min(target, end)
	}
	// A newer local start may have transactions that end after the cut, so a copy keeps the one that it has.
	if (cut.Ends == nil || startsOver) && head.Local != nil {
		l.Local, target = LocalPart{Base: head.Local.Base, BaseEpoch: head.Local.BaseEpoch}, head.Committed
		if l.Local.Producers, err = c.put(ctx, head.Local.Producers); err != nil {
			return nil, err
		}
	}
	if l.Local.Base <= l.Start {
		l.Local = LocalPart{} // retention has deleted all records that were only in the object store
	}
	if head.Base == target {
		return &l, nil // there is nothing to copy, and a read with a target of 0 would have no limit
	}
	return &l, c.extend(ctx, source, &l, target)
}

// extend appends chunks to l until it ends at or after target. It reads at least once, to compare l with the log.
//
// It reads the next chunk while it stores the previous one, so that neither link is idle. It holds at most two chunks.
func (c *creation) extend(ctx context.Context, source logReader, l *Log, target ids.Offset) error {
	puts, ctx := errgroup.WithContext(ctx)
	puts.SetLimit(1)
	chunks := l.Chunks // only one put runs at a time
	var failed error
	err := source.readChunks(ctx, l, target, func(batches []byte, isWhole bool) {
		state := *l
		puts.Go(func() error {
			if failed != nil {
				return failed // a checkpoint must not have the chunks after a missing one
			}
			var o Object
			if o, failed = c.put(ctx, batches); failed != nil {
				return failed
			}
			chunks = append(chunks, Chunk{o, state.End})
			if state.Chunks = chunks; isWhole {
				c.checkpoints.record(state)
			}
			return nil
		})
	})
	// A failed put cancels the read, so its error comes first. After any error, the caller discards l.
	err = cmp.Or(puts.Wait(), err)
	l.Chunks = chunks
	return err
}

// readChunks advances all fields of l except Chunks up to target, and passes each chunk to store after that.
//
// isWhole is false while the copy lacks the replacements of records that compaction has removed. A later backup must
// not extend such a copy: after a rollback of the cluster, it would have neither the records nor their replacements.
func (source logReader) readChunks(
	ctx context.Context, l *Log, target ids.Offset, store func(batches []byte, isWhole bool),
) error {
	empty, supersededBelow := len(l.Chunks) == 0, ids.Offset(0)
	for more := true; more; more = l.End < target {
		var r Range
		batches, err := source.read(ctx, l.ID, l.End, target, &r)
		switch {
		case err != nil:
			return err
		case r.OutOfRange, !empty && !l.canContinue(&r), r.End <= l.End && l.End < target:
			return errOutdated
		case r.End <= l.End:
			l.Tail = r.Tail // it may have a new term
			return nil
		}
		// Keep the lowest value. After a failover, a chunk may hold values that the previous leader had purged.
		if empty || r.PurgedEnd < l.PurgedEnd {
			l.PurgedEnd = r.PurgedEnd
		}
		if empty || r.ErasedEnd < l.ErasedEnd {
			l.ErasedEnd = r.ErasedEnd
		}
		empty, l.End, l.Epoch, l.Tail = false, r.End, r.Epoch, r.Tail
		supersededBelow = max(supersededBelow, r.SupersededBelow)
		target = max(target, supersededBelow)
		store(batches, l.End >= supersededBelow)
	}
	return nil
}

// canContinue reports whether r, which was read at the end of l, can be appended to its chunks.
func (l *Log) canContinue(r *Range) bool {
	diverged := r.PreviousEpoch != l.Epoch || !r.PreviousTail.matches(l.Tail)
	// A purged tombstone is harmless if it is below End, where it was copied, or below PurgedEnd, where the value that
	// it deleted was not copied either.
	missedTombstones := r.PurgedEnd > max(l.End, l.PurgedEnd)
	return !diverged && !missedTombstones
}

// logReader is Source.Read, or a replay of its responses.
type logReader func(ctx context.Context, id LogID, from, limit ids.Offset) ([]byte, error)

func (source logReader) read(ctx context.Context, id LogID, from, limit ids.Offset, header any) ([]byte, error) {
	b, err := source(ctx, id, from, limit)
	if err != nil {
		return nil, err
	}
	return unseal(b, header)
}

func (c *creation) put(ctx context.Context, data []byte) (Object, error) {
	if len(data) > MaxObjectBytes {
		return Object{}, errTooLarge
	}
	o := Object{Name: dataDir + c.id + "/" + checksum(data), Bytes: int64(len(data))}
	// Many logs have the same producer state, and Google's store accepts only one write a second to a name.
	_, err, _ := c.uploads.Do(o.Name, func() (any, error) {
		if _, done := c.uploaded.Load(o.Name); done {
			return nil, nil
		}
		if err := c.Store.Put(ctx, o.Name, data); err != nil {
			return nil, fmt.Errorf("write %s: %w", o.Name, err)
		}
		c.uploaded.Store(o.Name, true)
		c.Progress.Add(0, len(data))
		return nil, nil
	})
	return o, err
}

// seal encodes a manifest, and checks that a restore can read it. maxBytes is the size of the largest readable object.
func seal(m *Manifest, maxBytes int) ([]byte, error) {
	b, err := Seal(m)
	if err != nil {
		return nil, err
	}
	if len(b) > maxBytes {
		return nil, errTooLarge
	}
	_, err = decodeManifest(b)
	return b, err
}

// commit writes the sealed manifest m, which makes the backup visible.
func (c *creation) commit(ctx context.Context, m *Manifest, sealed []byte, parent string) error {
	if err := c.CheckComplete(ctx, m); err != nil {
		return err
	}
	// Prune protects a running backup only while its parent is the newest one.
	if newest, err := c.newest(ctx); err != nil {
		return err
	} else if newest != parent {
		return fmt.Errorf("backup %s completed in the meantime: run one backup per location at a time", newest)
	}
	return c.Store.Put(ctx, manifestDir+m.ID, sealed)
}
