package ctl

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/queuecmd"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/server/testcluster"
)

type commandRunner = func(status int, line string, parts ...string) runResult

// expectPoll polls the queue g of the topic jobs, and checks the IDs of the jobs that it claims.
func expectPoll(t *testing.T, run commandRunner, count int, want ...string) {
	t.Helper()
	var got []string
	for _, j := range decode[[]queuecmd.JobRow](t, run(cli.ExitOK, fmt.Sprint("queue poll jobs g -o json --count ", count))) {
		got = append(got, fmt.Sprintf("%d:%d", j.Shard, j.Offset))
	}
	if !slices.Equal(got, want) {
		t.Errorf("a poll for %d jobs got %v, want %v", count, got, want)
	}
}

// workerRunner creates the user worker, who may only consume the queue g of the topic jobs, and runs commands as that user.
func workerRunner(t *testing.T, s *testServer) commandRunner {
	run, secretFile := runner(t, s.configFlag()), filepath.Join(t.TempDir(), "secret")
	testutil.Must(t, os.WriteFile(secretFile, []byte(run(cli.ExitOK, "user create worker").out), 0o600))
	run(cli.ExitOK, "user grant worker group.consume:default/jobs/g")
	return runner(t, s.configFlag(), "--user=worker", "--secret-file="+secretFile)
}

// numbered returns the arguments that format gives for the numbers from first up to end.
func numbered(format string, first, end int) (args string) {
	for i := first; i < end; i++ {
		args += " " + fmt.Sprintf(format, i)
	}
	return args
}

// distantRunner adds latency to the test's network, and returns a function that limits the time of a command.
func distantRunner(t *testing.T, run commandRunner) func(roundTrips int, line string, parts ...string) {
	const roundTrip = 80 * time.Millisecond
	memnet.Of(t).SetLatency(roundTrip) // the server's socket is already open, so only responses are delayed
	return func(roundTrips int, line string, parts ...string) {
		t.Helper()
		began := time.Now()
		if run(cli.ExitOK, line, parts...); time.Since(began) > time.Duration(roundTrips)*roundTrip {
			t.Errorf("%.40s took %d round trips, want at most %d", line, time.Since(began)/roundTrip, roundTrips)
		}
	}
}

func TestPollClaimsExactlyItsCountFromSeveralPartitions(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	run := runner(t, s.configFlag())
	s.CreateStream("jobs", 6)
	expectPoll(t, run, 1)
	run(cli.ExitOK, "produce jobs later --partition 1 --count 2 --delay 1h") // counted until a poll reaches them
	run(cli.ExitOK, "produce jobs a --partition 2")
	run(cli.ExitOK, "produce jobs a --partition 4 --count 5")
	run(cli.ExitOK, "produce jobs a --partition 5 --count 2")
	expectPoll(t, run, 4, "2:0", "4:0", "4:1", "4:2")
	run(cli.ExitOK, "queue nack jobs g 2:0")
	expectPoll(t, run, 3, "2:0", "4:3", "4:4")
	expectPoll(t, run, 9, "5:0", "5:1")
	expectPoll(t, run, 9)
}

func TestPollReadsAPartitionThatTheQueueHasNotUsed(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	run := runner(t, s.configFlag())
	s.CreateStream("jobs", 2)
	run(cli.ExitOK, "queue seek jobs g 0:0 --yes")
	run(cli.ExitOK, "produce jobs a --partition 1 --count 2")
	expectPoll(t, run, 5, "1:0", "1:1")
}

func TestPollKeepsItsIdlePartitionsInUse(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		s := newServer(t)
		run := runner(t, s.configFlag())
		s.CreateStream("jobs", 2)
		run(cli.ExitOK, "produce jobs a --partition 1")
		worker := workerRunner(t, s)
		expectPoll(t, worker, 5, "1:0")
		worker(cli.ExitOK, "queue ack jobs g 1:0")
		time.Sleep(2 * time.Minute)
		expectPoll(t, worker, 5)
		run(cli.ExitOK, "usage release default worker --yes", "polled recently")
		expectPoll(t, worker, 5)
	})
}

func TestPollLeavesThePartitionsAfterItsLastJobAlone(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		s := newServer(t)
		run := runner(t, s.configFlag())
		s.CreateStream("jobs", 4)
		worker := workerRunner(t, s)
		expectPoll(t, worker, 1)
		run(cli.ExitOK, "produce jobs a --partition 1")
		time.Sleep(2 * time.Minute)
		expectPoll(t, worker, 1, "1:0")
		run(cli.ExitUsage, "usage release default worker", "delete 2 queue group partitions")
	})
}

func TestPollNeedsNoPermissionToDescribeTheGroup(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	run := runner(t, s.configFlag())
	s.CreateStream("jobs", 3)
	expectPoll(t, run, 1)
	run(cli.ExitOK, "produce jobs a --partition 2 --count 2")
	worker := workerRunner(t, s)
	run(cli.ExitOK, "acl add --deny-principal User:worker --operation Describe --group g")
	worker(cli.ExitRejected, "queue describe jobs g", "denies Describe")
	expectPoll(t, worker, 5, "2:0", "2:1")
}

func TestPollEnablesTheDeadLetterTopicOnAPartitionWithoutJobs(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	run := runner(t, s.configFlag())
	s.CreateStream("jobs", 2)
	run(cli.ExitOK, "topic create dead -c errors.deadletterqueue.group.enable=true")
	req := kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: "g",
		Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: "errors.deadletterqueue.topic.name", Value: new("dead")}},
	}}}
	resp, err := req.RequestWith(t.Context(), testcluster.DialKafka(t, []string{s.Addrs().Kafka}))
	testutil.Must(t, err)
	testutil.Must(t, kerr.ErrorForCode(resp.Resources[0].ErrorCode))
	run(cli.ExitOK, "produce jobs a --partition 1")
	worker := workerRunner(t, s) // lacks Read on the Kafka group
	expectPoll(t, worker, 1, "1:0")
	worker(cli.ExitOK, "queue reject jobs g 1:0")
	run(cli.ExitOK, "queue describe jobs g", "applies only once")
	expectPoll(t, run, 1)
	testutil.Eventually(t, "the dead letter is copied", func() bool {
		return decode[[]queuecmd.DeadLetterRow](t, run(cli.ExitOK, "queue dead-letters jobs g -o json"))[0].Copied
	})
}

func TestRejectedJobDoesNotStopTheOthers(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	run := runner(t, s.configFlag())
	s.CreateStream("jobs", 1)
	run(cli.ExitOK, "produce jobs a --count 5")
	run(cli.ExitOK, "queue poll jobs g --count 5")
	run(cli.ExitRejected, "queue ack jobs g 0:0@00000001 0:1 0:9 0:2", "job 0:0:",
		"acknowledged 2 jobs; not confirmed: 0:0@00000001 0:9")
	run(cli.ExitOK, "queue reject jobs g 0:3 0:4")
	run(cli.ExitRejected, "queue redrive jobs g 0:1 0:3", "not a dead letter", "requeued 1 job; not confirmed: 0:1")
	run(cli.ExitOK, "queue describe jobs g -o json", `"in_flight": 1`, `"dead_letters": 1`, `"lag": 2`)
}

func TestPollAndRedriveDoNotWaitForEachDistantPartition(t *testing.T) {
	testutil.SlowWithRace(t)
	memnet.Test(t, func(t *testing.T) {
		const partitions = 64
		s := newServer(t)
		run := runner(t, s.configFlag())
		s.CreateStream("jobs", partitions)
		expectPoll(t, run, 1)
		within := distantRunner(t, run)
		within(partitions/2, "queue poll jobs g")
		var lines strings.Builder
		for p := range partitions {
			fmt.Fprintf(&lines, `{"partition": %d, "value": "a"}`+"\n", p)
		}
		expectRun(t, cli.ExitOK, lines.String(), []string{"produce", "jobs", "--format=json", s.configFlag()})
		within(partitions/2, "queue poll jobs g --count 100 --visibility 1h", "63:0@")
		within(partitions/2, "queue poll jobs g") // every job is claimed
		within(partitions/2, "queue reject jobs g"+numbered("%d:0", 0, partitions), "rejected 64 jobs")
		within(partitions/2, "queue redrive jobs g --all", "requeued 64 jobs")
		within(partitions/2, "queue discard jobs g --all --yes", "discarded 0 jobs")
	})
}

func TestCommandsDoNotWaitForEachDistantJobOrSchedule(t *testing.T) {
	testutil.SlowWithRace(t)
	memnet.Test(t, func(t *testing.T) {
		const n = 64
		s := newServer(t)
		run := runner(t, s.configFlag())
		s.CreateStream("jobs", 1)
		run(cli.ExitOK, fmt.Sprint("produce jobs a --count ", 2*n))
		run(cli.ExitOK, fmt.Sprint("queue poll jobs g --visibility 1h --count ", 2*n))
		for i := range n {
			run(cli.ExitOK, fmt.Sprintf("schedule set jobs s%d --every 24h", i))
		}
		within := distantRunner(t, run)
		first, second := numbered("0:%d", 0, n), numbered("0:%d", n, 2*n)
		within(n/2, "queue jobs jobs g"+first, "0:63")
		within(n/2, "queue ack jobs g"+first, "acknowledged 64 jobs")
		within(n/2, "queue reject jobs g"+second, "rejected 64 jobs")
		within(n/2, "queue discard jobs g"+second, "discarded 64 jobs")
		within(n/2, "schedule rm jobs"+numbered("s%d", 0, n), "s63")
	})
}
