package pace

import (
	"context"
	"errors"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/network"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
)

const timeout = 10 * time.Second

func TestTimeoutCountsOnlyTimeWithoutProgress(t *testing.T) {
	const minute = time.Minute
	for name, tt := range map[string]struct {
		conns, bytesPerSecond int
		lasts                 time.Duration
		separate              bool // each second's bytes are a response of their own
		min, max              time.Duration
	}{
		"silent peer":           {conns: 1, min: timeout, max: timeout},
		"slow, then silent":     {conns: 1, bytesPerSecond: 20_000, lasts: minute, min: minute, max: minute + timeout},
		"overlapping transfers": {conns: 3, bytesPerSecond: 20_000, lasts: minute, min: minute, max: minute + timeout},
		"one byte at a time":    {conns: 1, bytesPerSecond: 1, lasts: minute, min: timeout, max: timeout + time.Second},
		"quick retries":         {conns: 1, bytesPerSecond: 20_000, lasts: minute, separate: true, min: timeout, max: timeout},
	} {
		memnet.Run(t, name, func(t *testing.T) {
			var clock Clock
			start := time.Now()
			for range tt.conns {
				near, far := net.Pipe()
				defer far.Close()
				conn := clock.Watch(near)
				go func() {
					for buf := make([]byte, 64<<10); ; {
						if _, err := conn.Read(buf); err != nil {
							return
						}
						if tt.separate {
							_ = conn.SetReadDeadline(time.Time{})
						}
					}
				}()
				go func() {
					for ; time.Since(start) < tt.lasts; time.Sleep(time.Second) {
						_, _ = far.Write(make([]byte, tt.bytesPerSecond))
					}
				}()
			}
			ctx, cancel := clock.WithTimeout(t.Context(), timeout)
			defer cancel()
			derived, cancelDerived := context.WithCancel(ctx)
			defer cancelDerived()
			<-derived.Done()
			if got := time.Since(start); got < tt.min || got > tt.max || !errors.Is(derived.Err(), context.DeadlineExceeded) {
				t.Errorf("got %v after %v, want a timeout after %v to %v", derived.Err(), got, tt.min, tt.max)
			}
			time.Sleep(tt.lasts) // lets the writers end
		})
	}
}

func TestSlowWriteStopsClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var clock Clock
		near, far := net.Pipe()
		go func() {
			for range 60 {
				time.Sleep(time.Second)
				_, _ = io.CopyN(io.Discard, far, writeChunkBytes)
			}
		}()
		conn, start := clock.Watch(near), clock.Now()
		testutil.Must(t, conn.SetWriteDeadline(time.Now().Add(timeout)))
		_, err := conn.Write(make([]byte, 60*writeChunkBytes))
		if counted := clock.Now().Sub(start); err != nil || counted != 0 {
			t.Errorf("got %v, and the clock advanced by %v", err, counted)
		}
	})
}

func TestLookupStopsClockUnlessItFails(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		n := memnet.Of(t)
		l, err := n.Listen(t.Context(), "tcp", "127.0.0.1:9092")
		testutil.Must(t, err)
		defer l.Close()
		n.SetResolver(func(_ context.Context, host string) ([]string, error) {
			if time.Sleep(5 * time.Second); host != "broker" {
				return nil, errors.New("no such host")
			}
			return []string{"127.0.0.1"}, nil
		})
		var clock Clock
		ctx, cancel := clock.WithTimeout(t.Context(), time.Second)
		defer cancel()
		conn, err := clock.Dial(ctx, n, "tcp", "broker:9092", time.Second)
		testutil.Must(t, err)
		defer conn.Close()
		testutil.Must(t, ctx.Err())

		start := clock.Now()
		_, err = clock.Dial(ctx, n, "tcp", "unknown:9092", time.Second)
		counted := clock.Now().Sub(start)
		if !network.IsLookupError(err) || clock.LookupError() == nil || counted != 5*time.Second {
			t.Errorf("got %v, and the clock advanced by %v", err, counted)
		}
	})
}

func TestSlowLookupsDoNotHideADeadServer(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		const lookup = 5 * time.Second
		memnet.Of(t).SetResolver(func(ctx context.Context, _ string) ([]string, error) {
			return []string{"127.0.0.1"}, await.Sleep(ctx, lookup)
		})
		var clock Clock
		start := time.Now()
		ctx, cancel := clock.WithTimeout(t.Context(), timeout)
		defer cancel()
		for await.Sleep(ctx, 100*time.Millisecond) == nil {
			if _, err := clock.Dial(ctx, memnet.Of(t), "tcp", "broker:9092", time.Second); err == nil {
				t.Fatal("connected to a closed port")
			}
		}
		testutil.ExpectElapsed(t, start, lookup+timeout)
	})
}

func TestDeadlineOfParentIsObeyed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		parent, cancelParent := context.WithTimeout(t.Context(), time.Second)
		defer cancelParent()
		var clock Clock
		start := time.Now()
		clock.startLookup("broker:9092")
		ctx, cancel := clock.WithTimeout(parent, timeout)
		defer cancel()
		<-ctx.Done()
		testutil.ExpectElapsed(t, start, time.Second)
	})
}
