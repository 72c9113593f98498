package kafkaproto

import (
	"context"
	"errors"

	"github.com/felixlog/felix/broker"
)

// A partition whose records are only in the object store never delays a fetch. It counts as empty until its download
// has finished, which wakes the fetch like a new record. The download continues after the fetch has timed out, so that
// a consumer advances however slow the store is. A failed download is reported with the response, but does not hasten
// it, or the client would retry in a tight loop.

// download returns the result of broker.Shard.Download. tiered is false if p's records are local.
func (p *fetchPart) download() (tiered bool, _ error) {
	if p.offset >= p.bounds.LocalStart || p.follower {
		return false, nil
	}
	reader, ok := p.shard.(broker.Reader)
	if !ok {
		return false, nil
	}
	return true, reader.Download(p.offset)
}

// awaitDownloadLocked registers p to wake the fetch when its download ends. Unless it is waiting, needsCheck reports
// whether the records have arrived since the last call.
func (f *fetchOp) awaitDownloadLocked(p *fetchPart) (waiting, needsCheck bool) {
	tiered, err := p.download()
	if tiered && err == nil && !p.downloaded {
		// The download may have ended after the last completion check, and then nothing would wake the fetch. One more
		// check is enough: a fetch that is still below min_bytes waits for new records as usual.
		p.downloaded = true
		return false, true
	}
	pending, ok := errors.AsType[*broker.DownloadPending](err)
	if !ok {
		return false, false
	}
	f.refs.Add(1)
	notify := p.waiter.Notify
	p.waiting, p.stopDownloadWait = true, context.AfterFunc(pending.Done, func() { notify(nil) })
	return true, false
}

// cancelWait is like shard.CancelWait for either kind of wait.
func (p *fetchPart) cancelWait() bool {
	if p.stopDownloadWait != nil {
		return p.stopDownloadWait()
	}
	return p.shard.CancelWait(&p.waiter)
}

// readError returns the error to report for a read. It is nil if the client should simply fetch again.
func readError(err error) error {
	if pending, ok := errors.AsType[*broker.DownloadPending](err); ok {
		return pending.Previous
	}
	if errors.Is(err, broker.ErrReadAgain) {
		return nil
	}
	return err
}
