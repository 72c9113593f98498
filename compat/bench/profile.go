package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"github.com/google/pprof/profile"
)

// profileSeconds is the duration of a CPU profile.
const profileSeconds = 3

// startProfile starts fetching a CPU profile if ctx has a profileKey. The returned function waits for it.
func (b *bench) startProfile(ctx context.Context, metrics string) func() error {
	path, ok := ctx.Value(profileKey{}).(string)
	if !ok || metrics == "" {
		return func() error { return nil }
	}
	var wg sync.WaitGroup
	var err error
	wg.Go(func() { err = fetchProfile(ctx, metrics, path) })
	return func() error {
		wg.Wait()
		return err
	}
}

func fetchProfile(ctx context.Context, metrics, path string) error {
	url := fmt.Sprintf("http://%s/debug/pprof/profile?seconds=%d", metrics, profileSeconds)
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s", url, resp.Status)
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	_, err = io.Copy(f, resp.Body)
	return errors.Join(err, f.Close())
}

// profileClasses maps function name prefixes to CPU profile categories. The first match wins.
var profileClasses = []struct {
	class  string
	prefix []string
}{
	// Socket system calls and the splitting of GRO datagrams.
	{"UDP", []string{
		"golang.org/x/net/", "net.(*UDPConn)", "net.(*netFD)", "net.(*conn)", "internal/poll.(*FD).ReadMsg",
		"internal/poll.(*FD).WriteMsg",
		"internal/poll.(*FD).RawRead", "internal/poll.(*FD).RawWrite", "internal/poll.(*FD).ReadFrom",
		"internal/poll.(*FD).WriteTo",
		"github.com/felixlog/felix/internal/udp.",
	}},
	{"crypto", []string{"crypto/", "golang.org/x/crypto/", "math/big", "vendor/golang.org/x/crypto/"}},
	{"quic-go", []string{"github.com/quic-go/"}},
	{"app", []string{
		"github.com/felixlog/felix/", "os.(*File)", "internal/poll.(*FD)", "hash/crc32",
		"github.com/prometheus/", "main.",
	}},
}

// attributedToCaller lists prefixes of runtime and library functions whose CPU time is charged to their caller.
var attributedToCaller = []string{
	"runtime.", "runtime/", "internal/runtime/", "sync.", "sync/", "internal/sync.", "syscall.", "internal/bytealg",
	"time.", "context.", "sort.", "slices.", "bytes.",
	"internal/race", "golang.org/x/sys/", "encoding/binary", "errors.", "io.", "container/", "internal/syscall",
	"aeshash", "memeq", "cmpbody",
	"gogo", "indexbyte", "reflect.", "maps.", "iter.", "atomic.", "strconv.", "unicode/", "net/netip.", "math/",
	"cmp.", "hash/maphash", "internal/reflectlite",
}

// profileShares returns each category's fraction of a CPU profile. GC and scheduling count as "runtime".
func profileShares(path string) (map[string]float64, error) {
	raw, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	p, err := profile.ParseData(raw)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	if len(p.SampleType) == 0 {
		return nil, fmt.Errorf("%s has no samples", path)
	}
	shares, total := map[string]float64{}, 0.0
	for _, s := range p.Sample {
		v := float64(s.Value[len(s.Value)-1])
		total += v
		shares[classOf(s)] += v
	}
	for class := range shares {
		shares[class] /= max(total, 1)
	}
	return shares, nil
}

// classOf returns the category of the innermost stack frame that is not in attributedToCaller.
func classOf(s *profile.Sample) string {
	for _, loc := range s.Location { // innermost first
		for _, line := range loc.Line {
			if line.Function == nil {
				continue
			}
			name := line.Function.Name
			for _, c := range profileClasses {
				if hasPrefix(name, c.prefix) {
					return c.class
				}
			}
			if !hasPrefix(name, attributedToCaller) {
				return "other"
			}
		}
	}
	return "runtime"
}

func hasPrefix(name string, prefixes []string) bool {
	for _, p := range prefixes {
		if strings.HasPrefix(name, p) {
			return true
		}
	}
	return false
}
