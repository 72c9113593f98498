package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os/exec"
	"path/filepath"
	"slices"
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
	listedJobs    = 200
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
	const wideQueue = "A queue has 200 partitions without jobs."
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
		{"queue-poll-200", wideQueue, createListedQueue(200, 0), "queue poll listed workers", "queue jobs listed workers"},
		{
			"queue-redrive-200", wideQueue, createListedQueue(200, 0),
			"queue redrive listed workers --all", "queue jobs listed workers",
		},
		{
			"queue-ack-200", "JOBS are 200 delivered jobs of one partition. All trials but the first repeat their acks.",
			createListedQueue(1, listedJobs), "queue ack listed workers JOBS", "queue ack listed workers 0:0",
		},
	} {
		s := b.newScenario("lists", l.name, fmt.Sprintf("%s The time is that of `felixctl %s` over TCP, with a round trip "+
			"of 20 ms. The control is `felixctl %s`.", l.text, l.command, l.control), "ms", "control ms", "server CPU ms")
		b.compare(ctx, s, comparison{variants: []variant{noSyncVariant}, setUp: b.listTrials(l)})
	}
}

func (b *bench) listTrials(l listScenario) setUpFunc {
	return func(ctx context.Context, v variant) (trial, error) {
		api, apiErr := listenUntilDone(ctx)
		native, err := listenUntilDone(ctx)
		if err := errors.Join(apiErr, err); err != nil {
			return nil, err
		}
		// A client sends its requests to the address that a leader advertises, so that must be the link's.
		v.Env, v.tcp = append(slices.Clone(v.Env), "FELIX_CLIENT_ADVERTISE_ADDR="+native.Addr().String()), true
		d, err := b.deploy(ctx, v, 1)
		if err != nil {
			return nil, err
		}
		go serveSlowLink(api, d.felix.API)
		go serveSlowLink(native, d.felix.Native)
		if err := l.prepare(ctx, d); err != nil {
			return nil, err
		}
		dev := filepath.Join(d.felix.DataDir, "dev")
		env := []string{
			"FELIX_CONTROLPLANE_URL=http://" + api.Addr().String(),
			"FELIX_CONTROLPLANE_TOKEN_FILE=" + filepath.Join(dev, "api-token"),
			"FELIX_BROKERS=" + native.Addr().String(), "FELIX_TRANSPORT=tcp", "FELIX_CA_FILE=" + filepath.Join(dev, "ca.pem"),
			"FELIX_TOKEN_FILE=" + filepath.Join(dev, "token"),
		}
		command := strings.Replace(l.command, "JOBS", listedJobIDs(), 1)
		return func(ctx context.Context, _ time.Duration) (report.Figures, error) {
			control, controlErr := b.felixctl(ctx, d, l.control, env...)
			before, beforeErr := harness.CPUTime(d.pids...)
			elapsed, runErr := b.felixctl(ctx, d, command, env...)
			after, err := harness.CPUTime(d.pids...)
			f := report.Figures{"ms": millis(elapsed), "control ms": millis(control), "server CPU ms": millis(after - before)}
			return f, errors.Join(controlErr, beforeErr, runErr, err)
		}, nil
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

// createListedQueue creates a queue on every partition of a topic, and claims the given number of jobs in the first.
func createListedQueue(shards uint32, jobs int) func(context.Context, *deployment) error {
	return func(ctx context.Context, d *deployment) error {
		c, err := d.dialFelix(ctx)
		if err == nil {
			err = createResource(ctx, &d.felix, "stream", map[string]any{"stream": "listed", "durable": true, "shards": shards})
		}
		stream := client.Stream{Name: "listed"}
		for shard := uint32(0); shard < shards && err == nil; shard++ {
			err = c.Queue(stream, "workers").Join(ctx, shard)
		}
		for i := 0; i < jobs && err == nil; i++ {
			_, err = c.PublishOnce(ctx, stream, strconv.Itoa(i), client.Record{Value: textValue[:20], Shard: new(uint32(0))})
		}
		if err == nil {
			_, err = c.Queue(stream, "workers").Poll(ctx, 0, client.PollOptions{MaxJobs: jobs, Visibility: time.Hour})
		}
		return err
	}
}

// listedJobIDs returns felixctl's arguments for the first listedJobs jobs of partition 0.
func listedJobIDs() string {
	ids := make([]string, listedJobs)
	for i := range ids {
		ids[i] = "0:" + strconv.Itoa(i)
	}
	return strings.Join(ids, " ")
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

func listenUntilDone(ctx context.Context) (net.Listener, error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err == nil {
		closeAfter(ctx, listener)
	}
	return listener, err
}

// serveSlowLink forwards connections to target until listener is closed. It delays the data toward it by listRoundTrip.
func serveSlowLink(listener net.Listener, target string) {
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
