package tier

import (
	"context"
	"slices"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

var errPolicyChanged = errcode.New(errcode.NotReady, "the topic's config has changed")

// limitsTotal reports whether retention.ms and retention.bytes apply. A mirror follows its source's start instead.
func (p *plan) limitsTotal() bool {
	return p.topic.Config.CleanupDelete && !p.topic.FollowsSourceStart()
}

// expiredEnd returns the end of the leading entries of m that are deleted or exceed the total retention, or 0. m must
// begin with the first entry of the plan's manifest.
func (p *plan) expiredEnd(m manifest) (end ids.Offset) {
	c, total := p.topic.Config, p.tier.Bytes
	// A partly uploaded segment is left out, so that retention never keeps less than its limit.
	for s := range p.log.Local().Segments(p.tier.End) {
		if s.Base >= p.tier.End {
			total += s.Bytes
		}
	}
	for i := range m {
		e := &m[i]
		total -= m.freedBytes(i)
		tooOld := c.RetentionMs >= 0 && p.now.UnixMilli()-e.newestTime() > c.RetentionMs
		// As in an untiered log, the size limit leaves the newest records.
		tooLarge := c.RetentionBytes >= 0 && total >= max(c.RetentionBytes, 1)
		expired := p.limitsTotal() && (tooOld || tooLarge)
		if !expired && e.End > p.tier.Start {
			break
		}
		end = e.End
	}
	return end
}

// expiredLocalEnd returns the end of the local segments that exceed the total retention and will never be uploaded, or
// 0. All others are uploaded before they expire, so that an outage of the store deletes nothing that is unsent.
func (p *plan) expiredLocalEnd() ids.Offset {
	if c := p.topic.Config; c.RemoteCopyDisable && p.limitsTotal() {
		return retentionStart(p.log.Local(), c.RetentionMs, c.RetentionBytes, p.now)
	}
	return 0
}

// confirm checks that the plan was made with the current config and a sound clock. The plan covers only records that
// were due before, so a pause afterwards cannot make it delete more.
func (p *pass) confirm(ctx context.Context) (*metadata.Image, error) {
	if err := p.s.opts.Confirm(ctx, p.now); err != nil {
		return nil, err
	}
	img := p.s.opts.Metadata.Image()
	if t := img.TopicByID(p.topic.ID); t == nil || *t.Config != *p.topic.Config {
		return nil, errPolicyChanged
	}
	return img, nil
}

// applyRetention raises the log start offset past the expired objects, and has the objects below it deleted.
func (p *pass) applyRetention(ctx context.Context) error {
	m, err := p.s.downloads.manifest(ctx, p.bucket.bucket, p.tier)
	if err != nil {
		return err
	}
	p.w.rememberOldest(p.tier.Manifest, m)
	start := p.expiredEnd(m)
	if len(m) == 0 {
		start = p.expiredLocalEnd()
	}
	if start > p.tier.Start {
		if _, err := p.confirm(ctx); err != nil {
			return err
		}
		// This comes first, so that no leader ever offers a record whose object is gone.
		if err := p.s.AdvanceStart(ctx, p.log, start); err != nil {
			return err
		}
	}
	kept := m.from(start)
	if len(kept) == len(m) {
		return nil
	}
	if p.storeErr != nil {
		return p.storeErr
	}
	if err := p.publish(ctx, kept, nil, nil); err != nil {
		return err
	}
	// An object may also have a later entry.
	stillListed := map[objectID]bool{}
	for _, e := range kept {
		stillListed[e.objectID] = true
	}
	expired := slices.DeleteFunc(slices.Clone(m[:len(m)-len(kept)]), func(e entry) bool { return stillListed[e.objectID] })
	p.s.deletions.add(p.bucket, expired.names())
	return nil
}

// trim raises the local start. Up to the log start offset that needs no check, because those records are deleted.
func (p *pass) trim(ctx context.Context) error {
	localStart := p.log.Local().Bounds().Start
	if localStart < p.tier.Start {
		if err := p.log.Trim(p.tier.Start); err != nil || p.trimTo == p.tier.Start {
			return err
		}
		localStart = p.tier.Start
	}
	if err := p.checkUploaded(ctx, localStart, p.trimTo); err != nil {
		return err
	}
	// If tiering has been switched off, the objects are being deleted, and the local records are the only copy.
	img, err := p.confirm(ctx)
	if err != nil {
		return err
	}
	if err := checkReplicasSeeStore(img, &img.TopicByID(p.topic.ID).Partitions[p.bucket.shard.Partition]); err != nil {
		return err
	}
	return p.log.Trim(p.trimTo)
}

// checkUploaded fails unless the store serves objects for all offsets from from to to. They may have been uploaded days
// ago, and this is the last chance to replace one.
func (p *pass) checkUploaded(ctx context.Context, from, to ids.Offset) error {
	if p.storeErr != nil {
		return p.storeErr
	}
	m, err := p.s.downloads.manifest(ctx, p.bucket.bucket, p.tier)
	if err != nil {
		return err
	}
	if base, end := m.firstGap(from, to); base < end {
		return gapError(base, end)
	}
	m = m.from(from)
	m = m[:min(len(m)-len(m.from(to-1))+1, len(m))]
	corrupt := p.w.knownCorrupt()
	err = inParallel(ctx, m, func(ctx context.Context, e entry) error {
		if corrupt[e.objectID] {
			return e.withOffsets(p.bucket.corrupt(e.name()))
		}
		_, err := p.bucket.readIndex(ctx, &e) // it is at the object's end, and has a checksum
		return e.withOffsets(err)
	})
	if err != nil {
		return err
	}
	// Otherwise a wrong store could vouch for what was just uploaded to it, or another owner could delete the objects.
	return p.bucket.confirm(ctx)
}
