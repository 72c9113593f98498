package integration

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
)

func TestNativeQueueContinuesAtItsOldestUnfinishedJob(t *testing.T) {
	testutil.SlowWithRace(t)
	memnet.Test(t, func(t *testing.T) {
		source, ctx, jobs := startTarget(t, 1), t.Context(), client.Stream{Name: "jobs"}
		source.createLocal("jobs")
		for i := range 4 {
			source.produce("jobs", fmt.Sprint(i))
		}
		source.expectNext("namesake", "jobs", time.Minute, "0=local")
		// Each queue has finished all jobs but the one at offset 3, and has a dead letter at offset 1.
		want, workers := map[string]int64{"namesake": 3, "redriven": 1, "deleted": 0}, source.native()
		for name := range want {
			q := workers.Queue(jobs, name)
			claimed, err := q.Poll(ctx, 0, client.PollOptions{MaxJobs: 5})
			testutil.Must(t, err)
			testutil.Must(t, q.DeadLetter(ctx, claimed[1]))
			for _, i := range []int{0, 2, 4} {
				testutil.Must(t, q.Ack(ctx, claimed[i]))
			}
		}
		m := startTarget(t, 1).create(source.nodes[0].Addrs().Kafka, apitypes.MirrorSettings{})
		standby := m.native()
		testutil.EventuallyWithin(t, time.Minute, "the position is copied", func() bool {
			info, err := standby.Queue(jobs, "deleted").Describe(ctx, 0)
			return err == nil && info.Position == 3
		})
		testutil.Must(t, workers.Queue(jobs, "redriven").Redrive(ctx, 0, 1))
		_, err := workers.Queue(jobs, "deleted").Delete(ctx, 0)
		testutil.Must(t, err)
		time.Sleep(10 * time.Second)

		source.nodes[0].Kill()
		m.failOver()
		m.awaitState("jobs", apitypes.MirrorStopped)
		m.nodes[0].Restart()
		for name, offset := range want {
			got, err := m.native().Queue(jobs, name).Poll(ctx, 0, client.PollOptions{MaxJobs: 1})
			if err != nil || len(got) != 1 || got[0].Offset != offset {
				t.Errorf("queue %s got %+v, %v, want the job at offset %d", name, got, err, offset)
			}
		}
		m.expectOffset("namesake", "jobs", 1)
	})
}

func TestDryRunCountsTheJobsThatAQueueMayRepeat(t *testing.T) {
	testutil.SlowWithRace(t)
	memnet.Test(t, func(t *testing.T) {
		source, ctx := startTarget(t, 1), t.Context()
		source.createLocal("jobs")
		for i := range 3 {
			source.produce("jobs", fmt.Sprint(i))
		}
		q := source.native().Queue(client.Stream{Name: "jobs"}, "workers")
		claimed, err := q.Poll(ctx, 0, client.PollOptions{MaxJobs: 4})
		testutil.Must(t, err)
		for _, job := range claimed[1:] {
			testutil.Must(t, q.Ack(ctx, job))
		}
		m := startTarget(t, 1).create(source.nodes[0].Addrs().Kafka, apitypes.MirrorSettings{})
		repeats := func(f apitypes.MirrorFinding) bool { return strings.Contains(f.Text, `queue "workers" of jobs`) }
		m.awaitFindings("promote", apitypes.MirrorPromoteRequest{}, repeats, "up to 3 later jobs run again")
		testutil.Must(t, q.Ack(ctx, claimed[0]))
		m.awaitFindings("promote", apitypes.MirrorPromoteRequest{}, repeats)
	})
}
