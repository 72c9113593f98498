package recordio

import (
	"errors"
	"math"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/logpos"
)

// ParsePosition parses "earliest", "latest", an offset, -N (the last N records of each partition) or @TIME. See
// logpos.ParseTime for the time formats.
func ParsePosition(s string, now time.Time) (logpos.Position, error) {
	switch s {
	case "earliest", "beginning", "start":
		return logpos.Position{Kind: logpos.FromEarliest}, nil
	case "latest", "end":
		return logpos.Position{Kind: logpos.FromLatest}, nil
	}
	if text, ok := strings.CutPrefix(s, "@"); ok {
		ms, err := logpos.ParseTime(text, now)
		if errors.Is(err, logpos.ErrSeconds) {
			return logpos.Position{}, cli.UsageErrorf("invalid time @%s: %w", text, err)
		}
		if err != nil {
			return logpos.Position{}, cli.UsageErrorf("invalid time @%s: use a form like @2026-01-31T12:00:00Z, "+
				"@2026-01-31, @1767225600000 (Unix milliseconds) or @15m (15 minutes ago)", text)
		}
		return logpos.Position{Kind: logpos.FromTime, Value: ms}, nil
	}
	n, err := strconv.ParseInt(s, 10, 64)
	if err != nil || n == math.MinInt64 { // -n would overflow
		return logpos.Position{}, cli.UsageErrorf("invalid position %q: use earliest, latest, an offset, -N or @TIME", s)
	}
	if n < 0 {
		return logpos.Position{Kind: logpos.FromLast, Value: -n}, nil
	}
	return logpos.Position{Kind: logpos.FromOffset, Value: n}, nil
}

// StartOfLast returns the offset at which the last n records in [start, end) begin. It has to count them, because
// transactions, compaction and leader changes without dense offsets leave offsets that hold no record. offsetsIn
// returns the offsets of the records in [from, to), in ascending order.
func StartOfLast(start, end, n int64, offsetsIn func(from, to int64) ([]int64, error)) (int64, error) {
	for to, width := end, n; n > 0; width *= 2 {
		if to-start <= n {
			return start, nil
		}
		from := max(start, to-width)
		offsets, err := offsetsIn(from, to)
		if err != nil {
			return 0, err
		}
		if surplus := int64(len(offsets)) - n; surplus >= 0 {
			return offsets[surplus], nil
		}
		to, n = from, n-int64(len(offsets))
	}
	return end, nil
}

// maxLookups limits the partitions that LookUpEach works on at a time. Over TCP, each native request needs a socket.
const maxLookups = 32

// LookUpEach calls lookUp concurrently for the indexes below n, so that a distant server does not cost a round trip for
// each partition. It starts no further call after a failure. It returns the lowest index that has failed and its error,
// or n and nil.
func LookUpEach(n int, lookUp func(i int) error) (succeeded int, _ error) {
	var (
		calls  errgroup.Group
		failed atomic.Bool
	)
	calls.SetLimit(maxLookups)
	errs := make([]error, n)
	for i := 0; i < n && !failed.Load(); i++ {
		calls.Go(func() error {
			if errs[i] = lookUp(i); errs[i] != nil {
				failed.Store(true)
			}
			return nil
		})
	}
	_ = calls.Wait() // errs has the errors
	for i, err := range errs {
		if err != nil {
			return i, err
		}
	}
	return n, nil
}

// WarnOfOpenTransaction reports that a partition's committed records end at offset for now.
func WarnOfOpenTransaction(a *cli.App, partition int32, offset int64) {
	a.Warnf("partition %d has an open transaction at offset %d: see felixctl txn list", partition, offset)
}
