package backup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/readahead"
)

const (
	// MaxProbes limits the logs in one call of Prober.Probe.
	MaxProbes = 100
	// A probe has no result if it takes longer than probeTimeout, or if its Head has more than maxProbedHeadBytes.
	probeTimeout       = 2 * time.Second
	maxProbedHeadBytes = 64 << 10
)

// Prober is a distant Source. One call replaces the reads that show that many logs have no new records.
type Prober interface {
	// Probe returns the result of RunProbes.
	Probe(ctx context.Context, probes []Probe) ([]byte, error)
}

// Probe asks whether a log still ends at End.
type Probe struct {
	ID  LogID
	End ids.Offset
}

// String returns the form that ParseProbe reads.
func (p Probe) String() string { return fmt.Sprintf("%s:%d", p.ID, p.End) }

// ParseProbe parses "LOG:END".
func ParseProbe(text string) (p Probe, _ error) {
	id, endText, _ := strings.Cut(text, ":")
	end, err := strconv.ParseInt(endText, 10, 64)
	if err != nil || end < 0 {
		return p, fmt.Errorf("invalid probe %.64q: use a log ID, a colon and an offset", text)
	}
	p.End = ids.Offset(end)
	err = p.ID.UnmarshalText([]byte(id))
	return p, err
}

// probeResult holds the envelopes that Source.Read has returned for a log without new records. Otherwise it is empty.
type probeResult struct {
	Head  []byte `json:"head,omitempty"`
	Range []byte `json:"range,omitempty"` // from Probe.End to Probe.End, unless that is 0
}

// RunProbes returns an envelope with one result for each probe. A log that cannot be read gets an empty result, like
// one with new records, so the client reads it separately and meets the error there.
func RunProbes(ctx context.Context, source Source, probes []Probe) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	// Most of a read's time is spent waiting for the leader and its followers.
	const concurrentProbes = 16
	results := make([]probeResult, len(probes))
	var reads errgroup.Group
	reads.SetLimit(concurrentProbes)
	for i, p := range probes {
		reads.Go(func() error {
			results[i] = p.run(ctx, source)
			return nil
		})
	}
	_ = reads.Wait() // no probe fails
	return Seal(results)
}

func (p Probe) run(ctx context.Context, source Source) (r probeResult) {
	var (
		head Head
		err  error
	)
	if r.Head, err = source.Read(ctx, p.ID, ids.NoOffset, 0); err != nil || len(r.Head) > maxProbedHeadBytes {
		return probeResult{}
	}
	if _, err := unseal(r.Head, &head); err != nil || head.Committed != p.End {
		return probeResult{}
	}
	if p.End == 0 {
		return r // a limit of 0 would read the records that have arrived meanwhile
	}
	if r.Range, err = source.Read(ctx, p.ID, p.End, p.End); err != nil {
		return probeResult{}
	}
	return r
}

var errNotProbed = errors.New("the probe does not include this read")

// replay returns a reader that has only the responses in r. The rules for a copy therefore apply to a probed log
// exactly as to any other, and one that has to start over fails with errNotProbed.
func (r probeResult) replay(p Probe) logReader {
	return func(_ context.Context, _ LogID, from, limit ids.Offset) ([]byte, error) {
		switch {
		case from == ids.NoOffset && r.Head != nil:
			return r.Head, nil
		case from == p.End && limit == p.End && r.Range != nil:
			return r.Range, nil
		default:
			return nil, errNotProbed
		}
	}
}

// copyUnchanged updates the copies of those logs in list that need no further read, and returns the other logs.
func (c *creation) copyUnchanged(
	ctx context.Context, list []LogID, unit string, copies map[LogID]*Log,
) (changed []LogID, _ error) {
	prober, ok := c.source.(Prober)
	if !ok {
		return list, nil
	}
	c.Progress.Begin(len(list), unit+" checked for changes")
	probes := make([]Probe, len(list))
	for i, id := range list {
		probes[i] = Probe{id, c.latestCopy(id, copies).End}
	}
	logs, done := make([]*Log, len(list)), make([]bool, len(list))
	// A copy may store its producer state, so several run at once.
	copying, copyCtx := errgroup.WithContext(ctx)
	copying.SetLimit(Workers)
	err := eachProbeResult(copyCtx, prober, probes, func(i int, r probeResult) {
		copying.Go(func() (err error) {
			defer c.Progress.Add(1, 0)
			logs[i], err = c.copyLog(copyCtx, r.replay(probes[i]), list[i], c.latestCopy(list[i], copies), Cut{})
			done[i] = err == nil
			if err == nil || errors.Is(err, errNotProbed) || errors.Is(err, errOutdated) {
				return nil
			}
			return fmt.Errorf("copy %s: %w", c.describe(list[i]), err)
		})
	})
	if err := copying.Wait(); err != nil { // it has canceled the probes, so it comes first
		return nil, err
	}
	if err != nil {
		return nil, fmt.Errorf("check %s for changes: %w", unit, err)
	}
	for i, id := range list {
		if done[i] {
			copies[id] = logs[i]
		} else {
			changed = append(changed, id)
		}
	}
	return changed, nil
}

// eachProbeResult calls visit with the index and the result of each probe, until a request fails.
func eachProbeResult(ctx context.Context, prober Prober, probes []Probe, visit func(int, probeResult)) error {
	batches := slices.Collect(slices.Chunk(probes, MaxProbes))
	send := func(ctx context.Context, i int) (results []probeResult, _ error) {
		b, err := prober.Probe(ctx, batches[i])
		if err == nil {
			_, err = unseal(b, &results)
		}
		if err == nil && len(results) != len(batches[i]) {
			err = fmt.Errorf("the server returned %d results for %d logs", len(results), len(batches[i]))
		}
		return results, err
	}
	next := 0
	for results, err := range readahead.Each(ctx, len(batches), Workers-1, send) {
		if err != nil {
			return err
		}
		for _, r := range results {
			visit(next, r)
			next++
		}
	}
	return nil
}
