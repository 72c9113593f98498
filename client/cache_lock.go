package client

import (
	"bytes"
	"cmp"
	"context"
	cryptorand "crypto/rand"
	"errors"
	"maps"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/felixlog/felix/internal/await"
)

var (
	// ErrLocked means that a lock has another holder.
	ErrLocked = errors.New("felix: the lock is held")
	// ErrLockLost means that a lock was not renewed in time or was deleted, so it may have another holder.
	ErrLockLost = errors.New("felix: the lock was lost")

	errLockTTL = &Error{Code: CodeInvalidRequest, Class: ClassFatal, Message: "a lock's TTL must be at least 100 ms"}
)

// LockOptions configures Cache.Lock and Cache.TryLock.
type LockOptions struct {
	// Owner describes the holder for Cache.LockOwner. Holders with the same Owner still exclude each other.
	Owner string
	// TTL is how long the lock outlasts a holder that has crashed. It should exceed the time of a failover. The minimum
	// is 100 ms. Default: 15 s.
	TTL time.Duration
}

// Lock is a distributed lock that this process holds. It renews itself until Unlock is called or the client is closed.
// Its methods are safe for concurrent use.
//
// A paused process can lose a lock without noticing in time. To be safe from that, pass Token to the protected resource
// and let it reject any token below the highest that it has seen.
type Lock struct {
	cache *Cache
	key   string
	value []byte // a random ID, a space and the owner
	ttl   time.Duration
	token int64

	ctx    context.Context //nolint:containedctx // lasts as long as the lock
	cancel context.CancelCauseFunc

	turn    chan struct{} // holds a token once renew has returned, except during an Unlock; guards version
	version int64         // the latest that is known
}

// TryLock acquires the lock that is stored under key, or returns ErrLocked. The cache should be durable, because an
// in-memory one can evict the lock. ctx applies only to this call.
//
// A failed call may have acquired the lock, for example if ctx ended while its request was in flight. The client then
// releases it in the background, for which Client.Close waits up to a second. If that fails too, the lock expires.
func (c *Cache) TryLock(ctx context.Context, key string, o LockOptions) (*Lock, error) {
	l := &Lock{cache: c, key: key, value: []byte(cryptorand.Text() + " " + o.Owner), ttl: cmp.Or(o.TTL, 15*time.Second)}
	if l.ttl < 100*time.Millisecond {
		return nil, errLockTTL
	}
	sent := time.Now()
	if err := l.acquire(ctx, sent); err != nil {
		return nil, err
	}
	c.c.mu.Lock()
	defer c.c.mu.Unlock()
	if c.c.closed {
		return nil, ErrClosed
	}
	l.turn = make(chan struct{}, 1)
	l.ctx, l.cancel = context.WithCancelCause(c.c.ctx)
	c.c.wg.Go(func() { l.renew(sent) })
	return l, nil
}

// acquire writes the lock's key. The request continues after ctx has ended, because only its response shows when a
// release can no longer overtake it.
func (l *Lock) acquire(ctx context.Context, sent time.Time) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	c := l.cache.c
	result, done := make(chan error), make(chan struct{})
	c.mu.Lock()
	if c.closed {
		c.mu.Unlock()
		return ErrClosed
	}
	c.acquiring[done] = ctx.Done()
	c.wg.Go(func() {
		detached, cancel := c.timeoutContext(context.WithoutCancel(ctx), 2*c.cfg.RequestTimeout+l.ttl)
		defer cancel()
		err := l.put(detached, sent)
		pending := errors.Is(err, ErrOutcomeUnknown) && !l.releaseIfWritten(detached)
		select {
		case result <- err:
		case <-ctx.Done():
			if err == nil {
				_ = l.release(detached) // if this fails, the lock expires
			}
		}
		c.mu.Lock()
		delete(c.acquiring, done)
		c.mu.Unlock()
		close(done)
		// A request whose response was lost can still be applied, for example by way of a server that forwards it.
		for pause := 20 * time.Millisecond; pending && pause < l.ttl && await.Sleep(detached, pause) == nil; pause *= 2 {
			pending = !l.releaseIfWritten(detached)
		}
	})
	c.mu.Unlock()
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// put makes one attempt to write the lock's key.
func (l *Lock) put(ctx context.Context, sent time.Time) error {
	applied, version, err := l.cache.PutIf(ctx, l.key, l.value, l.ttl, NoVersion)
	l.token, l.version = version, version
	switch {
	case err != nil:
		return err
	case !applied:
		return ErrLocked
	case l.timeLeft(sent) <= 0:
		_ = l.release(ctx) // the server may have started the TTL only now
		return ErrLockLost
	}
	return nil
}

// releaseIfWritten releases the lock after an acquisition with an unknown outcome, and reports whether it did.
func (l *Lock) releaseIfWritten(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, l.ttl)
	defer cancel()
	e, _, err := l.cache.do(ctx, OpGet(l.key))
	if err != nil || !bytes.Equal(e.Value, l.value) {
		return false
	}
	l.version = e.Version
	return l.release(ctx) == nil
}

// awaitCancelledLocks waits briefly until the locks of cancelled calls are released. A program that was interrupted
// closes its client directly after such a call.
func (c *Client) awaitCancelledLocks() {
	c.mu.Lock()
	acquiring := maps.Clone(c.acquiring)
	c.mu.Unlock()
	deadline := time.Now().Add(time.Second)
	for done, cancelled := range acquiring {
		select {
		case <-cancelled:
		default:
			continue
		}
		select {
		case <-done:
		case <-time.After(time.Until(deadline)):
		}
	}
}

// Lock is like TryLock, but tries until it has the lock or ctx ends. Waiters are not served in order.
func (c *Cache) Lock(ctx context.Context, key string, o LockOptions) (*Lock, error) {
	const minPause, maxPause = 2 * time.Millisecond, 100 * time.Millisecond
	for pause := minPause; ; pause = min(2*pause, maxPause) {
		// Each attempt has its own ID, so releasing one that is applied late cannot affect a later one.
		l, err := c.TryLock(ctx, key, o)
		busy := errors.Is(err, ErrLocked) || errors.Is(err, ErrLockLost)
		transient := err != nil && (shouldRetry(err, true) || errors.Is(err, context.DeadlineExceeded))
		unavailable := transient && !errors.Is(err, ErrNotFound)
		if !busy && !unavailable && !errors.Is(err, ErrOutcomeUnknown) {
			return l, err
		}
		if err := await.Sleep(ctx, pause+rand.N(pause)); err != nil {
			return nil, err
		}
	}
}

// LockOwner returns the LockOptions.Owner of a lock's holder, or ErrCacheMiss if the lock is free.
func (c *Cache) LockOwner(ctx context.Context, key string) (string, error) {
	value, err := c.Get(ctx, key)
	_, owner, _ := strings.Cut(string(value), " ")
	return owner, err
}

// Token returns the fencing token. It is higher than that of every earlier holder, as long as the cache is neither
// deleted nor restored from a backup.
func (l *Lock) Token() int64 { return l.token }

// Context returns a context that ends when the lock is released, or with the cause ErrLockLost shortly before it can
// expire. Use it for the protected work.
func (l *Lock) Context() context.Context { return l.ctx }

// timeLeft returns how long the lock is safe after a successful write that was sent at the given time. The server
// started the TTL no earlier than that. The margin allows for clock drift, and for the holder to stop.
func (l *Lock) timeLeft(sent time.Time) time.Duration { return l.ttl - l.ttl/10 - time.Since(sent) }

func (l *Lock) renew(sent time.Time) {
	defer func() { l.turn <- struct{}{} }()
	expiry := time.AfterFunc(l.timeLeft(sent), func() { l.cancel(ErrLockLost) })
	defer expiry.Stop()
	for pause := l.ttl / 4; await.Sleep(l.ctx, pause-time.Since(sent)) == nil; {
		sent = time.Now()
		// A server that hangs must leave time for another attempt.
		ctx, cancel := context.WithTimeout(l.ctx, l.ttl/3)
		err := l.ifHeld(ctx, func() CacheOp { return OpPutIf(l.key, l.value, l.ttl, l.version) })
		cancel()
		switch {
		case err == nil:
			expiry.Reset(l.timeLeft(sent))
			pause = l.ttl / 4
		case errors.Is(err, ErrLockLost):
			l.cancel(err)
		default:
			pause = l.ttl / 50
		}
	}
}

// ifHeld executes an operation that is conditional on l.version, or returns ErrLockLost.
func (l *Lock) ifHeld(ctx context.Context, op func() CacheOp) error {
	for {
		e, applied, err := l.cache.do(ctx, op())
		if err == nil && !applied {
			// A renewal with an unknown outcome may have changed the version. Only this holder writes its ID.
			if e, _, err = l.cache.do(ctx, OpGet(l.key)); err == nil && !bytes.Equal(e.Value, l.value) {
				err = ErrLockLost
			}
		}
		if err != nil {
			return err
		}
		if l.version = e.Version; applied {
			return nil
		}
	}
}

// Unlock ends Context and releases the lock, but never that of another holder. It returns ErrLockLost if the lock has
// expired or was deleted. After any other error, the lock expires within its TTL. A repeated call does nothing. Unlock
// works even if ctx has ended, so that it can be deferred, and takes at most the TTL or Config.RequestTimeout.
func (l *Lock) Unlock(ctx context.Context) error {
	l.cancel(nil)
	<-l.turn
	defer func() { l.turn <- struct{}{} }()
	if l.version == NoVersion {
		return nil
	}
	return l.release(context.WithoutCancel(ctx))
}

// release deletes the key if it has this holder's ID. The condition makes that safe to repeat.
func (l *Lock) release(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, min(l.ttl, l.cache.c.cfg.RequestTimeout))
	defer cancel()
	for repeated := false; ; repeated = true {
		err := l.ifHeld(ctx, func() CacheOp { return OpDeleteIf(l.key, l.version) })
		if repeated && errors.Is(err, ErrLockLost) { // the earlier attempt was applied
			l.version = NoVersion
			return nil
		}
		if !errors.Is(err, ErrOutcomeUnknown) || await.Sleep(ctx, 10*time.Millisecond) != nil {
			return err
		}
	}
}
