package tier

import (
	"context"
	"crypto/md5" //nolint:gosec // S3's check against corruption in transit
	"errors"
	"io"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// Small segments share a commit, up to these limits.
const (
	maxCommitBytes   = 32 << 20
	maxCommitObjects = 32
)

var (
	errStalled         = errors.New("the upload made no progress for " + requestTimeout.String())
	errManifestChanged = errcode.New(errcode.NotReady, "an earlier update of the manifest has taken effect")
)

// upload copies the next segments to the store and commits them.
func (p *pass) upload(ctx context.Context) error {
	if p.storeErr != nil {
		return p.storeErr
	}
	m, err := p.s.downloads.manifest(ctx, p.bucket.bucket, p.tier)
	if err != nil {
		return err
	}
	added, epochs, err := p.uploadRange(ctx, p.tier.End, p.uploadTo)
	if len(added) == 0 {
		return err
	}
	return errors.Join(err, p.publish(ctx, slices.Concat(m, added), added, func(next *metadata.Tier) {
		next.End = max(next.End, added[len(added)-1].End) // AdvanceStart may have raised it
		for _, e := range epochs {
			next.Epochs = withEpoch(next.Epochs, e.Epoch, e.Offset)
		}
	}))
}

// uploadRange uploads local records from offset from toward offset to, as one object for each segment. It stops when it
// has enough for one commit. After an error, it still returns the objects that are complete.
func (p *pass) uploadRange(
	ctx context.Context, from, to ids.Offset,
) (added manifest, epochs []metadata.EpochStart, _ error) {
	// An unsynced record could be lost in a power failure. The log would then have to be reset to the object's end.
	if local := p.log.Local(); local.Bounds().DurableEnd < to {
		if _, err := local.SyncNow(); err != nil {
			return nil, nil, err
		}
	}
	for bytes := int64(0); from < to && bytes < maxCommitBytes && len(added) < maxCommitObjects; {
		end := to
		for s := range p.log.Local().Segments(from) {
			end = min(end, s.End)
			break
		}
		id := p.newObjectID(from)
		x, err := p.uploadObject(ctx, id, end)
		if err != nil {
			return added, epochs, err
		}
		e := x.entry(id)
		added, epochs = append(added, e), append(epochs, x.epochs...)
		from, bytes = e.End, bytes+e.Bytes
	}
	return added, epochs, nil
}

func (p *pass) newObjectID(offset ids.Offset) objectID {
	return objectID{
		Offset: offset, Epoch: p.log.FirstEpoch(), Generation: p.log.Generation, Owner: p.bucket.tags.current(),
		Nonce: newNonce(p.now),
	}
}

// uploadObject reads the records twice, because a single PUT must begin with the object's size and checksum.
func (p *pass) uploadObject(ctx context.Context, id objectID, to ids.Offset) (*index, error) {
	hash, created := md5.New(), p.now.UnixMilli() //nolint:gosec // see the import
	x, err := writeObject(ctx, hash, p.log, id.Offset, to, created)
	if err != nil {
		return nil, err
	}
	e := x.entry(id)

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	watchdog := time.AfterFunc(requestTimeout, func() { cancel(errStalled) })
	defer watchdog.Stop()
	r, w := io.Pipe()
	var body errgroup.Group
	body.Go(func() error {
		out := &uploadBody{ctx: ctx, s: p.s, pipe: w, watchdog: watchdog}
		_, err := writeObject(ctx, out, p.log, id.Offset, x.end(), created)
		if err == nil {
			err = out.flush()
		}
		w.CloseWithError(err)
		return err
	})
	err = p.bucket.upload(ctx, e.name(), r, e.Bytes, [md5.Size]byte(hash.Sum(nil)))
	stalled := errors.Is(context.Cause(ctx), errStalled)
	cancel(nil)
	_ = r.Close()
	readErr := body.Wait()
	switch {
	case err == nil:
		p.s.metrics.uploadedBytes.Add(float64(e.Bytes))
		p.s.metrics.uploadedObjects.Inc()
		return x, nil
	case stalled:
		err = objectError("write", p.bucket.dir+e.name(), errStalled)
	case readErr != nil && !errors.Is(readErr, io.ErrClosedPipe) && !errors.Is(readErr, context.Canceled):
		return nil, readErr // the local log has failed, and not the store
	}
	return nil, err
}

// uploadBody passes an object to the request in large pieces, within the node's rate limit.
type uploadBody struct {
	ctx      context.Context //nolint:containedctx // scoped to the request
	s        *Service
	pipe     io.Writer
	watchdog *time.Timer
	buffered []byte
}

// Write implements io.Writer.
func (b *uploadBody) Write(p []byte) (int, error) {
	const pieceBytes = 64 << 10
	for rest := p; len(rest) > 0; {
		n := min(len(rest), pieceBytes-len(b.buffered))
		b.buffered, rest = append(b.buffered, rest[:n]...), rest[n:]
		if len(b.buffered) < pieceBytes {
			break
		}
		if err := b.flush(); err != nil {
			return 0, err
		}
	}
	return len(p), nil
}

func (b *uploadBody) flush() error {
	if len(b.buffered) == 0 {
		return nil
	}
	b.watchdog.Stop() // waiting for the rate limit is no stall
	err := throttle(b.ctx, b.s.uploadRate, int64(len(b.buffered)))
	b.watchdog.Reset(requestTimeout)
	if err == nil {
		_, err = b.pipe.Write(b.buffered)
	}
	b.buffered = b.buffered[:0]
	return err
}

// publish stores m and commits it in place of the plan's manifest, together with change, which may be nil. added are the
// objects that this pass has uploaded for it.
func (p *pass) publish(ctx context.Context, m, added manifest, change func(next *metadata.Tier)) error {
	var name string
	var err error
	if len(m) > 0 {
		name = p.newObjectID(m[len(m)-1].End).name(manifestSuffix)
		if err = p.bucket.put(ctx, name, m.encode(p.bucket.shard)); err != nil {
			return err
		}
		if err := p.bucket.confirm(ctx); err != nil {
			return err // the objects may have gone to another store
		}
		p.s.cache.put(p.bucket.dir+name, m, manifestBytes(int64(len(m))))
	}
	err = p.s.commit(ctx, p.log, p.bucket.storeID, func(next *metadata.Tier) error {
		if next.Manifest != p.tier.Manifest {
			return errManifestChanged
		}
		m.summarize(next, name)
		for _, e := range m.from(next.End) {
			next.Takeovers = withTakeover(next.Takeovers, p.bucket.tags.takeoverOf(e.objectID), max(e.Offset, next.End))
		}
		if change != nil {
			change(next)
		}
		next.Takeovers = withTakeover(next.Takeovers, p.bucket.tags.takeover, next.End)
		return nil
	})
	// Whichever manifest has lost is deleted. If the outcome is unknown, that is left to the next audit.
	switch {
	case err == nil:
		p.w.rememberOldest(name, m)
		if old := p.tier.Manifest; old != "" {
			p.s.cache.forget(p.bucket.dir + old)
			p.s.deletions.add(p.bucket, []string{old})
		}
	case errors.As(err, new(notCommitted)) && name != "":
		// No history has ever listed these, so they need not wait for a claim.
		p.s.cache.forget(p.bucket.dir + name)
		if p.bucket.delete(ctx, append(added.names(), name)) != nil {
			p.w.requestAudit()
		}
	}
	return err
}

// withTakeover returns starts followed by an upload under the given takeover number at offset. It does not modify its
// argument.
func withTakeover(starts []metadata.TakeoverStart, takeover uint32, offset ids.Offset) []metadata.TakeoverStart {
	if n := len(starts); n > 0 && takeover <= starts[n-1].Takeover {
		return starts
	}
	return append(slices.Clip(starts), metadata.TakeoverStart{Takeover: takeover, Offset: offset})
}

func (m manifest) names() []string {
	names := make([]string, len(m))
	for i := range m {
		names[i] = m[i].name()
	}
	return names
}
