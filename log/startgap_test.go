package log

import (
	"errors"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log/recordbatch"
)

func TestStartGapSurvivesRetentionRestartAndReset(t *testing.T) {
	e := newEnv(t, vfstest.NewMem(), withConfig(func(c *Config) { c.RetentionAge = time.Hour }))
	l := e.open()
	mustAppend(t, l, batchSpec{records: 5})
	for epoch := range ids.LeaderEpoch(3) {
		batch, err := recordbatch.GenerationStart()
		h, parseErr := recordbatch.ParseHeader(batch)
		_, appendErr := l.Append(AppendInput{Batch: batch, Header: h, Epoch: epoch + 1, Origin: OriginCoordinator})
		e.now = e.now.Add(2 * time.Hour)
		e.syncAndMaintain(l)
		e, l = e.restart(l, true)

		follower := newEnv(t, vfstest.NewMem()).open()
		state, stateErr := l.StartState()
		if err := errors.Join(err, parseErr, appendErr, stateErr, follower.Reset(state)); err != nil {
			t.Fatal(err)
		}
		for _, l := range []*Log{l, follower} {
			if from, start := l.StartGap(); from != 5 || start != 6+ids.Offset(epoch) {
				t.Fatalf("after epoch %d, the gap is [%d, %d)", epoch+1, from, start)
			}
		}
	}
}
