package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/compat/bench/internal/report"
	"github.com/felixlog/felix/compat/harness"
)

const (
	listRoundTrip = 20 * time.Millisecond
	listedTopics  = 500
	listedKeys    = 10_000
)

// listScenario times a felixctl command over a slow link, beside a control that needs few round trips.
type listScenario struct {
	name, text       string
	prepare          func(context.Context, *deployment) error
	command, control string
}

// lists measures the commands whose round trips could grow with the number of items.
func (b *bench) lists(ctx context.Context) {
	backups := func(ctx context.Context, d *deployment) error {
		if err := createListedTopics(ctx, d); err != nil {
			return err
		}
		return errorOf(b.felixctl(ctx, d, "backup create backups"))
	}
	for _, l := range []listScenario{
		{"queues", "One of 500 topics has a queue.", createListedTopics, "queue ls", "queue ls t0"},
		{
			"unchanged-backup", "500 topics have one record each, and an earlier backup has them all.", backups,
			"backup create backups", "queue ls t0",
		},
		{
			"cache-scan", "A cache has 10,000 values of 20 B in one partition.", fillListedCache(1),
			"cache scan listed", "cache keys listed",
		},
		{
			"cache-scan-200", "A cache has 10,000 values of 20 B in 200 partitions.", fillListedCache(200),
			"cache scan listed", "cache get listed " + cacheKey(0),
		},
		{
			"cache-watch-200", "A cache has 10,000 values of 20 B in 200 partitions.", fillListedCache(200),
			"cache watch listed --current --count 10000", "cache get listed " + cacheKey(0),
		},
	} {
		s := b.newScenario("lists", l.name, fmt.Sprintf("%s The time is that of `felixctl %s` over TCP, with a round trip "+
			"of 20 ms. The control is `felixctl %s`.", l.text, l.command, l.control), "ms", "control ms", "server CPU ms")
		b.compare(ctx, s, comparison{variants: []variant{noSyncVariant}, setUp: b.listTrials(l)})
	}
}

func (b *bench) listTrials(l listScenario) setUpFunc {
	return func(ctx context.Context, v variant) (trial, error) {
		d, err := b.deploy(ctx, v, 1)
		if err == nil {
			err = l.prepare(ctx, d)
		}
		if err != nil {
			return nil, err
		}
		api, apiErr := startSlowLink(ctx, d.felix.API)
		native, err := startSlowLink(ctx, d.felix.Native)
		dev := filepath.Join(d.felix.DataDir, "dev")
		env := []string{
			"FELIX_CONTROLPLANE_URL=http://" + api, "FELIX_CONTROLPLANE_TOKEN_FILE=" + filepath.Join(dev, "api-token"),
			"FELIX_BROKERS=" + native, "FELIX_TRANSPORT=tcp", "FELIX_CA_FILE=" + filepath.Join(dev, "ca.pem"),
			"FELIX_TOKEN_FILE=" + filepath.Join(dev, "token"),
		}
		return func(ctx context.Context, _ time.Duration) (report.Figures, error) {
			control, controlErr := b.felixctl(ctx, d, l.control, env...)
			before, beforeErr := harness.CPUTime(d.pids...)
			elapsed, runErr := b.felixctl(ctx, d, l.command, env...)
			after, err := harness.CPUTime(d.pids...)
			f := report.Figures{"ms": millis(elapsed), "control ms": millis(control), "server CPU ms": millis(after - before)}
			return f, errors.Join(controlErr, beforeErr, runErr, err)
		}, errors.Join(apiErr, err)
	}
}

func millis(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }

// felixctl runs the felixctl beside d's binary, so that a baseline includes its client, and returns the time it took.
func (b *bench) felixctl(ctx context.Context, d *deployment, line string, env ...string) (time.Duration, error) {
	bin, err := filepath.Abs(filepath.Dir(cmp.Or(d.variant.Binary, b.in.FelixBinary)))
	if err != nil {
		return 0, err
	}
	cmd := exec.CommandContext(ctx, filepath.Join(bin, "felixctl"), strings.Fields(line)...)
	cmd.Dir = filepath.Join(d.felix.DataDir, "dev")
	cmd.Env = append(env, "FELIX_CLI_CONFIG="+filepath.Join(cmd.Dir, "felixctl.toml"))
	var stderr strings.Builder
	cmd.Stderr = &stderr
	start := time.Now()
	if err := cmd.Run(); err != nil {
		return 0, fmt.Errorf("felixctl %s: %w: %s", line, err, &stderr)
	}
	return time.Since(start), nil
}

// createListedTopics creates topics with one record each, and a queue on the first.
func createListedTopics(ctx context.Context, d *deployment) error {
	c, err := d.dialFelix(ctx)
	for i := 0; i < listedTopics && err == nil; i++ {
		name := "t" + strconv.Itoa(i)
		err = createResource(ctx, &d.felix, "stream", map[string]any{"stream": name, "durable": true, "shards": 1})
		if err == nil {
			_, err = c.PublishOnce(ctx, client.Stream{Name: name}, name, client.Record{Value: []byte(name)})
		}
	}
	if err != nil {
		return err
	}
	return c.Queue(client.Stream{Name: "t0"}, "workers").Join(ctx, 0)
}

func fillListedCache(shards int) func(context.Context, *deployment) error {
	return func(ctx context.Context, d *deployment) error {
		c, err := d.dialFelix(ctx)
		if err == nil {
			err = createResource(ctx, &d.felix, "cache", map[string]any{"cache": "listed", "durable": true, "shards": shards})
		}
		if err != nil {
			return err
		}
		return forEachKey(ctx, httpCallers, listedKeys, func(ctx context.Context, key string) error {
			return c.Cache("listed").Put(ctx, key, textValue[:20], 0)
		})
	}
}

// startSlowLink forwards TCP connections to target until ctx ends, and delays the data toward it by listRoundTrip.
func startSlowLink(ctx context.Context, target string) (addr string, _ error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", err
	}
	closeAfter(ctx, listener)
	go func() {
		for {
			near, err := listener.Accept()
			if err != nil {
				return
			}
			far, err := net.Dial("tcp", target)
			if err != nil {
				_ = near.Close()
				continue
			}
			go copyDelayed(far, near, listRoundTrip)
			go copyDelayed(near, far, 0)
		}
	}()
	return listener.Addr().String(), nil
}

// copyDelayed copies until src ends, and then closes dst.
func copyDelayed(dst, src net.Conn, delay time.Duration) {
	type packet struct {
		data []byte
		due  time.Time
	}
	inFlight := make(chan packet, 1024)
	go func() {
		defer close(inFlight)
		for buf := make([]byte, 64<<10); ; {
			n, err := src.Read(buf)
			if err != nil {
				return
			}
			inFlight <- packet{append([]byte(nil), buf[:n]...), time.Now().Add(delay)}
		}
	}()
	for p := range inFlight {
		time.Sleep(time.Until(p.due))
		_, _ = dst.Write(p.data) // if dst has failed, the opposite copy closes src
	}
	_ = dst.Close()
}
