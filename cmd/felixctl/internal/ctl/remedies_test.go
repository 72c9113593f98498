package ctl

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/server"
	"github.com/felixlog/felix/server/command"
	"github.com/felixlog/felix/server/servertest"
)

// Each test in this file reaches a state for which "cluster status" prints a remedy, does what the text says, and then
// checks the acknowledged records and the status.

// operator runs a cluster on fake time. Its nodes are numbered from 1, and its records are in the topic "orders".
type operator struct {
	t       *testing.T
	nodes   []*servertest.Server
	running map[int]bool
	written int
	padding int // bytes in each record's key; a throttled copy stalls only after its first megabyte
}

// testRemedy starts the first running of the given nodes. The first controllers of them are controllers too.
func testRemedy(t *testing.T, nodes, controllers, running int, test func(*operator)) {
	t.Helper()
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		o := &operator{t: t, nodes: servertest.NewCluster(t, nodes).Nodes, running: map[int]bool{}}
		var first []int
		for i, n := range o.nodes {
			n.Configure(func(opts *server.Options) {
				opts.Settings["controllers"] = strings.Join(strings.Split(opts.Settings["controllers"], ",")[:controllers], ",")
				opts.Settings["default_replication_factor"] = "0"
				if i >= controllers {
					opts.Settings["roles"] = "broker"
				}
			})
			first = append(first, i+1)
		}
		o.start(first[:running]...)
		test(o)
	})
}

func (o *operator) must(err error) {
	o.t.Helper()
	if err != nil {
		o.t.Fatal(err)
	}
}

func (o *operator) start(nodes ...int) {
	o.t.Helper()
	var group servertest.Cluster
	for _, n := range nodes {
		group.Nodes, o.running[n] = append(group.Nodes, o.nodes[n-1]), true
	}
	group.Start()
}

func (o *operator) stop(nodes ...int) {
	for _, n := range nodes {
		o.nodes[n-1].Stop()
		delete(o.running, n)
	}
}

func (o *operator) kill(nodes ...int) {
	for _, n := range nodes {
		o.nodes[n-1].Kill()
		delete(o.running, n)
	}
}

// path returns a path in the data directory of node n.
func (o *operator) path(n int, elem ...string) string {
	return filepath.Join(append([]string{o.nodes[n-1].DataDir()}, elem...)...)
}

// takeOut moves a file or directory of the stopped node n away. putBack restarts the node with it, in place of whatever
// the node has created there.
func (o *operator) takeOut(n int, elem ...string) (putBack func()) {
	path, kept := o.path(n, elem...), filepath.Join(o.t.TempDir(), "kept")
	o.must(os.Rename(path, kept))
	return func() {
		o.t.Helper()
		o.stop(n)
		o.must(os.RemoveAll(path))
		o.must(os.Rename(kept, path))
		o.start(n)
	}
}

// run runs felixctl against the first node that is running.
func (o *operator) run(line string) runResult {
	o.t.Helper()
	i := slices.IndexFunc(o.nodes, func(n *servertest.Server) bool { return o.running[1+slices.Index(o.nodes, n)] })
	return runCtl(o.t, "", nil, append(strings.Fields(line), "--controlplane-url=http://"+o.nodes[i].Addrs().API,
		"--controlplane-token="+o.nodes[i].APIToken(), "--config="+o.nodes[i].FelixctlConfig())...)
}

// await repeats a command until it succeeds and prints all parts. It returns the output.
func (o *operator) await(line string, parts ...string) string {
	o.t.Helper()
	for deadline, tick := time.Now().Add(3*time.Minute), time.Tick(time.Second); ; <-tick {
		got := o.run(line)
		out := got.out + got.err
		if got.status == cli.ExitOK && !slices.ContainsFunc(parts, func(p string) bool { return !strings.Contains(out, p) }) {
			return out
		}
		if time.Now().After(deadline) {
			o.t.Fatalf("%s: status %d, want %q in\n%s", line, got.status, parts, out)
		}
	}
}

func (o *operator) awaitAdvice(parts ...string) string {
	o.t.Helper()
	return o.await("cluster status", parts...)
}

// felixLog runs "felix log" on the data directory of node n.
func (o *operator) felixLog(n, status int, line string, parts ...string) {
	o.t.Helper()
	var out bytes.Buffer
	args := slices.Concat([]string{"log"}, strings.Fields(line), []string{o.path(n)})
	got := server.Main(o.t.Context(), server.Process{Args: args, Out: &out, Err: &out})
	if got != status || slices.ContainsFunc(parts, func(p string) bool { return !strings.Contains(out.String(), p) }) {
		o.t.Fatalf("felix log %s: got status %d, want %d and %q in\n%s", line, got, status, parts, &out)
	}
}

// create creates the topic on the given nodes, with 100 records on all of them.
func (o *operator) create(level string, nodes ...int32) {
	o.t.Helper()
	topic := kmsg.NewCreateTopicsRequestTopic()
	topic.Topic, topic.NumPartitions, topic.ReplicationFactor = "orders", -1, -1
	topic.Configs = []kmsg.CreateTopicsRequestTopicConfig{{Name: "felix.consistency", Value: &level}}
	topic.ReplicaAssignment = []kmsg.CreateTopicsRequestTopicReplicaAssignment{{Replicas: nodes}}
	c := o.kafka()
	defer c.Close()
	resp, err := (&kmsg.CreateTopicsRequest{Topics: []kmsg.CreateTopicsRequestTopic{topic}, TimeoutMillis: 10_000}).
		RequestWith(o.t.Context(), c)
	o.must(err)
	o.must(kerr.ErrorForCode(resp.Topics[0].ErrorCode))
	o.write(100)
	o.await("cluster status --wait")
	for _, n := range nodes { // a follower that is in sync may still lack the latest records
		testutil.Eventually(o.t, "each node has the records", func() bool { return o.segmentWith(int(n), o.written-1) != "" })
	}
}

func (o *operator) kafka(opts ...kgo.Opt) *kgo.Client {
	var addrs []string
	for n := range o.running {
		addrs = append(addrs, o.nodes[n-1].Addrs().Kafka)
	}
	c, err := kgo.NewClient(append(opts, kgo.SeedBrokers(addrs...), kgo.Dialer(memnet.Of(o.t).DialContext),
		kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.MetadataMinAge(100*time.Millisecond))...)
	o.must(err)
	return c
}

func recordValue(i int) string { return fmt.Sprintf("record-%04d", i) }

// write adds acknowledged records in batches of ten.
func (o *operator) write(count int) {
	o.t.Helper()
	c := o.kafka(kgo.ManualFlushing())
	defer c.Close()
	ctx, cancel := context.WithTimeout(o.t.Context(), time.Minute)
	defer cancel()
	for range count / 10 {
		results := kgo.AbortingFirstErrPromise(c)
		for range 10 {
			r := &kgo.Record{Topic: "orders", Key: make([]byte, o.padding), Value: []byte(recordValue(o.written))}
			c.Produce(ctx, r, results.Promise())
			o.written++
		}
		o.must(c.Flush(ctx))
		o.must(results.Err())
	}
}

// expectRecords waits until the cluster is healthy, writes to it, and checks that it has every acknowledged record once,
// apart from the numbers lostFrom up to lostTo.
func (o *operator) expectRecords(lostFrom, lostTo int) {
	o.t.Helper()
	o.await("cluster status --wait --timeout=3m")
	o.write(10)
	c := o.kafka(kgo.ConsumeTopics("orders"))
	defer c.Close()
	ctx, cancel := context.WithTimeout(o.t.Context(), time.Minute)
	defer cancel()
	var got, want []string
	for !slices.Contains(got, recordValue(o.written-1)) {
		fetches := c.PollFetches(ctx)
		o.must(fetches.Err())
		fetches.EachRecord(func(r *kgo.Record) { got = append(got, string(r.Value)) })
	}
	for i := range o.written {
		if i < lostFrom || i >= lostTo {
			want = append(want, recordValue(i))
		}
	}
	if !slices.Equal(got, want) {
		o.t.Fatalf("got %d records, want %d: %v", len(got), len(want), got)
	}
}

func (o *operator) expectAllRecords() {
	o.t.Helper()
	o.expectRecords(0, 0)
}

// segmentWith returns the path of the segment in which node n stores record i, or "" if it has none.
func (o *operator) segmentWith(n, i int) string {
	o.t.Helper()
	segments, _ := filepath.Glob(o.path(n, "shards", "*", "0", "*.log"))
	for _, name := range segments {
		data, err := os.ReadFile(name)
		o.must(err)
		if bytes.Contains(data, []byte(recordValue(i))) {
			return name
		}
	}
	return ""
}

// corrupt changes a byte of record i on the stopped node n. undo restarts the node with the original file.
func (o *operator) corrupt(n, i int) (undo func()) {
	o.t.Helper()
	name := o.segmentWith(n, i)
	if name == "" {
		o.t.Fatalf("node %d lacks record %d", n, i)
	}
	data, err := os.ReadFile(name)
	o.must(err)
	o.must(os.WriteFile(name, bytes.Replace(data, []byte(recordValue(i)), []byte("RECORD-????"), 1), 0o600))
	return func() {
		o.stop(n)
		o.must(os.WriteFile(name, data, 0o600))
		o.start(n)
	}
}

// loseTwoCopies leaves node 3 behind by 1,000 records. Node 1 then loses its shards directory and node 2 its disk.
func (o *operator) loseTwoCopies() (putBackDisk func()) {
	o.create("quorum", 1, 2, 3)
	o.stop(3)
	o.write(1000)
	o.stop(2, 1)
	o.takeOut(1, "shards")
	putBackDisk = o.takeOut(2)
	o.start(1, 2, 3)
	return putBackDisk
}

func TestPreviousDirectoryRestoresRecordsThatTwoNodesLost(t *testing.T) {
	testutil.Slow(t)
	testRemedy(t, 3, 3, 3, func(o *operator) {
		putBackDisk := o.loseTwoCopies()
		status := o.awaitAdvice("OFFLINE (directory lost)", "the previous data directory of node-2")
		if strings.Contains(status, "--last-copy") {
			o.t.Errorf("status advises a repair:\n%s", status)
		}
		o.stop(1)
		o.felixLog(1, command.ExitCorrupt, "repair --last-copy --yes", "the files are missing")
		o.start(1)
		o.awaitAdvice("OFFLINE (directory lost)", "the previous data directory of node-2")
		putBackDisk()
		o.expectAllRecords()
	})
}

// Node 2 loses its shards directory and node 3 its disk, while node 4 is behind. The controller learns of one loss
// while the shard still seems able to serve.
func TestEitherOfTwoLostCopiesRestoresTheRecords(t *testing.T) {
	for _, order := range [][]int{{2, 3}, {3, 2}} {
		for _, returns := range order {
			t.Run(fmt.Sprintf("order %v, node %d returns", order, returns), func(t *testing.T) {
				testRemedy(t, 4, 1, 4, func(o *operator) {
					o.create("quorum", 2, 3, 4)
					o.stop(4)
					o.write(1000)
					o.stop(3, 2)
					putBack := map[int]func(){2: o.takeOut(2, "shards"), 3: o.takeOut(3)}
					o.start(4, order[0])
					o.await("placement replication -o json", fmt.Sprintf("\"recovering\": [\n      \"node-%d", order[0]))
					o.start(order[1])
					o.awaitAdvice("the previous data directory of node-3", "the missing files in the shards directory of node-2")
					o.await("placement abandon default orders 0 --dry-run", "at least 1000 records, from offset 100 on")
					putBack[returns]()
					o.expectAllRecords()
				})
			})
		}
	}
}

func TestAbandonStatesTheLossOfTwoNodesAndAsksFirst(t *testing.T) {
	testutil.Slow(t)
	testRemedy(t, 3, 3, 3, func(o *operator) {
		o.loseTwoCopies()
		o.awaitAdvice("OFFLINE (directory lost)", "felixctl placement abandon")
		o.await("placement abandon default orders 0 --dry-run",
			"at least 1000 records, from offset 100 on", "the previous data directory of node-2", "work queues")
		if got := o.run("placement abandon --all"); got.status != cli.ExitUsage {
			o.t.Fatalf("without a confirmation: %+v", got)
		}
		o.await("placement abandon --all --yes")
		o.expectRecords(100, 1100)
	})
}

func TestVolumeThatWasNotMountedOnAnyNodeLosesNothing(t *testing.T) {
	for _, level := range []string{"quorum", "leader"} {
		t.Run(level, func(t *testing.T) {
			testRemedy(t, 3, 3, 3, func(o *operator) {
				o.create(level, 1, 2, 3)
				o.kill(1, 2, 3)
				mounts := []func(){o.takeOut(1, "shards"), o.takeOut(2, "shards"), o.takeOut(3, "shards")}
				o.start(1, 2, 3)
				o.awaitAdvice("OFFLINE (directory lost)", "put back the missing files in the shards directory of")
				for _, mount := range mounts {
					mount()
				}
				o.expectAllRecords()
			})
		})
	}
}

func TestOnlyReplicaReturnsWithItsPreviousDirectory(t *testing.T) {
	testutil.Slow(t)
	testRemedy(t, 3, 3, 3, func(o *operator) {
		o.create("leader", 3)
		o.stop(3)
		putBack := o.takeOut(3)
		o.start(3)
		o.awaitAdvice("put back the previous data directory of node-3")
		putBack()
		o.expectAllRecords()
	})
}

// Node 2 loses its records while the shard still serves, so they cannot bring the shard back by themselves.
func TestOlderDirectoryLimitsWhatAbandonLoses(t *testing.T) {
	for name, lost := range map[string][]string{"disk": nil, "shards": {"shards"}} {
		t.Run(name, func(t *testing.T) {
			testRemedy(t, 4, 1, 4, func(o *operator) {
				o.padding = 3000
				o.create("quorum", 3, 2, 4)
				o.stop(4)
				o.write(1000)
				o.stop(2)
				putBack := o.takeOut(2, lost...)
				o.nodes[1].SetDisk(vfstest.NewDisk(o.path(2), 2<<20)) // keeps it from completing its copy
				o.start(2)
				// The write that fails may be larger than the margin of this tiny disk's reserve. The node then reports a
				// full disk only between each retry and the next check of its space, so wait for the replica's problem.
				o.awaitAdvice("node-2: disk_failing", "storage faults    0")
				o.kill(3)
				o.takeOut(3)
				o.start(3, 4)
				o.awaitAdvice("put back the previous data directory of node-3",
					"if that is impossible, put back the previous data or shards directory of node-2 if you can, and then")
				o.nodes[1].SetDisk(nil)
				putBack()
				o.await("placement abandon --all --dry-run", "any records from offset 1100 on")
				o.await("placement abandon --all --yes")
				o.expectAllRecords()
			})
		})
	}
}

func TestLeaderThatIsDownIsRestartedOrAbandoned(t *testing.T) {
	testutil.Slow(t)
	testRemedy(t, 3, 3, 3, func(o *operator) {
		o.create("leader", 3)
		o.kill(3)
		o.awaitAdvice("restart the leader with its data directory")
		o.start(3)
		o.expectAllRecords()

		o.kill(3)
		o.awaitAdvice("restart the leader with its data directory; as a last resort")
		o.await("placement abandon default orders 0 --yes", "up to all records", "the data directory of node-3")
		o.start(3)
		o.expectRecords(0, o.written)
	})
}

func TestMissingMajorityIsRestartedOrAbandoned(t *testing.T) {
	testutil.Slow(t)
	testRemedy(t, 5, 1, 3, func(o *operator) {
		o.create("quorum", 1, 2, 3)
		o.kill(2, 3)
		o.awaitAdvice("restart the unavailable nodes with their data directories")
		o.start(2, 3)
		o.expectAllRecords()

		o.kill(2, 3)
		o.await("placement abandon --all --dry-run", "any records from offset 110 on", "the data directory of node-2")
		o.await("placement abandon --all --yes")
		o.awaitAdvice("restart node-2 or node-3, or add a node")
		o.start(4, 5)
		o.await("node rm node-2 --yes")
		o.await("node rm node-3 --yes")
		o.expectAllRecords()
	})
}

func TestUnavailableFollowerIsRestartedOrReplaced(t *testing.T) {
	testutil.SlowWithRace(t)
	const advice = "restart the unavailable node, or add a node and run felixctl node rm"
	testRemedy(t, 4, 1, 3, func(o *operator) {
		o.create("quorum", 1, 2, 3)
		o.stop(3)
		o.write(100)
		o.awaitAdvice(advice)
		o.start(3)
		o.expectAllRecords()

		o.kill(3)
		o.awaitAdvice(advice)
		o.start(4)
		o.await("node rm node-3 --yes")
		o.expectAllRecords()
	})
}

func TestOneReplicaRaisedToThreeNamesWhatItWaitsFor(t *testing.T) {
	const raise = "stream set orders --replication 3 --consistency quorum --wait=false"
	for name, test := range map[string]func(*operator){
		"a node that was down": func(o *operator) {
			o.stop(3)
			o.await(raise)
			o.awaitAdvice("2 of 3", "restart node-3, or add a node")
			o.start(3)
		},
		"a node that stops during the copy": func(o *operator) {
			o.await("placement throttle 1")
			o.await(raise)
			o.awaitAdvice("node-3: ", "wait for the replicas to catch up")
			o.stop(3)
			o.await("placement throttle default")
			o.awaitAdvice("restart ")
			o.start(3)
		},
		"too few nodes": func(o *operator) {
			o.await("stream set orders --replication 3 --consistency quorum")
			o.stop(3)
			o.await("node rm node-3 --yes")
			o.awaitAdvice("add a node")
			o.start(4)
		},
		"paused placement": func(o *operator) {
			o.await("placement pause --copies")
			o.await(raise)
			o.awaitAdvice("is paused; run felixctl placement resume")
			o.await("placement resume")
		},
	} {
		t.Run(name, func(t *testing.T) {
			testRemedy(t, 4, 1, 3, func(o *operator) {
				o.padding = 30_000
				o.create("leader", 1)
				test(o)
				o.expectAllRecords()
				o.await("placement replication", "3 of 3")
			})
		})
	}
}

func TestDamageOfAllReplicasIsGivenUpOnlyAfterAllHaveResponded(t *testing.T) {
	testutil.Slow(t)
	testRemedy(t, 3, 3, 3, func(o *operator) {
		o.create("quorum", 1, 2, 3)
		o.stop(1, 2, 3)
		for n := range 3 {
			o.corrupt(n+1, 50)
		}
		o.start(1, 2)
		o.awaitAdvice("damaged", "the node repairs it from the other replicas; start any that is down")
		o.start(3)
		o.awaitAdvice("no replica has a good copy", "felix log repair --last-copy")
		o.stop(1)
		o.felixLog(1, 0, "repair --last-copy --yes", "offsets 50 to 59 (10 offsets)", "may still be on node-2 or node-3")
		o.start(1)
		o.expectRecords(50, 60)
	})
}

// advisedRepair waits until status advises node 1 to give up an offset, and returns the arguments for felixLog.
func (o *operator) advisedRepair(offset int) string {
	o.t.Helper()
	advice := regexp.MustCompile(fmt.Sprintf(`node-1 .* felix log (repair --last-copy=\S+@%d) DATA-DIR`, offset))
	var match []string
	testutil.EventuallyWithin(o.t, time.Minute, "status advises the repair", func() bool {
		match = advice.FindStringSubmatch(o.awaitAdvice(fmt.Sprintf("@%d ", offset)))
		return match != nil
	})
	return match[1] + " --yes"
}

func TestLastCopyGivesUpOnlyTheNamedBatch(t *testing.T) {
	testutil.Slow(t)
	for level, lostTo := range map[string]int{"quorum": 60, "leader": 70} {
		t.Run(level, func(t *testing.T) {
			testRemedy(t, 3, 3, 3, func(o *operator) {
				o.create(level, 1, 2, 3)
				o.stop(1, 2, 3)
				for n := range 3 {
					for i := 50; i < lostTo; i += 10 {
						o.corrupt(n+1, i)
					}
				}
				o.start(1, 2, 3)
				for i := 50; i < lostTo; i += 10 {
					repair := o.advisedRepair(i)
					o.stop(1)
					if i == 50 { // the other replicas have these
						o.corrupt(1, 20)
						o.corrupt(1, lostTo)
						o.corrupt(1, 90)
					}
					o.felixLog(1, command.ExitCorrupt, "repair --last-copy --yes", "several batches are damaged")
					o.felixLog(1, 0, repair, fmt.Sprintf("Lost: offsets %d to %d (10 offsets)", i, i+9), "offsets 90 to 99")
					o.felixLog(1, command.ExitCorrupt, repair, "is not damaged")
					o.start(1)
				}
				o.expectRecords(50, lostTo)
				for _, i := range []int{20, lostTo, 90} {
					if o.segmentWith(1, i) == "" {
						o.t.Errorf("node 1 lacks record %d", i)
					}
				}
			})
		})
	}
}

func TestDamageIsRepairedFromAPreviousDirectory(t *testing.T) {
	testutil.SlowWithRace(t)
	testRemedy(t, 3, 3, 3, func(o *operator) {
		o.create("quorum", 1, 2, 3)
		o.stop(3)
		o.write(100)
		o.stop(2, 1)
		o.corrupt(1, 150)
		putBack := o.takeOut(2)
		o.start(1, 2, 3)
		o.awaitAdvice("no replica has a good copy; put back the previous data or shards directory of node-2")
		putBack()
		o.expectAllRecords()
	})
}

func TestLastCopyKeepsWhatALaggingReplicaCanRepair(t *testing.T) {
	for name, opens := range map[string]bool{"open log": true, "log that cannot be opened": false} {
		t.Run(name, func(t *testing.T) {
			testRemedy(t, 3, 3, 3, func(o *operator) {
				o.create("leader", 1, 2, 3)
				o.stop(3)
				o.write(100)
				o.stop(2, 1)
				o.corrupt(1, 50)
				o.corrupt(1, 150)
				if segments, _ := filepath.Glob(o.path(1, "shards", "*", "0", "*.log")); !opens {
					data, err := os.ReadFile(segments[0])
					o.must(err)
					clear(data[:100])
					o.must(os.WriteFile(segments[0], data, 0o600))
				}
				o.takeOut(2)
				o.start(1, 2, 3)
				o.awaitAdvice("no replica has a good copy", "felix log repair --last-copy")
				o.stop(1)
				o.felixLog(1, 0, "repair --last-copy --yes", "Lost: offsets 150 to 159 (10 offsets)")
				o.start(1)
				o.expectRecords(150, 160)
			})
		})
	}
}

func TestNodeThatLostItsJournalWithItsLogsCountsAsReplaced(t *testing.T) {
	testutil.Slow(t)
	testRemedy(t, 3, 3, 3, func(o *operator) {
		o.create("quorum", 1, 2, 3)
		o.stop(3)
		o.write(1000)
		o.stop(2, 1)
		o.takeOut(1, "shards")
		o.takeOut(1, "journal")
		putBack := o.takeOut(2)
		o.felixLog(1, 0, "repair --yes", "Lost: all records that this node had")
		o.start(1, 2, 3)
		o.awaitAdvice("OFFLINE (directory lost)", "the previous data directory of node-2")
		putBack()
		o.expectAllRecords()
	})
}

func TestLogThatWasLostWithTheJournalIsNotTakenAsEmpty(t *testing.T) {
	testutil.Slow(t)
	for _, level := range []string{"quorum", "leader"} {
		t.Run(level, func(t *testing.T) {
			testRemedy(t, 3, 1, 3, func(o *operator) {
				o.create(level, 1, 2, 3)
				o.stop(3)
				o.write(100)
				o.stop(2)
				if level == "leader" {
					o.write(10) // withdraws node 2, so only node 1 has these
				}
				o.stop(1)
				o.must(os.RemoveAll(filepath.Dir(o.segmentWith(1, 0))))
				o.takeOut(1, "journal")
				putBack := o.takeOut(2)
				o.felixLog(1, 0, "repair --yes", "If logs were removed or shortened too")
				o.start(1, 3)
				o.start(2)
				o.awaitAdvice("OFFLINE (directory lost)", "directory of node-2")
				putBack()
				if level == "leader" {
					o.await("placement abandon --all --yes")
				}
				o.expectRecords(200, o.written)
			})
		})
	}
}

func TestLostJournalsAloneNeedNoAbandon(t *testing.T) {
	testutil.Slow(t)
	testRemedy(t, 3, 3, 3, func(o *operator) {
		o.create("quorum", 1, 2, 3)
		for _, nodes := range [][]int{{1}, {1, 2, 3}} {
			o.stop(nodes...)
			for _, n := range nodes {
				o.takeOut(n, "journal")
			}
			o.start(nodes...)
			o.expectAllRecords()
		}
	})
}

func TestDamageOfTheOnlyReplicaIsRestoredOrRepaired(t *testing.T) {
	testutil.Slow(t)
	testRemedy(t, 3, 3, 3, func(o *operator) {
		o.create("leader", 3)
		o.stop(3)
		undo := o.corrupt(3, 50)
		o.start(3)
		o.awaitAdvice("stop the node and put the original files back")
		undo()
		o.expectAllRecords()

		o.stop(3)
		o.corrupt(3, 50)
		o.start(3)
		o.awaitAdvice("give up the damaged records with felix log repair\n")
		o.stop(3)
		o.felixLog(3, 0, "repair --yes", "offsets 50 to 59 (10 offsets)")
		o.start(3)
		o.expectRecords(50, 60)
	})
}

func TestDamagedReplicaThatIsBeingRaisedToThreeCanBeRepaired(t *testing.T) {
	testutil.Slow(t)
	testRemedy(t, 3, 3, 3, func(o *operator) {
		o.create("leader", 3)
		o.stop(3)
		o.corrupt(3, 50)
		o.start(3)
		o.await("stream set orders --replication 3 --consistency quorum --wait=false")
		o.awaitAdvice("no replica has a good copy", "felix log repair --last-copy")
		o.stop(3)
		o.felixLog(3, 0, "repair --last-copy --yes", "offsets 50 to 59")
		o.start(3)
		o.expectRecords(50, 60)
	})
}

func TestAbandonKeepsWhatANewReplicaHasCopied(t *testing.T) {
	for name, lost := range map[string][]string{"disk": nil, "shards": {"shards"}} {
		t.Run(name, func(t *testing.T) {
			testRemedy(t, 4, 1, 4, func(o *operator) {
				o.padding = 30_000
				o.create("leader", 3)
				o.await("placement throttle 1")
				o.await("stream set orders --replication 3 --consistency quorum --wait=false")
				o.awaitAdvice(": catching_up")
				testutil.EventuallyWithin(o.t, time.Minute, "a new replica has records", func() bool {
					return slices.ContainsFunc([]int{1, 2, 4}, func(n int) bool { return o.segmentWith(n, 0) != "" })
				})
				o.stop(3)
				o.takeOut(3, lost...)
				o.start(3)
				o.awaitAdvice("OFFLINE (directory lost)", "of node-3")
				o.await("placement throttle default")
				kept := decode[[]apitypes.Abandonment](o.t, o.run("placement abandon --all --yes --json"))[0].KeptEnd
				if kept == 0 {
					o.t.Fatal("abandon keeps nothing")
				}
				o.expectRecords(int(kept), 100)
			})
		})
	}
}

func TestStalledMoveCanBeCanceled(t *testing.T) {
	testutil.Slow(t)
	testRemedy(t, 4, 1, 4, func(o *operator) {
		o.create("quorum", 1, 2, 3)
		o.kill(4) // it remains a valid destination until its lease expires
		o.await("placement move default orders 0 node-4 --from node-3 --wait=false")
		o.awaitAdvice("is stalled", "run felixctl placement cancel")
		o.await("placement cancel default orders 0")
		o.await("node rm node-4 --yes")
		o.expectAllRecords()
	})
}

func TestLostControllersAreRestartedOrRecovered(t *testing.T) {
	testutil.Slow(t)
	const advice = "restart the missing controllers first, or see felix log recover-quorum"
	testRemedy(t, 3, 3, 3, func(o *operator) {
		o.create("quorum", 1, 2, 3)
		o.kill(2, 3)
		o.awaitAdvice(advice)
		o.start(2, 3)
		o.expectAllRecords()

		o.kill(2, 3)
		o.takeOut(2)
		o.takeOut(3)
		o.awaitAdvice(advice)
		o.stop(1)
		o.felixLog(1, 0, "recover-quorum --yes")
		o.start(1, 2, 3)
		o.await("placement abandon --all --yes")
		o.expectAllRecords()
	})
}

func TestThirdControllerEndsTheNoticeAboutTwo(t *testing.T) {
	testutil.Slow(t)
	testRemedy(t, 3, 2, 2, func(o *operator) {
		o.create("leader", 1, 2)
		o.awaitAdvice("there are two controllers", "add a third")
		o.nodes[2].Configure(func(opts *server.Options) {
			opts.Settings["controllers"] += ",node-3@" + opts.Settings["peer_bind"]
			delete(opts.Settings, "roles")
		})
		o.start(3)
		o.expectAllRecords()
		if status := o.awaitAdvice(); strings.Contains(status, "two controllers") {
			o.t.Errorf("the notice remains:\n%s", status)
		}
		o.kill(1)
		o.await("stream create later")
	})
}

// Nodes 2 and 3 return to old directories at once, and elect a leader whose metadata lacks the topic. The steps are those
// of "Metadata differs" in docs/guides/recovery.md.
func TestOutdatedMetadataIsReplacedByTheNewerCopy(t *testing.T) {
	testutil.Slow(t)
	testRemedy(t, 3, 3, 3, func(o *operator) {
		spare := map[int]string{2: filepath.Join(o.t.TempDir(), "2"), 3: filepath.Join(o.t.TempDir(), "3")}
		swap := func(n int) {
			o.must(errors.Join(os.Rename(o.path(n), spare[n]+".tmp"), os.Rename(spare[n], o.path(n)),
				os.Rename(spare[n]+".tmp", spare[n])))
		}
		for n := 2; n <= 3; n++ {
			o.stop(n)
			o.must(os.Rename(o.path(n), spare[n]))
			o.start(n)
			o.await("cluster status --wait")
		}
		o.create("quorum", 1, 2, 3)
		o.stop(1, 2, 3)
		swap(2)
		swap(3)
		o.start(2, 3)
		o.takeOut(1, "raft") // otherwise it would stop, and keep the newer metadata
		o.start(1)
		o.awaitAdvice("node-1: has the files of topics that the metadata does not list", `see "Metadata differs"`)
		for range 3 { // the outdated metadata gets the higher version and epochs
			o.stop(1)
			o.start(1)
		}

		o.stop(1, 2, 3)
		swap(2)
		swap(3)
		o.felixLog(2, 0, "recover-quorum --yes", "(topics: 2)")
		o.takeOut(1, "raft")
		o.takeOut(3, "raft")
		o.start(1, 2, 3)
		o.expectAllRecords()
		if status := o.awaitAdvice(); strings.Contains(status, "Metadata differs") {
			o.t.Errorf("the notice remains:\n%s", status)
		}

		for n := 2; n <= 3; n++ { // the old directories return without their metadata
			o.stop(n)
			swap(n)
			o.takeOut(n, "raft")
			o.start(n)
			o.expectAllRecords()
		}
	})
}

// restartOnDisks gives the nodes disks of the given size.
func (o *operator) restartOnDisks(size int64, nodes ...int) (disks []*vfstest.Disk) {
	o.stop(nodes...)
	for _, n := range nodes {
		disks = append(disks, vfstest.NewDisk(o.path(n), size))
		o.nodes[n-1].SetDisk(disks[len(disks)-1])
	}
	o.start(nodes...)
	return disks
}

func TestCopyThatDoesNotFitIsRefusedOrWaitsForSpace(t *testing.T) {
	testutil.SlowWithRace(t)
	testRemedy(t, 4, 1, 4, func(o *operator) {
		disk := o.restartOnDisks(64<<20, 4)[0]
		o.create("quorum", 1, 2, 3)
		o.padding = 20 << 10
		o.write(200)
		space, err := disk.Space("")
		o.must(err)
		disk.Resize(space.TotalBytes - space.FreeBytes + 3<<20)
		for line, want := range map[string]string{
			"placement move default orders 0 node-4": "would take the disk of node-4 above 90%",
			"node drain node-3":                      "3.9 MiB would take a disk above 90%",
		} {
			if got := o.run(line); got.status == cli.ExitOK || !strings.Contains(got.err, want) {
				t.Errorf("%s: got %+v", line, got)
			}
		}
		o.await("node drain node-3 --force")
		o.awaitAdvice("new replicas wait for 3.9 MiB of disk space", "partition 0 of", "enlarge the disks")
		o.await("placement plan", "waits for 3.9 MiB")
		o.write(10)
		disk.Resize(64 << 20)
		o.await("node drain node-3")
		o.expectAllRecords()
	})
}

func TestRaisedReplicationFactorWaitsForSpace(t *testing.T) {
	testutil.Slow(t)
	testRemedy(t, 4, 1, 4, func(o *operator) {
		disk := o.restartOnDisks(64<<20, 4)[0]
		o.create("quorum", 1, 2, 3)
		o.padding = 20 << 10
		o.write(200)
		space, err := disk.Space("")
		o.must(err)
		disk.Resize(space.TotalBytes - space.FreeBytes + 3<<20)
		time.Sleep(5 * time.Second) // fake time, in which the controller learns the new size
		if got := o.run("topic set orders --replicas 4"); !strings.Contains(got.err, "waits for 3.9 MiB") {
			t.Errorf("got %+v", got)
		}
		disk.Resize(64 << 20)
		o.await("topic set orders --replicas 4")
		o.expectAllRecords()
	})
}

func TestNodeWithASlowDiskCanBeDrained(t *testing.T) {
	testutil.Slow(t)
	testRemedy(t, 4, 1, 4, func(o *operator) {
		disk := o.restartOnDisks(1<<30, 3)[0]
		o.create("quorum", 3, 2, 1)
		disk.SetSyncDelay(2 * time.Second)
		for tick := time.Tick(time.Second); o.written < 300; <-tick {
			o.write(10)
		}
		o.awaitAdvice("node-3: disk is slow; check it, or move the node's partitions away with felixctl node drain")
		o.await("node drain node-3 --yes")
		o.expectAllRecords()
	})
}

// fill writes to the topic "big" until the disks are full.
func (o *operator) fill() {
	o.await("stream create big --shards 6 --replication 3")
	c := o.kafka(kgo.RecordPartitioner(kgo.RoundRobinPartitioner()))
	defer c.Close()
	for range 1000 {
		done := make(chan error, 1)
		r := &kgo.Record{Topic: "big", Value: make([]byte, 200<<10)}
		c.Produce(o.t.Context(), r, func(_ *kgo.Record, err error) { done <- err })
		select {
		case <-done:
		case <-time.After(10 * time.Second):
			return
		}
	}
	o.t.Fatal("the disks did not fill")
}

func TestEachRemedyForFullDisksResumesWrites(t *testing.T) {
	for remedy, follow := range map[string]func(*operator, []*vfstest.Disk){
		"enlarge it": func(_ *operator, disks []*vfstest.Disk) {
			for _, d := range disks {
				d.Resize(64 << 20)
			}
		},
		"delete a topic": func(o *operator, _ []*vfstest.Disk) { o.await("stream rm big --yes") },
		"lower a topic's retention.ms": func(o *operator, _ []*vfstest.Disk) {
			o.await("stream set big --retention-secs 1 --yes")
		},
		"add two nodes": func(o *operator, _ []*vfstest.Disk) { o.start(4, 5) },
	} {
		t.Run(remedy, func(t *testing.T) {
			testRemedy(t, 5, 1, 3, func(o *operator) {
				disks := o.restartOnDisks(12<<20, 1, 2, 3)
				o.create("quorum", 1, 2, 3)
				o.fill()
				o.awaitAdvice("disk is full", remedy)
				follow(o, disks)
				o.expectAllRecords()
			})
		})
	}
}
