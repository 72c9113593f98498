package transport

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"io"
	"net"
	"os"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/network"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
)

func expectStreamError(t *testing.T, err error) {
	t.Helper()
	if !errors.As(err, new(*StreamError)) {
		t.Errorf("got %v, want a stream error", err)
	}
}

// fill writes random bytes until the stream blocks, and returns them.
func fill(t *testing.T, out SendStream) (written []byte) {
	t.Helper()
	for b := make([]byte, 10_000); ; written = append(written, b...) {
		_, _ = rand.Read(b)
		if err := out.TryWriteAll(b); errors.Is(err, ErrWouldBlock) {
			return written
		} else if err != nil {
			t.Fatal(err)
		}
	}
}

func expectData(t *testing.T, in io.Reader, want []byte) {
	t.Helper()
	if got, err := io.ReadAll(in); err != nil || !bytes.Equal(got, want) {
		t.Errorf("read %d bytes and %v, want the %d that were written", len(got), err, len(want))
	}
}

func TestHalfCloseLeavesOtherDirectionOpen(t *testing.T) {
	s := startServer(t)
	client, server := s.connect()
	near, far := openStream(t, client, server)
	request := fill(t, near)
	must(t, near.Close())
	expectData(t, far, request)
	response := fill(t, far)
	must(t, far.Close())
	expectData(t, near, response)
	s.expectSockets(1)
}

func TestResponseSurvivesUnreadRequest(t *testing.T) {
	s := startServer(t)
	client, server := s.connect()
	near, far := openStream(t, client, server)
	fill(t, near)
	response := fill(t, far)
	far.CancelRead(0)
	must(t, far.Close())
	<-near.Context().Done()
	_, err := near.Write([]byte("x"))
	expectStreamError(t, err)
	expectData(t, near, response)
	s.expectSockets(1)
}

func TestStreamIsUsableAfterTimeouts(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		client, server := startServer(t).connect()
		near, far := openStream(t, client, server)
		start := time.Now()
		must(t, far.SetReadDeadline(start.Add(time.Second)))
		if _, err := far.Read(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("read: %v", err)
		}
		testutil.ExpectElapsed(t, start, time.Second)
		data := make([]byte, 2<<20)
		_, _ = rand.Read(data)
		must(t, near.SetWriteDeadline(start.Add(2*time.Second)))
		n, err := near.Write(data)
		if !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Fatalf("wrote %d bytes: %v", n, err)
		}
		testutil.ExpectElapsed(t, start, 2*time.Second)
		must(t, errors.Join(far.SetReadDeadline(time.Time{}), near.SetWriteDeadline(time.Time{})))
		go func() {
			_, _ = near.Write(data[n:])
			_ = near.Close()
		}()
		expectData(t, far, data)
	})
}

func TestResetIsNotEndOfStream(t *testing.T) {
	for name, end := range map[string]func(*tcpStream){
		"reset":                    func(st *tcpStream) { st.CancelWrite(0) },
		"FIN without close_notify": func(st *tcpStream) { _ = st.sock.CloseWrite() },
	} {
		t.Run(name, func(t *testing.T) {
			client, server := startServer(t).connect()
			near, far := openStream(t, client, server)
			st, _ := near.(*tcpStream)
			end(st)
			_, err := io.ReadAll(far)
			expectStreamError(t, err)
		})
	}
}

func TestStalledEventStreamDoesNotBlockAnother(t *testing.T) {
	s := startServer(t)
	client, server := s.connect()
	open := func() (SendStream, ReceiveStream) {
		out, err := server.OpenUniStream()
		must(t, err)
		in, err := client.AcceptUniStream(t.Context())
		must(t, err)
		return out, in
	}
	stalled, unread := open()
	fill(t, stalled)
	out, in := open()
	data := make([]byte, 8<<20)
	go func() {
		_, _ = out.Write(data)
		_ = out.Close()
	}()
	expectData(t, in, data)
	unread.CancelRead(0)
	<-stalled.Context().Done() // without another write
	s.expectSockets(1)
}

// The peer may react to a close and reset the streams before this side has ended them.
func TestResetAfterLocalCloseReportsTheClose(t *testing.T) {
	client, server := startServer(t).connect()
	near, far := openStream(t, client, server)
	st, _ := near.(*tcpStream)
	st.session.cancel(&CloseError{ErrorCode: 7}) // the first step of CloseWithError
	far.CancelWrite(0)
	if _, err := io.ReadAll(near); !errors.As(err, new(*CloseError)) {
		t.Errorf("got %v, want the close error", err)
	}
}

// portableNetwork dials connections that have no non-blocking write, as on systems other than Linux.
type portableNetwork struct{ net.ListenConfig }

func (*portableNetwork) DialContext(ctx context.Context, family, addr string) (net.Conn, error) {
	c, err := new(net.Dialer).DialContext(ctx, family, addr)
	return struct{ net.Conn }{c}, err
}

func TestCloseCodeReachesPeerWithoutNonBlockingWrites(t *testing.T) {
	s := startServer(t)
	client, err := DialTCP(network.With(t.Context(), &portableNetwork{}), s.addr, patientOptions(clientTLS()))
	must(t, err)
	server := <-s.conns
	must(t, client.CloseWithError(7, "reason"))
	<-server.Context().Done()
	if closed, ok := errors.AsType[*CloseError](context.Cause(server.Context())); !ok || closed.ErrorCode != 7 {
		t.Errorf("closed with %v", context.Cause(server.Context()))
	}
}

func TestCloseCodeReachesPeerAndEndsStreams(t *testing.T) {
	s := startServer(t)
	client, server := s.connect()
	near, _ := openStream(t, client, server)
	must(t, server.CloseWithError(7, "reason"))
	<-client.Context().Done()
	closed, ok := errors.AsType[*CloseError](context.Cause(client.Context()))
	if !ok || !closed.Remote || closed.ErrorCode != 7 || closed.ErrorMessage != "reason" {
		t.Errorf("closed with %v", context.Cause(client.Context()))
	}
	if _, err := io.ReadAll(near); err == nil {
		t.Error("the stream ended cleanly")
	}
	s.expectSockets(0)
}
