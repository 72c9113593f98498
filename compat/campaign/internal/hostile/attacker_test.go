package hostile

import (
	"io"
	"math/rand/v2"
	"net"
	"testing"
	"time"
)

// Every role must work against a server that never responds and one that disconnects immediately.
func TestAttackersTolerateUnresponsiveServer(t *testing.T) {
	for name, serve := range map[string]func(net.Conn){
		"silent": func(c net.Conn) { _, _ = io.Copy(io.Discard, c) },
		"closes": func(net.Conn) {},
	} {
		t.Run(name, func(t *testing.T) {
			l, err := net.Listen("tcp", "127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = l.Close() }()
			go func() {
				for {
					c, err := l.Accept()
					if err != nil {
						return
					}
					go func() {
						defer func() { _ = c.Close() }()
						serve(c)
					}()
				}
			}()
			frames := newTestGenerator()
			for r := range roleFrames + 1 {
				report := trafficReport{Actions: map[string]int64{}}
				m := &attacker{
					o: TrafficOptions{Addr: l.Addr().String(), Topic: "t"}, frames: frames,
					random: rand.New(rand.NewPCG(1, uint64(r))), report: &report,
					chosen: true, role: r,
				}
				for range 2 * stallTicks {
					if _, err := m.act(time.Now().Add(2 * time.Millisecond)); err != nil {
						t.Errorf("role %d: %v", r, err)
					}
				}
				m.close()
				if name == "closes" && r == roleFrames && report.Closed == 0 {
					t.Error("no closed connection was noticed")
				}
			}
		})
	}
}
