package ctl

import (
	"context"
	"encoding/binary"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/internal/vfs/vfstest"
)

// skewedLoad writes numbered records to the topics hot and cold. Their higher partitions get more records.
type skewedLoad struct {
	*operator
	client *kgo.Client
	next   uint32
}

func (l *skewedLoad) step() {
	l.t.Helper()
	r := &kgo.Record{Topic: "hot", Value: make([]byte, 64<<10)}
	if l.next%5 == 0 {
		r.Topic = "cold"
	}
	r.Partition = int32(max(l.next*7%12, l.next*11%13%12))
	binary.BigEndian.PutUint32(r.Value, l.next)
	ctx, cancel := context.WithTimeout(l.t.Context(), 30*time.Second)
	defer cancel()
	if err := l.client.ProduceSync(ctx, r).FirstErr(); err != nil {
		l.t.Fatalf("record %d: %v\n%s", l.next, err, l.run("cluster status").out)
	}
	l.next++
}

func (l *skewedLoad) expectEachRecordOnce() {
	c := l.kafka(kgo.ConsumeTopics("hot", "cold"))
	defer c.Close()
	ctx, cancel := context.WithTimeout(l.t.Context(), time.Minute)
	defer cancel()
	seen := map[uint32]bool{}
	for len(seen) < int(l.next) {
		fetches := c.PollFetches(ctx)
		l.must(fetches.Err())
		fetches.EachRecord(func(r *kgo.Record) {
			n := binary.BigEndian.Uint32(r.Value)
			if seen[n] {
				l.t.Errorf("record %d is duplicated", n)
			}
			seen[n] = true
		})
	}
}

func TestUnequalDisksFillToSeventyPercentWithoutAnOperator(t *testing.T) {
	testutil.Slow(t)
	testRemedy(t, 5, 3, 5, func(o *operator) {
		var disks []*vfstest.Disk
		for i, mib := range []int64{16, 20, 28, 36, 40} {
			disks = append(disks, o.restartOnDisks(mib<<20, i+1)...)
		}
		for _, topic := range []string{"hot", "cold"} {
			o.await("stream create " + topic + " --shards 12 --replication 3")
		}
		load := &skewedLoad{operator: o, client: o.kafka(kgo.RecordPartitioner(kgo.ManualPartitioner()))}
		defer load.client.Close()
		killed := false
		for tick := time.Tick(250 * time.Millisecond); ; <-tick {
			load.step()
			var used, total int64
			for i, d := range disks {
				space, err := d.Space("")
				if o.must(err); space.FreeBytes < space.TotalBytes/50 {
					t.Fatalf("the disk of node %d has filled\n%s", i+1, o.run("cluster status").out)
				}
				used, total = used+space.TotalBytes-space.FreeBytes, total+space.TotalBytes
				if !killed && space.FreeBytes < space.TotalBytes/10 {
					killed = true
					o.killDuringDiskMove()
				}
			}
			if used*10 >= total*7 {
				break
			}
		}
		o.await("cluster status --wait")
		o.await("node ls", "DISK", "% of 16")
		load.expectEachRecordOnce()
	})
}

// killDuringDiskMove kills the node with the smallest disk and another one while replicas leave the former.
func (o *operator) killDuringDiskMove() {
	o.await("placement throttle 100000")
	o.await("placement moves", " disk ")
	for _, n := range []int{1, 5} {
		o.kill(n)
		o.start(n)
	}
	o.await("placement throttle default")
}

func TestReplicaThatFitsNowhereStaysUntilANodeIsAdded(t *testing.T) {
	testutil.Slow(t)
	testRemedy(t, 4, 1, 3, func(o *operator) {
		disk := o.restartOnDisks(64<<20, 3)[0]
		o.await("stream create orders --shards 1 --replication 3")
		o.padding = 20 << 10
		o.write(200)
		// A write needs only a majority, so node 3 may still be copying.
		o.await("cluster status --wait")
		<-time.After(10 * time.Second)
		space, err := disk.Space("")
		o.must(err)
		disk.Resize((space.TotalBytes - space.FreeBytes) * 100 / 95)
		o.awaitAdvice("the disk of node-3 is nearly full, and its largest replica, partition 0 of", "or add a node")
		o.await("cluster status --wait")
		o.await("stream create more --shards 1 --replication 3")
		o.start(4)
		for deadline, tick := time.Now().Add(time.Minute), time.Tick(time.Second); ; <-tick {
			if space, _ = disk.Space(""); space.FreeBytes > space.TotalBytes/5 {
				break
			} else if time.Now().After(deadline) {
				t.Fatal(space, o.run("cluster status").out)
			}
		}
		o.expectAllRecords()
		if out := o.await("cluster status"); strings.Contains(out, "nearly full") {
			t.Error(out)
		}
	})
}
