package broker

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/recordbatch"
)

func TestSecondBatchCannotOvertakeFailedFirstBatch(t *testing.T) {
	runWithFakeTime(t, log.SyncPeriodic, func(t *testing.T, tb *testBroker) {
		s := tb.shard(t, tb.meta.addStream(t, "t", "s", true, 1), 0)
		produce := func(producer int64, sequence int32, want errcode.Kind) {
			b := recordbatch.NewBuilder(nil, recordbatch.BuilderOptions{
				Producer: &recordbatch.Producer{ID: producer, BaseSequence: sequence},
			})
			b.Append(time.Now().UnixMilli(), nil, nil)
			batch, err := b.Build()
			if err == nil {
				_, err = s.Append(AppendInput{Records: batch})
			}
			if errcode.Of(err) != want {
				t.Errorf("producer %d, sequence %d: got %v, want %v", producer, sequence, err, want)
			}
		}
		// Fill the queue with unknown producers, which may start at any sequence.
		release := stallNextWrite(t, s)
		for producer := range int64(3) {
			go produce(producer, 5, errcode.OK)
			synctest.Wait()
		}
		produce(7, 0, errcode.Overloaded)
		release()
		synctest.Wait()
		produce(7, 1, errcode.OutOfOrderSequence)
		produce(7, 0, errcode.OK)
		produce(7, 1, errcode.OK)
	}, withQueue(2, 2))
}
