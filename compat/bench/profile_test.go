package main

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/google/pprof/profile"
)

func TestProfileSamplesAreClassified(t *testing.T) {
	tests := []struct {
		want  string
		stack []string // innermost first
	}{
		{"UDP", []string{
			"internal/runtime/syscall.Syscall6", "syscall.RawSyscall6",
			"golang.org/x/net/internal/socket.recvmmsg", "github.com/quic-go/quic-go.x",
		}},
		{"UDP", []string{
			"runtime.memmove", "github.com/felixlog/felix/internal/udp.(*packetConn).next",
			"github.com/quic-go/quic-go.x",
		}},
		{"crypto", []string{
			"crypto/internal/fips140/aes/gcm.gcmAesDec", "crypto/cipher.x",
			"github.com/quic-go/quic-go/internal/handshake.x",
		}},
		{"quic-go", []string{"runtime.mallocgc", "sync.(*Pool).Get", "github.com/quic-go/quic-go.getPacketBuffer"}},
		{"app", []string{"runtime.memmove", "github.com/felixlog/felix/felixproto.x"}},
		{"app", []string{
			"internal/runtime/syscall.Syscall6", "syscall.pwrite", "internal/poll.(*FD).Pwrite",
			"os.(*File).WriteAt", "github.com/felixlog/felix/log.x",
		}},
		{"runtime", []string{"runtime.futex", "runtime.mcall"}},
		{"other", []string{"net/http.x", "runtime.goexit"}},
	}
	p := &profile.Profile{SampleType: []*profile.ValueType{{Type: "cpu", Unit: "nanoseconds"}}}
	want := map[string]float64{}
	for i, tt := range tests {
		s := &profile.Sample{Value: []int64{1}}
		for _, name := range tt.stack {
			f := &profile.Function{ID: uint64(len(p.Function) + 1), Name: name}
			l := &profile.Location{ID: f.ID, Line: []profile.Line{{Function: f}}}
			p.Function, p.Location, s.Location = append(p.Function, f), append(p.Location, l), append(s.Location, l)
		}
		if got := classOf(s); got != tt.want {
			t.Errorf("stack %d is %s, want %s", i, got, tt.want)
		}
		p.Sample = append(p.Sample, s)
		want[tt.want] += 1 / float64(len(tests))
	}
	path := filepath.Join(t.TempDir(), "profile")
	f, err := os.Create(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if err := p.Write(f); err != nil {
		t.Fatal(err)
	}
	got, err := profileShares(path)
	if err != nil {
		t.Fatal(err)
	}
	for class, share := range want {
		if got[class] != share {
			t.Errorf("%s is %v of the profile, want %v", class, got[class], share)
		}
	}
}
