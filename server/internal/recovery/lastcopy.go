package recovery

import (
	"errors"
	"fmt"
	"slices"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log"
)

// ErrLastCopy means that a LastCopy does not identify damaged records.
var ErrLastCopy = errors.New("nothing was changed; felixctl cluster status prints the value for --last-copy " +
	"while the node is running")

// LastCopy names the records that an operator gives up because no replica has them.
type LastCopy struct {
	// Unnamed stands for the only damaged batch of the replicated logs. The other fields are then unset.
	Unnamed bool
	Shard   ids.ShardID
	Offsets []ids.Offset // see log.Salvage.LimitTo
}

// resolveLastCopy returns c with the log that it applies to, or nil if the repair is an ordinary one.
func (s *State) resolveLastCopy(c *LastCopy, report *log.Report) (only *LastCopy, _ error) {
	if c == nil {
		return c, nil
	}
	if !c.Unnamed {
		if !s.member || !slices.ContainsFunc(report.Shards, func(r log.ShardReport) bool { return r.Shard == c.Shard }) {
			return nil, fmt.Errorf("this directory has no replica of %s: %w", c.Shard, ErrLastCopy)
		}
		return c, nil
	}
	foundFiles := false
	for i := range report.Shards {
		r := &report.Shards[i]
		if r.Verdict < log.Damaged || !s.isReplicated(r.Shard) {
			continue
		}
		// A log without files is never salvaged, so it does not make the choice ambiguous.
		if !foundFiles {
			only, foundFiles = &LastCopy{Unnamed: true, Shard: r.Shard}, len(r.Segments) > 0
		} else if len(r.Segments) > 0 {
			return nil, fmt.Errorf("both %s and %s are damaged: %w", s.Name(only.Shard), s.Name(r.Shard), ErrLastCopy)
		}
	}
	return only, nil
}

// limit keeps salvage from giving up records that only does not name, because other replicas may have them.
func (p *Plan) limit(salvage *log.Salvage, only *LastCopy) error {
	if err := salvage.LimitTo(only.Offsets); err != nil {
		return fmt.Errorf("%w: %w", err, ErrLastCopy)
	}
	if only.Unnamed && len(salvage.Deferred) > 0 {
		return fmt.Errorf("several batches are damaged: %w", ErrLastCopy)
	}
	for _, r := range salvage.Deferred {
		p.Deferred = append(p.Deferred, fmt.Sprintf("offsets %d to %d of %s", r.Start, r.End-1, p.state.Name(only.Shard)))
	}
	return nil
}
