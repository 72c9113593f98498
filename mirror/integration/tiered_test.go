package integration

import (
	"encoding/json"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/mirror/internal/mirrortest"
	"github.com/felixlog/felix/server/testcluster"
)

// startLargeSource returns a source whose topics each have the given number of large values, and small segments.
func startLargeSource(t *testing.T, records int64, topics ...string) *mirrortest.Source {
	source := startLastingSource(t, topics...)
	for _, name := range topics {
		source.Edit(name, func(topic *mirrortest.Topic) {
			topic.Configs["segment.bytes"] = "1048576"
			for n := range records {
				topic.Append(recordbatch.BuilderOptions{}, string(testcluster.Value(n)))
			}
		})
	}
	return source
}

// tieredTarget waits until the nodes of c agree on their store.
func tieredTarget(c *testcluster.Tiered) *mirrorTarget {
	c.Create("local", 1)
	return &mirrorTarget{c.T, c.Cluster.Nodes}
}

func (m *mirrorTarget) plan(addr string, settings apitypes.MirrorSettings) (plan apitypes.MirrorPlan) {
	settings.Addresses = &[]string{addr}
	req := apitypes.MirrorRequest{Name: "m", MirrorSettings: settings}
	testutil.Must(m.t, json.Unmarshal(m.call(http.MethodPost, "/v1/mirrors?dry_run=true", req), &plan))
	return plan
}

func TestMirrorCopiesTenTimesTheDisksIntoTieredTopics(t *testing.T) {
	testutil.Slow(t)
	const diskBytes = 32 << 20
	records := int64(10*diskBytes/testcluster.RecordBytes/2 + 1)
	if testutil.Reduced() {
		records /= 8
	}
	memnet.Test(t, func(t *testing.T) {
		c, source := testcluster.StartTiered(t, 3), startLargeSource(t, records, "a", "b")
		var disks []*vfstest.Disk
		for _, n := range c.Cluster.Nodes {
			disks = append(disks, vfstest.NewDisk(n.DataDir(), diskBytes))
			n.SetDisk(disks[len(disks)-1])
			n.Restart()
		}
		m, tiered := tieredTarget(c), apitypes.MirrorSettings{Tiered: new(true), LocalRetentionBytes: new(int64(1 << 20))}
		source.Edit("a", func(topic *mirrortest.Topic) { topic.Configs["remote.storage.enable"] = "true" })
		warnings := strings.Join(m.plan(source.Addr, apitypes.MirrorSettings{}).Warnings, "\n")
		if !strings.Contains(warnings, "may not fit") || !strings.Contains(warnings, "the source tiers 1 of the topics") {
			t.Errorf("without tiering: %s", warnings)
		}
		if plan := m.plan(source.Addr, tiered); len(plan.Warnings) > 0 || !plan.Topics[0].Tiered {
			t.Errorf("with tiering: %+v", plan)
		}

		c.DelayStore(100 * time.Millisecond) // the source responds at once
		m.create(source.Addr, tiered)
		copied := func(topic apitypes.MirroredTopic) bool { return topic.FirstCopyPercent == nil }
		for round, deadline := 0, time.Now().Add(time.Hour); ; round++ {
			time.Sleep(time.Second) // fake time
			if round == 10 {
				c.Leader("a").Kill()
				for _, n := range c.Cluster.Nodes {
					n.Restart()
				}
			}
			for i, n := range c.Cluster.Nodes {
				if space, _ := disks[i].Space(""); space.FreeBytes < diskBytes/16 {
					t.Fatalf("%s has only %d bytes left", n.ID(), space.FreeBytes)
				}
			}
			topics := m.describe().Topics
			if len(topics) == 2 && copied(topics[0]) && copied(topics[1]) {
				break
			}
			if time.Now().After(deadline) {
				t.Fatalf("the copy does not finish: %+v", topics)
			}
		}
		m.promote(time.Minute)
		for _, topic := range []string{"a", "b"} {
			m.awaitState(topic, apitypes.MirrorStopped)
			c.Produce(topic, records, records+1)
			c.Expect(topic, 0, records+1)
		}
	})
}

func TestFirstCopyWaitsForUploadsButNotForItsOwnTransaction(t *testing.T) {
	testutil.Slow(t)
	memnet.Test(t, func(t *testing.T) {
		const records = 15 * testcluster.RecordsPerSegment
		c, source := testcluster.StartTiered(t, 1), startLargeSource(t, 0, "open", "plain")
		node := c.Cluster.Nodes[0]
		node.SetDisk(vfstest.NewDisk(node.DataDir(), 27<<20))
		node.Restart()
		source.Edit("open", func(topic *mirrortest.Topic) {
			for n := range int64(records) {
				topic.AppendInTransaction(7, string(testcluster.Value(n)))
			}
		})
		m := tieredTarget(c).create(source.Addr, apitypes.MirrorSettings{
			Tiered: new(true), LocalRetentionBytes: new(int64(1)), Include: &[]string{"open"},
		})
		m.awaitEnd("open", records)

		c.FailStore()
		for n := range int64(records) {
			source.Write("plain", string(testcluster.Value(n)))
		}
		m.call(http.MethodPatch, mirrorPath, apitypes.MirrorSettings{Include: &[]string{".*"}})
		time.Sleep(time.Minute) // fake time
		m.awaitError("plain", apitypes.Mirroring, "waiting for uploads")
		c.DelayStore(0)
		m.awaitEnd("plain", records)
	})
}

func TestCopyThatDoesNotFitSparesOtherTopicsAndItsRemedyWorks(t *testing.T) {
	testutil.Slow(t)
	const records = 40 * testcluster.RecordsPerSegment
	for name, c := range map[string]struct {
		settings apitypes.MirrorSettings
		remedy   string
	}{
		"not tiered":              {apitypes.MirrorSettings{}, "remote.storage.enable=true -c local.retention.bytes="},
		"large local retention":   {apitypes.MirrorSettings{Tiered: new(true)}, "TOPIC -c local.retention.bytes="},
		"small local retention":   {apitypes.MirrorSettings{Tiered: new(true), LocalRetentionBytes: new(int64(1 << 20))}, ""},
		"transaction, and tiered": {apitypes.MirrorSettings{Tiered: new(true), LocalRetentionBytes: new(int64(1))}, "offset 0 cannot"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			memnet.Test(t, func(t *testing.T) {
				target, source := testcluster.StartTiered(t, 1), startLastingSource(t, "t")
				inTransaction := strings.HasPrefix(name, "transaction")
				source.Edit("t", func(topic *mirrortest.Topic) { // its segments are larger than the disk
					for n := range int64(records) {
						if inTransaction {
							topic.AppendInTransaction(7, string(testcluster.Value(n)))
						} else {
							topic.Append(recordbatch.BuilderOptions{}, string(testcluster.Value(n)))
						}
					}
				})
				node := target.Cluster.Nodes[0]
				node.SetDisk(vfstest.NewDisk(node.DataDir(), 32<<20))
				node.Restart()
				m := tieredTarget(target).create(source.Addr, c.settings)
				if c.remedy != "" {
					time.Sleep(time.Minute) // fake time
					m.awaitError("t", apitypes.Mirroring, c.remedy)
					target.Produce("local", 0, 1)
				}
				if inTransaction {
					node.SetDisk(vfstest.NewDisk(node.DataDir(), 64<<20))
					node.Restart()
				} else if c.remedy != "" {
					results, err := target.Admin.AlterTopicConfigs(t.Context(), []kadm.AlterConfig{
						{Name: "remote.storage.enable", Value: new("true")}, {Name: "local.retention.bytes", Value: new("1048576")},
					}, "t")
					testutil.Must(t, err)
					testutil.Must(t, results[0].Err)
				}
				time.Sleep(5 * time.Minute) // fake time
				m.awaitEnd("t", records)
			})
		})
	}
}

func TestTieredCopyFollowsTheRetentionOfItsSourceButNotCompaction(t *testing.T) {
	testutil.SlowWithRace(t)
	memnet.Test(t, func(t *testing.T) {
		c, source := testcluster.StartTiered(t, 1), startLargeSource(t, 1, "compacted", "small", "t")
		setConfig := func(topic, name, value string) {
			source.Edit(topic, func(topic *mirrortest.Topic) { topic.Configs[name] = value })
		}
		setConfig("compacted", "cleanup.policy", "compact")
		setConfig("small", "retention.bytes", "1000000")
		m := tieredTarget(c).create(source.Addr, apitypes.MirrorSettings{Tiered: new(true)})
		expectConfigs := func(topic string, want ...string) {
			t.Helper()
			m.awaitEnd(topic, 1)
			time.Sleep(40 * time.Second) // fake time, in which the configs are copied
			described, err := c.Admin.DescribeTopicConfigs(t.Context(), topic)
			testutil.Must(t, err)
			for _, config := range described[0].Configs {
				want = slices.DeleteFunc(want, func(w string) bool { return w == config.Key+"="+config.MaybeValue() })
			}
			if len(want) > 0 {
				t.Errorf("%s lacks %v", topic, want)
			}
		}
		expectConfigs("compacted", "remote.storage.enable=false")
		expectConfigs("small", "remote.storage.enable=true", "local.retention.bytes=1073741824")
		expectConfigs("t", "remote.storage.enable=true", "local.retention.bytes=1073741824")
		setConfig("t", "retention.bytes", "5000000")
		expectConfigs("t", "retention.bytes=5000000")
		setConfig("t", "retention.bytes", "-1")
		expectConfigs("t", "retention.bytes=-1", "local.retention.bytes=1073741824")

		setConfig("t", "cleanup.policy", "compact")
		m.awaitError("t", apitypes.MirrorFailed, "now compacts")
		_, err := c.Admin.DeleteTopic(t.Context(), "t")
		testutil.Must(t, err)
		expectConfigs("t", "remote.storage.enable=false", "cleanup.policy=compact")
	})
}

func TestMirroredTopicCanBeTiered(t *testing.T) {
	testutil.SlowWithRace(t)
	memnet.Test(t, func(t *testing.T) {
		c, source := testcluster.StartTiered(t, 1), startLastingSource(t, "t")
		m := (&mirrorTarget{t, c.Cluster.Nodes}).create(source.Addr, apitypes.MirrorSettings{})
		m.awaitEnd("t", 0)
		c.Alter("t", "remote.storage.enable=true", "local.retention.ms=1000")
		write := func(from, end int64) {
			for n := from; n < end; n++ {
				source.Write("t", string(testcluster.Value(n)))
			}
			m.awaitEnd("t", end)
			c.AwaitOffset("t", testcluster.AtLocalStart, end)
		}
		write(0, 10)
		c.Cluster.Nodes[0].Restart() // no record is left to compare with the source
		write(10, 20)
		c.Expect("t", 0, 20)
		source.Edit("t", func(s *mirrortest.Topic) { s.Start = 12 })
		c.AwaitOffset("t", testcluster.AtStart, 12)
		m.failOver()
		m.awaitState("t", apitypes.MirrorStopped)
		c.Produce("t", 20, 25)
		c.Expect("t", 12, 25)
	})
}
