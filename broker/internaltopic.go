package broker

import (
	"context"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/recordbatch"
)

// AppendInternal appends a batch built by a local coordinator to an internal shard, bypassing validation, quotas and
// the publish queue. It may modify batch. It returns the batch's base offset and the offset after its last record.
//
// The batch may not be committed yet: call Commit, then Wait for next. The errors are those of
// replica.Term.Append.
func (s *Shard) AppendInternal(batch []byte) (base, next ids.Offset, err error) {
	h, err := recordbatch.ParseHeader(batch)
	if err != nil {
		return 0, 0, err
	}
	res, err := s.Term().Append(log.AppendInput{Batch: batch, Origin: log.OriginCoordinator, Header: h})
	return res.Base, res.Next, err
}

// Scan calls yield for every committed batch. See replica.Term.Scan.
func (s *Shard) Scan(ctx context.Context, yield func(batch []byte) error) error {
	return s.Term().Scan(ctx, yield)
}
