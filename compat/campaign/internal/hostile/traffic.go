package hostile

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"sync"
	"syscall"
	"time"

	"github.com/felixlog/felix/compat/campaign/internal/campaign"
	"github.com/felixlog/felix/compat/harness"
	"github.com/felixlog/felix/compat/raw"
)

const (
	trafficConns = 200
	// trafficReady is the line that the traffic process prints once its connections are open.
	trafficReady = "ready"
	// trafficStopTimeout is how long the traffic process may take to exit. A request can block for raw.Timeout.
	trafficStopTimeout = raw.Timeout + 10*time.Second
)

// TrafficOptions configures the background connections. It is passed to the traffic process as JSON.
type TrafficOptions struct {
	Kind           phaseKind `json:"kind"`
	Addr           string    `json:"addr"`
	Topic          string    `json:"topic"`  // partition 0 receives valid records, partition 1 the attacks
	CompactedTopic string    `json:"opened"` // target of the compression bombs
	Only           string    `json:"only"`   // if set, the only kind of bad frame to send
	Size           int       `json:"size"`   // connections
	Rate           float64   `json:"rate"`   // actions per second per connection
	Seed           uint64    `json:"seed"`
}

// trafficReport counts the actions of the background connections and the server's reactions.
type trafficReport struct {
	Actions   map[string]int64 `json:"actions"` // by name
	Closed    int64            `json:"closed"`  // connections closed by the server
	Responses int64            `json:"answers"` // reads that returned data
	Problems  []string         `json:"problems"`
}

func (r *trafficReport) total() int64 {
	n := int64(0)
	for _, count := range r.Actions {
		n += count
	}
	return n
}

// add merges other into r.
func (r *trafficReport) add(other trafficReport) {
	if r.Actions == nil {
		r.Actions = map[string]int64{}
	}
	for name, n := range other.Actions {
		r.Actions[name] += n
	}
	r.Closed += other.Closed
	r.Responses += other.Responses
	r.Problems = append(r.Problems, other.Problems...)
	r.Problems = r.Problems[:min(len(r.Problems), campaign.MaxViolations)]
}

// actor drives one background connection. act performs one action, blocking at most until the deadline, and returns
// the action's name.
type actor interface {
	act(deadline time.Time) (name string, err error)
	close()
}

// RunTraffic opens the background connections, drives them until in reaches EOF, and writes a JSON report to out. It
// runs in a child process so that its scheduling and GC do not delay the measured producer.
func RunTraffic(o TrafficOptions, in io.Reader, out io.Writer) error {
	frames, err := newFrameGenerator(o)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	var (
		wg    sync.WaitGroup
		mu    sync.Mutex
		total trafficReport
		open  = make(chan error, o.Size)
		begin = make(chan struct{})
	)
	for i := range o.Size {
		wg.Go(func() {
			random := rand.New(rand.NewPCG(o.Seed, uint64(i)))
			report := trafficReport{Actions: map[string]int64{}}
			c, err := raw.Dial(o.Addr)
			open <- err
			if err != nil {
				return
			}
			var m actor = &validClient{o: o, c: c, random: random, report: &report}
			if o.Kind == phaseHostile {
				m = &attacker{o: o, c: c, frames: frames, random: random, report: &report}
			}
			defer m.close()
			<-begin
			actAtRate(ctx, m, o.Rate, random, &report)
			mu.Lock()
			defer mu.Unlock()
			total.add(report)
		})
	}
	for range o.Size {
		err = errors.Join(err, <-open)
	}
	if err == nil {
		_, err = fmt.Fprintln(out, trafficReady)
	}
	close(begin)
	if err == nil {
		_, err = io.Copy(io.Discard, in)
	}
	cancel()
	wg.Wait()
	return errors.Join(err, json.NewEncoder(out).Encode(total))
}

// actAtRate calls m.act at most rate times per second. Missed ticks are dropped.
func actAtRate(ctx context.Context, m actor, rate float64, random *rand.Rand, report *trafficReport) {
	interval := time.Duration(float64(time.Second) / rate)
	// Stagger the connections across the first interval.
	if harness.Sleep(ctx, time.Duration(random.Int64N(int64(interval)))) != nil {
		return
	}
	tick := time.NewTicker(interval)
	defer tick.Stop()
	for {
		name, err := m.act(time.Now().Add(interval * 9 / 10))
		if err != nil {
			report.Problems = append(report.Problems, fmt.Sprintf("%s: %v", name, err))
			return
		}
		report.Actions[name]++
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

// trafficProcess is a child process that executes RunTraffic.
type trafficProcess struct {
	cmd *exec.Cmd
	in  io.WriteCloser
	out io.ReadCloser
	dec *json.Decoder
}

// startTraffic launches the traffic process and waits until its connections are open.
func startTraffic(ctx context.Context, o TrafficOptions) (*trafficProcess, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	spec, err := json.Marshal(o)
	if err != nil {
		return nil, err
	}
	c := &trafficProcess{cmd: exec.CommandContext(ctx, self, "-traffic", string(spec))}
	c.cmd.Stderr = os.Stderr
	c.cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if c.in, err = c.cmd.StdinPipe(); err != nil {
		return nil, err
	}
	if c.out, err = c.cmd.StdoutPipe(); err != nil {
		return nil, err
	}
	if err := c.cmd.Start(); err != nil {
		return nil, err
	}
	var word string
	if _, err := fmt.Fscanln(c.out, &word); err != nil || word != trafficReady {
		return nil, errors.Join(fmt.Errorf("open %s connections: %q, %w", o.Kind, word, err), c.cmd.Process.Kill(),
			c.cmd.Wait())
	}
	c.dec = json.NewDecoder(c.out)
	return c, nil
}

// stop stops the traffic process and returns its report.
func (c *trafficProcess) stop() (trafficReport, error) {
	limit := time.AfterFunc(trafficStopTimeout, func() { _ = c.cmd.Process.Kill() })
	defer limit.Stop()
	var report trafficReport
	err := c.in.Close()
	err = errors.Join(err, c.dec.Decode(&report))
	return report, errors.Join(err, c.cmd.Wait())
}
