package stall

import (
	"errors"
	"io"
	"net"
	"os"
	"testing"
	"testing/synctest"
	"time"
)

func TestDeadlineIsRenewedOnlyByRealProgress(t *testing.T) {
	const size, window = 4 << 20, 5 * time.Second
	for name, c := range map[string]struct {
		bytesPerSecond int
		want           error
	}{"slow link": {250_000, nil}, "trickle": {1, os.ErrDeadlineExceeded}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				near, far := net.Pipe()
				conn := RenewDeadlines(near)
				sent := make(chan struct{})
				go func() {
					defer close(sent)
					for range time.Tick(time.Second) {
						if _, err := far.Write(make([]byte, c.bytesPerSecond)); err != nil {
							return
						}
					}
				}()
				start := time.Now()
				_ = conn.SetDeadline(start.Add(window))
				_, err := io.ReadFull(conn, make([]byte, size))
				if took := time.Since(start); !errors.Is(err, c.want) || err != nil && took != window {
					t.Errorf("got %v after %v, want %v", err, took, c.want)
				}
				_ = conn.Close()
				<-sent
			})
		})
	}
}
