package native

import (
	"errors"
	"net"
	"sync"
	"testing"
)

// udpProxy forwards datagrams between one client and a server, and records the sizes of the client's datagrams.
type udpProxy struct {
	addr string

	mu    sync.Mutex
	sizes []int // guarded by mu
}

func newUDPProxy(t *testing.T, target string) *udpProxy {
	t.Helper()
	to, err := net.ResolveUDPAddr("udp", target)
	if err != nil {
		t.Fatal(err)
	}
	front, err := net.ListenUDP("udp", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	back, err := net.DialUDP("udp", nil, to)
	if err != nil {
		t.Fatal(err)
	}
	f := &udpProxy{addr: front.LocalAddr().String()}
	first := make(chan *net.UDPAddr, 1)
	var wg sync.WaitGroup
	wg.Go(func() {
		b := make([]byte, 1<<16)
		for known := false; ; {
			n, from, err := front.ReadFromUDP(b)
			if err != nil {
				return
			}
			f.mu.Lock()
			f.sizes = append(f.sizes, n)
			f.mu.Unlock()
			if !known {
				first <- from
				known = true
			}
			if _, err := back.Write(b[:n]); errors.Is(err, net.ErrClosed) {
				return
			}
		}
	})
	done := make(chan struct{})
	wg.Go(func() {
		var client *net.UDPAddr
		select {
		case client = <-first:
		case <-done:
			return
		}
		b := make([]byte, 1<<16)
		for {
			n, err := back.Read(b)
			if errors.Is(err, net.ErrClosed) {
				return
			}
			if err != nil {
				continue // the server is temporarily unreachable
			}
			if _, err := front.WriteToUDP(b[:n], client); errors.Is(err, net.ErrClosed) {
				return
			}
		}
	})
	t.Cleanup(func() {
		close(done)
		if err := errors.Join(front.Close(), back.Close()); err != nil {
			t.Error(err)
		}
		wg.Wait()
	})
	return f
}

// sentSizes returns the sizes of the datagrams that the client has sent so far.
func (f *udpProxy) sentSizes() []int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return append([]int(nil), f.sizes...)
}
