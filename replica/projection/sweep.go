package projection

import (
	"context"

	"github.com/felixlog/felix/internal/ids"
)

// sweepChunk limits the keys that Sweep visits before it releases the lock and waits for a commit.
const sweepChunk = 1024

// Sweep calls list on the machine of a log, which it loads if necessary, and then visit for each key. It returns nil
// once all that they saw or wrote is committed. After an error, some of the writes may still take effect.
//
// Other requests run in between, and the machine may be replaced, so visit must look up and check its key again.
func Sweep[M Machine, K any](
	ctx context.Context, s *Shards[M], id ids.ShardID, list func(M) []K, visit func(M, *Tx, K),
) error {
	r, err := s.Runtime(id)
	if err != nil {
		return err
	}
	var keys []K
	// The first round always runs, because it lists the keys. Even an empty list may depend on pending records.
	for first := true; first || len(keys) > 0; first = false {
		committed := make(chan error, 1)
		if err := r.LoadAndDo(ctx, func(m M, tx *Tx) error {
			if first {
				keys = list(m)
			}
			for range min(len(keys), sweepChunk) {
				tx.Split()
				visit(m, tx, keys[0])
				// Checking afterwards guarantees progress even if clients keep the write queue full.
				if keys = keys[1:]; tx.CheckCapacity() != nil {
					break
				}
			}
			tx.Reply(func(err error) { committed <- err })
			return nil //nolint:nilerr // a full queue only ends this chunk
		}); err != nil {
			return err
		}
		select {
		case err := <-committed:
			if err != nil {
				return err
			}
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}
