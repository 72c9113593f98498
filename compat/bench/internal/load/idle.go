package load

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/felixlog/felix/compat/bench/internal/native"
	"github.com/felixlog/felix/compat/harness"
)

// MemorySample is the server's memory usage at one step of the Idle load.
type MemorySample struct {
	// RSS is resident memory in bytes.
	RSS int64 `json:"rss"`
	// Live is the size of the heap and stacks after a GC, in bytes, or 0 if unavailable.
	Live int64 `json:"live"`
}

// memorySampleDelay is how long the server is left idle before its memory is sampled.
const memorySampleDelay = 2 * time.Second

// runIdle runs the Idle load. It samples server memory initially and after opening connections, streams and
// subscriptions, and then measures idle CPU time.
func runIdle(ctx context.Context, spec *Spec, out io.Writer) (*Result, error) {
	if spec.PubSub == nil || spec.PubSub.Native == nil {
		return nil, errors.New("an idle load needs a native server")
	}
	res := &Result{}
	measure := func() error {
		if err := harness.Sleep(ctx, memorySampleDelay); err != nil {
			return err
		}
		h, err := sampleMemory(ctx, spec.ServerPID, spec.Metrics)
		res.Memory = append(res.Memory, h)
		return err
	}
	if err := measure(); err != nil {
		return nil, err
	}
	var conns []*native.Conn
	defer func() {
		for _, c := range conns {
			_ = c.Close()
		}
	}()
	for i := range spec.PubSub.Connections {
		c, err := spec.PubSub.Native.Dial(ctx)
		if err != nil {
			return nil, fmt.Errorf("connection %d: %w", i, err)
		}
		conns = append(conns, c)
		if _, err := c.Open(ctx); err != nil {
			return nil, fmt.Errorf("connection %d: %w", i, err)
		}
	}
	if err := measure(); err != nil {
		return nil, err
	}
	for i, c := range conns {
		for range spec.PubSub.Streams {
			if _, err := c.Open(ctx); err != nil {
				return nil, fmt.Errorf("stream of connection %d: %w", i, err)
			}
		}
	}
	if err := measure(); err != nil {
		return nil, err
	}
	for i, c := range conns {
		for range spec.PubSub.Subscriptions {
			if _, err := c.Subscribe(ctx, spec.PubSub.Stream); err != nil {
				return nil, fmt.Errorf("subscription of connection %d: %w", i, err)
			}
		}
	}
	if err := measure(); err != nil {
		return nil, err
	}
	m, err := startMeter(out, spec)
	if err != nil {
		return nil, err
	}
	return res, errors.Join(harness.Sleep(ctx, seconds(spec.Seconds)), m.end(res))
}

// sampleMemory reads a server's memory usage. metrics is its pprof address, or "" if it has none.
func sampleMemory(ctx context.Context, pid int, metrics string) (h MemorySample, err error) {
	mem, err := harness.ReadMemory(pid)
	if err != nil {
		return h, err
	}
	h.RSS = mem.RSS
	if metrics == "" {
		return h, nil
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+metrics+"/debug/pprof/heap?debug=1&gc=1", nil)
	if err != nil {
		return h, err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return h, err
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != http.StatusOK {
		return h, errors.Join(err, fmt.Errorf("heap profile: %s", resp.Status))
	}
	// The text form ends with the runtime's statistics: # HeapAlloc = n, # Stack = n / n.
	for line := range strings.Lines(string(b)) {
		name, value, ok := strings.Cut(strings.TrimPrefix(strings.TrimSpace(line), "# "), " = ")
		if !ok || name != "HeapAlloc" && name != "Stack" {
			continue
		}
		value, _, _ = strings.Cut(value, " ")
		n, err := strconv.ParseInt(value, 10, 64)
		if err != nil {
			return h, err
		}
		h.Live += n
	}
	return h, nil
}
