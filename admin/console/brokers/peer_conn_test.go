package brokers

import (
	"errors"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/testutil"
)

func TestPeerConnWritesUntilReaderStalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const chunks = 30
		near, far := net.Pipe()
		go func() {
			for range chunks {
				time.Sleep(time.Second)
				_, _ = io.CopyN(io.Discard, far, writeChunkBytes)
			}
		}()
		conn, start := peerConn{near}, time.Now()
		testutil.Must(t, conn.SetWriteDeadline(start.Add(time.Second)))
		n, err := conn.Write(make([]byte, 2*chunks*writeChunkBytes))
		if n != chunks*writeChunkBytes || !errors.Is(err, errStalled) {
			t.Errorf("wrote %d bytes: %v", n, err)
		}
		testutil.ExpectElapsed(t, start, chunks*time.Second+writeTimeout)
	})
}
