package tier

import (
	"context"
	"errors"
	"maps"
	"math"
	"math/rand/v2"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/replica"
)

const (
	// maxUploadDelay is how long records wait for their segment to roll before they are uploaded anyway.
	maxUploadDelay = time.Hour
	// Retention can want the active segment again after each record, if the timestamps are old. The pause between such
	// uploads doubles up to maxEarlyPause, or the objects would be tiny.
	maxEarlyPause = 5 * time.Minute
	// auditInterval is the average time between two full audits of a healthy shard, and minAuditInterval the time
	// between two audits after a failure.
	auditInterval    = 24 * time.Hour
	minAuditInterval = 10 * time.Second
	// While damage remains that no repair can fix, the pause between audits doubles within these limits.
	minDamagePause = time.Minute
	maxDamagePause = time.Hour
	// maxReportedDamage limits the objects that a worker remembers as reported.
	maxReportedDamage = 64
	// A failed operation is repeated with exponential backoff between these limits.
	minBackoff = time.Second
	maxBackoff = 15 * time.Second
)

// worker schedules the passes of a shard that this node leads. It has a goroutine only while there is work.
type worker struct {
	s  *Service
	id ids.ShardID
	// exclusive is held by run or runNow.
	exclusive *semaphore.Weighted

	mu      sync.Mutex
	running bool
	log     replica.TieredLog // the fields below are valid for it
	// oldest is the first entry of the manifest, unless that has expired since. It lets retention wait without the store.
	oldest entry
	// These describe the expired objects, and the expired records without an object, that are kept for jobs.
	kept      keptObjects
	keptLocal log.SegmentInfo
	// unsentSince is when records were first seen that are not uploaded, and dueSince when some were first due.
	unsentSince, dueSince time.Time
	lagBytes              int64
	earlyAt               time.Time // of the last upload from the active segment
	earlyPause            time.Duration
	corrupt               map[objectID]bool // found by Check
	audits                auditSchedule
	claims                claimProgress
	failures              map[Operation]failure
}

// auditSchedule decides when a shard is audited.
type auditSchedule struct {
	takeover uint32
	running  *audit // only the pass uses its fields
	last     time.Time
	// next is when a requested audit is due, and full is set if that must cover all objects. It is due at first.
	next        time.Time
	full        bool
	nextRoutine time.Time // of a full audit that was not requested
	damagePause time.Duration
	reported    map[string]time.Time // when readers last caused an audit with each damaged object
}

func (a *auditSchedule) isDue(now time.Time) bool {
	return a.running != nil || !now.Before(a.next) || !now.Before(a.nextRoutine)
}

// claimProgress records which claims the shard's changes wait for. The counts are results of Service.latestClaim.
type claimProgress struct {
	// Uploads and repairs wait for a claim after afterEpoch, which is when the leader epoch was first seen.
	epoch      ids.LeaderEpoch
	afterEpoch uint64
	// A claim has followed the commit of the objects below claimedEnd. Those below pendingEnd wait for one after
	// afterPending.
	claimedEnd, pendingEnd ids.Offset
	afterPending           uint64
}

// advance updates c for the given state of the shard. latest must have been loaded after that state.
func (c *claimProgress) advance(o *owner, epoch ids.LeaderEpoch, tieredEnd ids.Offset, latest uint64) {
	if epoch != c.epoch {
		c.epoch, c.afterEpoch = epoch, latest
	}
	if c.pendingEnd > c.claimedEnd && o.hasClaimAfter(c.afterPending) {
		c.claimedEnd = c.pendingEnd
	}
	// A pending offset moves only while it waits for the same claim. Steady uploads could otherwise postpone it forever.
	if c.pendingEnd == c.claimedEnd || c.afterPending == latest {
		c.pendingEnd, c.afterPending = max(c.pendingEnd, tieredEnd), latest
	}
}

// failure is the last result of an operation that has not succeeded since.
type failure struct {
	err     error
	backoff time.Duration
	retryAt time.Time
}

// plan is the work that is due for a shard, according to one version of its metadata.
type plan struct {
	log   replica.TieredLog
	topic *metadata.Topic
	tier  *metadata.Tier
	now   time.Time // the cluster's time
	shelf metadata.ShelfTime

	delaysExpiry bool // see Options.ExpiryDelay
	// keep returns the same result of Jobs.Keep each time. It is called only if something has expired.
	keep func() log.Keep

	afterClaim uint64 // see ownedBucket.after
	audit      bool
	uploadTo   ids.Offset // above tier.End if there are records to upload
	early      bool       // uploadTo is in the active segment
	trimTo     ids.Offset // 0 unless the local start can rise
	expire     bool
}

// step is one operation of a pass.
type step struct {
	op  Operation
	due func(*plan) bool
	run func(*pass, context.Context) error
}

// steps are ordered so that each can use the result of the previous one.
var steps = []step{
	{OpAudit, func(p *plan) bool { return p.audit }, (*pass).runAudit},
	{OpUpload, func(p *plan) bool { return p.uploadTo > p.tier.End }, (*pass).upload},
	{OpDelete, func(p *plan) bool { return p.expire }, (*pass).applyRetention},
	trimStep,
}

var trimStep = step{OpTrim, func(p *plan) bool { return p.trimTo > 0 }, (*pass).trim}

// pass runs one step of a plan.
type pass struct {
	*plan
	s      *Service
	w      *worker
	bucket ownedBucket
	// storeErr is set if this node has not found the cluster's store.
	storeErr error
}

func (w *worker) newPass(p *plan) *pass {
	b, err := w.s.own(w.s.bucket(w.id), p.afterClaim)
	return &pass{plan: p, s: w.s, w: w, bucket: b, storeErr: err}
}

// plan returns nil if this node does not serve the shard as a tiered one. It waits for no I/O, unless wait is set.
func (w *worker) plan(wait bool) *plan {
	term, topic := w.s.opts.Term(w.id), w.s.opts.Metadata.Image().TopicByID(w.id.Topic)
	if term == nil || topic == nil {
		return nil
	}
	// The replica may lag behind the image. The objects of an ended generation are being deleted, so they must not
	// justify the deletion of local records.
	l, tiered := term.Tiered()
	if !tiered || l.Generation != topic.TierGeneration {
		return nil
	}
	// The local start is loaded first, so that it exceeds the Tier's end only if records are missing.
	b := l.Bounds()
	p := &plan{log: l, topic: topic, tier: l.Tier(), now: w.s.opts.Now(), shelf: w.s.opts.Metadata.Image().ShelfTime()}
	p.delaysExpiry = time.Since(w.s.created) < w.s.opts.ExpiryDelay
	p.keep = sync.OnceValue(func() log.Keep { return w.s.opts.Jobs.Keep(w.id) })
	if p.tier == nil { // this placeholder has no generation, so it serves only for scheduling
		p.tier = &metadata.Tier{Start: b.LocalStart, End: b.LocalStart}
	}
	if wait {
		var err error
		if p.tier, err = l.Current(); err != nil {
			return nil
		}
	}
	// This image is loaded after the bounds and the Tier, so it has the epoch of each record and the commit of each
	// object.
	img := w.s.opts.Metadata.Image()
	current := img.TopicByID(w.id.Topic)
	if current == nil {
		return nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.log != l {
		w.log, w.oldest, w.corrupt, w.failures = l, entry{}, nil, map[Operation]failure{}
		w.unsentSince, w.dueSince, w.kept = time.Time{}, time.Time{}, keptObjects{}
		// The random delay spreads the audits of all shards over the day, even if their leaders change often.
		w.audits = auditSchedule{nextRoutine: time.Now().Add(rand.N(auditInterval))}
		w.audits.takeover = img.Tiering().Claim.Takeover
		// Until its first upload after a takeover, the shard may not have been audited since.
		n := len(p.tier.Takeovers)
		w.audits.full = n > 0 && p.tier.Takeovers[n-1].Takeover != w.audits.takeover
		w.claims = claimProgress{epoch: ids.NoEpoch}
	}
	if takeover := img.Tiering().Claim.Takeover; takeover != w.audits.takeover {
		w.audits = auditSchedule{takeover: takeover} // the other owner may have deleted anything, so it is a full one
	}
	w.claims.advance(&w.s.owner, current.Partitions[w.id.Partition].Epoch, p.tier.End, img.Tiering().Claim.Count)
	p.afterClaim = w.claims.afterEpoch
	w.planLocked(p, b)
	if !w.s.owner.hasClaimAfter(p.afterClaim) {
		// Only the records that have been deleted or will never be uploaded can go, because that needs no store.
		p.audit, p.uploadTo, p.expire = false, 0, p.expire && p.tier.Manifest == ""
		if p.trimTo = min(p.trimTo, p.tier.Start); p.trimTo <= l.Local().Bounds().Start {
			p.trimTo = 0
		}
	}
	return p
}

func (w *worker) planLocked(p *plan, b replica.Bounds) {
	t, local, config := p.tier, p.log.Local(), p.topic.Config
	ms, bytes := config.LocalRetention()
	unwanted := retentionStart(local, ms, bytes, p.now)
	for s := range local.Segments(unwanted) {
		// A timestamp in the future must not keep uploaded segments on disk (KAFKA-20609).
		if !s.Rolled || ms < 0 || p.now.UnixMilli()-s.RolledAt <= ms {
			break
		}
		unwanted = s.End
	}
	for s := range local.Segments(unwanted) {
		// The limits have been lowered. On a full disk, no further write would roll this segment.
		if !s.Rolled && bytes >= 0 && s.Bytes > 2*max(bytes, p.topic.TieredSegmentBytes()) {
			unwanted = s.End
		}
	}
	if start := max(t.Start, min(unwanted, t.End, w.claims.claimedEnd)); start > local.Bounds().Start {
		p.trimTo = start
	}
	hasGap := b.LocalStart > t.End
	if hasGap { // only an audit's repair accounts for the offsets in between, and uploads wait for it
		w.requestRecentAuditLocked()
	}
	if w.audits.running == nil && isDamageBelow(w.failures[OpAudit].err, t.Start) {
		w.requestAuditLocked() // the damaged records have been deleted, and the status must stop naming them
	}
	p.audit = w.audits.isDue(time.Now())
	switch {
	case t.Manifest == "":
		p.expire = p.expiredLocalEnd() > t.Start
	case w.s.deletions.isBusy():
	default:
		// If the remembered entry has left the manifest, a pass must find the new oldest one.
		p.expire = w.oldest.End <= t.ExpiredEnd || p.expiryDue(&w.oldest, &w.kept)
	}
	w.keptLocal = spanOf(p.keptLocal(log.Keep{From: t.End, Bytes: -1}).Segments)

	if b.LastStable <= t.End || config.RemoteCopyDisable {
		w.unsentSince, w.dueSince, w.lagBytes = time.Time{}, time.Time{}, 0
		return
	}
	if w.unsentSince.IsZero() {
		w.unsentSince = time.Now()
	}
	// Retention may want the active segment too, and must not wait for it to fill up.
	due := t.End
	if time.Since(w.earlyAt) >= w.earlyPause {
		due = min(unwanted, b.LastStable)
	}
	if time.Since(w.unsentSince) >= maxUploadDelay {
		due = b.LastStable
	}
	w.lagBytes = 0
	for s := range local.Segments(t.End) {
		if s.Rolled && s.End <= b.LastStable {
			due = max(due, s.End)
		}
		p.early = !s.Rolled && due > s.Base
		// Count only the offsets that are due and not uploaded. This also skips an empty segment, which would divide by
		// zero.
		if unsent := min(s.End, due) - max(s.Base, t.End); unsent > 0 {
			w.lagBytes += int64(float64(s.Bytes) * float64(unsent) / float64(s.End-s.Base))
		}
	}
	if due <= t.End {
		w.dueSince = time.Time{}
	} else if w.dueSince.IsZero() {
		w.dueSince = time.Now()
	}
	if !hasGap && t.Version > 0 { // an audit must first account for the gap, or commit the first Tier
		p.uploadTo = due
	}
}

// ExcessSegments counts the full segments of l that exceed the local retention of the tiered topic t. It omits those
// that cannot be uploaded yet, because a transaction is open at lastStable.
func ExcessSegments(l *log.Log, t *metadata.Topic, lastStable ids.Offset, now time.Time) (n int) {
	ms, bytes := t.Config.LocalRetention()
	end := min(retentionStart(l, ms, bytes, now), lastStable)
	for s := range l.Segments(l.Bounds().Start) {
		if !s.Rolled || s.End > end {
			break
		}
		n++
	}
	return n
}

// retentionStart returns the end of the local segments that exceed the given limits, which are negative if unlimited.
func retentionStart(l *log.Log, ms, bytes int64, now time.Time) ids.Offset {
	return l.PlanCleanup(retentionPolicy(ms, bytes), now.UnixMilli()).Start
}

func retentionPolicy(ms, bytes int64) log.Config {
	policy := log.Config{Delete: true, RetentionBytes: bytes}
	policy.RetentionAge = time.Duration(min(ms, math.MaxInt64/int64(time.Millisecond))) * time.Millisecond
	if bytes == 0 {
		policy.RetentionBytes = 1 // to the log, 0 means no limit
	}
	return policy
}

// mayRun reports whether a step is due and is not backing off.
func (w *worker) mayRun(st *step, p *plan) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !st.due(p) {
		if st.op != OpAudit { // its result stands until the next one
			delete(w.failures, st.op)
		}
		return false
	}
	return !time.Now().Before(w.failures[st.op].retryAt)
}

// begin reports whether the caller must call run.
func (w *worker) begin() bool {
	p := w.plan(false) // also while a pass runs, to keep the lag current
	if p == nil {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.log, w.failures = replica.TieredLog{}, nil
		return false
	}
	due := false
	for i := range steps {
		due = w.mayRun(&steps[i], p) || due
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	due = due && !w.running
	w.running = w.running || due
	return due
}

func (w *worker) isRunning() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.running
}

// run runs passes while they make progress. Between them it gives way to the other shards.
func (w *worker) run(ctx context.Context) {
	for more := true; more && w.exclusive.Acquire(ctx, 1) == nil; w.exclusive.Release(1) {
		if more = w.acquirePass(ctx); more {
			more = w.runPass(ctx)
			w.s.passes.Release(1)
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.running = false
}

// acquirePass waits for the shard's turn, and returns false if ctx ends first. Meanwhile it deletes the local records
// that are already uploaded. They become due a claim after their upload, and in a backlog the next turn can be hours
// away.
func (w *worker) acquirePass(ctx context.Context) bool {
	if w.s.passes.TryAcquire(1) {
		return true
	}
	acquired := make(chan error)
	var waiter sync.WaitGroup
	defer waiter.Wait()
	waiter.Go(func() { acquired <- w.s.passes.Acquire(ctx, 1) }) // keeps the shard's place in the queue
	ticker := time.NewTicker(tickInterval)
	defer ticker.Stop()
	for {
		if p := w.plan(false); p != nil && w.mayRun(&trimStep, p) && w.s.trims.Acquire(ctx, 1) == nil {
			w.runStep(ctx, &trimStep)
			w.s.trims.Release(1)
		}
		select {
		case err := <-acquired:
			return err == nil
		case <-ticker.C:
		}
	}
}

// runNow runs an operator's steps, with no other pass between them. It stops at the first error.
func (w *worker) runNow(ctx context.Context, steps ...func(*pass, context.Context) error) error {
	for _, slots := range []*semaphore.Weighted{w.exclusive, w.s.passes} {
		if err := slots.Acquire(ctx, 1); err != nil {
			return err
		}
		defer slots.Release(1)
	}
	for _, run := range steps {
		p := w.plan(true)
		if p == nil {
			return errNotLeading
		}
		if w.s.isCopy() {
			return errcode.Newf(errcode.PolicyViolation, "%w; see felixctl cluster status", ErrCopy)
		}
		if err := w.s.owner.problem(); errors.Is(err, errNewerFormat) {
			return err
		}
		if err := w.s.owner.awaitClaimAfter(ctx, p.afterClaim); err != nil {
			return err
		}
		if err := run(w.newPass(p), ctx); err != nil {
			return err
		}
	}
	return nil
}

// runPass runs each step that is due, and reports whether the Tier has changed. One step's failure does not keep the
// others from freeing space.
func (w *worker) runPass(ctx context.Context) (changed bool) {
	for i := range steps {
		stepChanged, leads := w.runStep(ctx, &steps[i])
		if !leads {
			return false
		}
		changed = changed || stepChanged
	}
	return changed
}

// runStep runs st if a new plan finds it due. leads is false if this node no longer serves the shard.
func (w *worker) runStep(ctx context.Context, st *step) (changed, leads bool) {
	p := w.plan(true)
	if p == nil || ctx.Err() != nil {
		return false, false
	}
	if !w.mayRun(st, p) {
		return false, true
	}
	err := st.run(w.newPass(p), ctx)
	w.finish(ctx, st.op, p, err)
	t := p.log.Tier() // nil if tiering has just been switched off
	return err == nil && t != nil && t.Version != p.tier.Version, true
}

// finish records the result of a step.
func (w *worker) finish(ctx context.Context, op Operation, p *plan, err error) {
	// The Tier is loaded only once, because switching tiering off removes it at any time.
	t, lost := p.log.Current()
	if lost != nil || ctx.Err() != nil || w.s.ctx.Err() != nil {
		return // the next leader starts with an audit
	}
	if errcode.Of(err) == errcode.OffsetOutOfRange && p.log.Bounds().Start > p.tier.End {
		return // DeleteRecords has overtaken the upload
	}
	continues := errors.Is(err, errAuditContinues)
	if err != nil && !isWaiting(err) && !continues {
		w.s.metrics.errors.WithLabelValues(string(op)).Inc()
		w.s.warnings.Warn("tiered storage operation failed: "+string(op), w.s.shardFields(w.id, err)...)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.log != p.log {
		return // begin or plan has reset the worker meanwhile, and failures may be nil
	}
	if continues {
		if !isDamage(w.failures[op].err) { // damage is reported until a whole audit finds none
			delete(w.failures, op)
		}
		return
	}
	if err == nil {
		delete(w.failures, op)
		if op == OpAudit {
			w.audits.damagePause = 0
		}
		// After only a part of the backlog, the rest keeps its age.
		if op == OpUpload && t.End >= p.uploadTo {
			w.unsentSince, w.dueSince = time.Time{}, time.Time{}
			if p.early {
				// Reset the pause only after a gap well above maxEarlyPause. A shorter gap may be due to the pause
				// itself.
				if time.Since(w.earlyAt) > 2*maxEarlyPause {
					w.earlyPause = 0
				}
				w.earlyAt, w.earlyPause = time.Now(), min(max(2*w.earlyPause, tickInterval), maxEarlyPause)
			}
		}
		return
	}
	backoff := min(max(2*w.failures[op].backoff, minBackoff), maxBackoff)
	w.failures[op] = failure{err: err, backoff: backoff, retryAt: time.Now().Add(backoff)}
	switch a := &w.audits; {
	case errors.Is(err, errNewerFormat): // an audit would not help
	case op == OpAudit && isDamage(err):
		// Only an operator can help, and each audit lists the whole shard.
		a.damagePause = min(max(2*a.damagePause, minDamagePause), maxDamagePause)
		a.next, a.full = time.Now().Add(a.damagePause), true
	case isDamage(err) || op == OpDelete:
		w.requestAuditLocked() // the step has found damage, or may have left expired objects behind
	case op == OpUpload:
		w.requestRecentAuditLocked() // it may have left objects behind
	}
}

// beginAudit returns the audit that is running, or starts one. A request during that audit still takes effect, unless
// the audit finds damage.
func (w *worker) beginAudit() *audit {
	w.mu.Lock()
	defer w.mu.Unlock()
	a, now := &w.audits, time.Now()
	if a.running == nil {
		a.running = &audit{full: a.full || !now.Before(a.nextRoutine)}
		a.last, a.next, a.full = now, now.Add(2*auditInterval), false
	}
	return a.running
}

// endAudit records that an audit has reached the end of the listing.
func (w *worker) endAudit(done *audit) {
	w.mu.Lock()
	defer w.mu.Unlock()
	a := &w.audits
	if a.running != done {
		return // the schedule has been reset
	}
	if a.running = nil; done.full {
		a.nextRoutine = time.Now().Add(auditInterval*3/4 + rand.N(auditInterval/2))
	}
}

// requestAudit schedules a full audit.
func (w *worker) requestAudit() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.requestAuditLocked()
}

// resetAudits forgets the known damage, and makes an audit due at once.
func (w *worker) resetAudits() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.corrupt, w.audits = nil, auditSchedule{takeover: w.audits.takeover}
	delete(w.failures, OpAudit)
}

func (w *worker) requestAuditLocked() {
	w.audits.full = true
	w.requestRecentAuditLocked()
}

func (w *worker) requestRecentAuditLocked() {
	if soon := w.audits.last.Add(minAuditInterval); soon.Before(w.audits.next) {
		w.audits.next = soon
	}
}

// reportDamage requests an audit for an object that a reader has found missing or corrupt. Readers retry for as long as
// the damage lasts, so each object counts once per maxDamagePause.
func (w *worker) reportDamage(object string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	a := &w.audits
	maps.DeleteFunc(a.reported, func(_ string, at time.Time) bool { return time.Since(at) >= maxDamagePause })
	if _, known := a.reported[object]; known || len(a.reported) >= maxReportedDamage {
		return
	}
	if a.reported == nil {
		a.reported = map[string]time.Time{}
	}
	a.reported[object] = time.Now()
	w.requestAuditLocked()
}

// reportRecovery requests an audit, because a reader has got past damage. The status would otherwise show it for
// longer.
func (w *worker) reportRecovery() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.audits.reported = nil
	w.requestAuditLocked()
}

// isDamaged reports whether the last audit has found damage.
func (w *worker) isDamaged() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.audits.damagePause > 0
}

// setCorrupt replaces the set of objects whose content is known to be corrupt, and has them replaced if possible.
func (w *worker) setCorrupt(objects map[objectID]bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(objects)+len(w.corrupt) > 0 {
		w.requestAuditLocked()
	}
	w.corrupt = objects
}

// knownCorrupt returns the argument of setCorrupt, which must not be modified.
func (w *worker) knownCorrupt() map[objectID]bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.corrupt
}

// rememberOldest records the first entry of the manifest.
func (w *worker) rememberOldest(e *entry, kept keptObjects) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.oldest, w.kept = *e, kept
}

// forgetOldest must follow a change of the manifest that may have replaced its first entry.
func (w *worker) forgetOldest() { w.rememberOldest(&entry{}, keptObjects{}) }

func (w *worker) addStatus(st *Status) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.log.Term == nil || w.log.Ended() != nil {
		return
	}
	shard := ShardStatus{Shard: w.id, LagBytes: w.lagBytes}
	if !w.dueSince.IsZero() {
		shard.Lag = time.Since(w.dueSince)
	}
	st.Shards = append(st.Shards, shard)
	for op, f := range w.failures {
		if !isWaiting(f.err) {
			st.Problems = append(st.Problems, newProblem(op, w.id, f.err))
		}
	}
}

// isWaiting reports whether a step has failed only because the node has yet to check or claim the store. If that lasts,
// it is a problem of the node.
func isWaiting(err error) bool { return errors.Is(err, errNotChecked) || errors.Is(err, errUnclaimed) }
