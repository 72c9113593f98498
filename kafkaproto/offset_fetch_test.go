package kafkaproto

import (
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/groups"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
)

func TestOffsetFetch(t *testing.T) {
	h, fake := newGroupHarness(t, func(o *Options) {
		o.Anonymous = &Caller{Tenant: testTenant, Permissions: permissionSet{
			"kafka.read /a": true, "kafka.read /new": true, "stream.subscribe default/t": true,
			"stream.subscribe default/gone": true,
		}}
	})
	topic, denied := h.backend.addTopic("default", "t", 2), h.backend.addTopic("default", "denied", 1)
	gone := ids.TopicID{1: 9}
	fake.set(func() { fake.offsets[groupKey("a")] = map[groups.TopicPartition]groups.CommittedOffset{} })
	fake.set(func() {
		for i, id := range []ids.TopicID{topic.ID, denied.ID, gone} {
			fake.offsets[groupKey("a")][groups.TopicPartition{Topic: id, Partition: 1}] = groups.CommittedOffset{
				Topic: id, Partition: 1, Offset: 100 + int64(i), LeaderEpoch: 7, Metadata: "note",
			}
		}
	})
	c := h.dial()
	type part struct {
		Topic     string
		Partition int32
		Offset    int64
		Epoch     int32
		Metadata  string
		Code      int16
	}
	// fetch requests one group's offsets and returns the result in a version-independent form.
	fetch := func(t *testing.T, v int16, group string, all bool, partitions ...int32) (int16, []part) {
		t.Helper()
		req := withVersion(kmsg.NewPtrOffsetFetchRequest(), v)
		requested := kmsg.NewOffsetFetchRequestGroup()
		requested.Group = group
		req.Group = group
		if !all {
			for _, tp := range []struct {
				name string
				id   ids.TopicID
			}{{"t", topic.ID}, {"gone", gone}, {"denied", denied.ID}} {
				req.Topics = append(req.Topics, kmsg.OffsetFetchRequestTopic{Topic: tp.name, Partitions: partitions})
				requested.Topics = append(requested.Topics, kmsg.OffsetFetchRequestGroupTopic{
					Topic: tp.name, TopicID: tp.id, Partitions: partitions,
				})
			}
		}
		req.Groups = []kmsg.OffsetFetchRequestGroup{requested}
		resp := c.roundTrip(req).(*kmsg.OffsetFetchResponse)
		code, list := resp.ErrorCode, []part(nil)
		for _, rt := range resp.Topics {
			for _, p := range rt.Partitions {
				list = append(list, part{
					rt.Topic, p.Partition, p.Offset, p.LeaderEpoch, orEmpty(p.Metadata), p.ErrorCode,
				})
			}
		}
		if v >= 8 {
			if len(resp.Groups) != 1 || resp.Groups[0].Group != group {
				t.Fatalf("got %+v", resp.Groups)
			}
			code = resp.Groups[0].ErrorCode
			for _, rt := range resp.Groups[0].Topics {
				name := rt.Topic
				if v >= 10 {
					name = map[ids.TopicID]string{topic.ID: "t", gone: "gone", denied.ID: "denied"}[rt.TopicID]
				}
				for _, p := range rt.Partitions {
					list = append(list, part{
						name, p.Partition, p.Offset, p.LeaderEpoch, orEmpty(p.Metadata), p.ErrorCode,
					})
				}
			}
		}
		return code, list
	}
	for v := int16(1); v <= 10; v++ {
		t.Run(fmt.Sprint(v), func(t *testing.T) {
			fake.set(func() { fake.err = nil })
			epoch, missing := int32(-1), int16(0)
			if v >= 5 {
				epoch = 7
			}
			if v >= 10 {
				missing = 100
			}
			code, got := fetch(t, v, "a", false, 1, 0, 1)
			want := []part{
				{"t", 1, 100, epoch, "note", 0},
				{"t", 0, -1, -1, "", 0},
				{"gone", 1, -1, -1, "", missing},
				{"gone", 0, -1, -1, "", missing},
				{"denied", 1, -1, -1, "", 29},
				{"denied", 0, -1, -1, "", 29},
			}
			if diff := cmp.Diff(want, got); diff != "" || code != 0 {
				t.Errorf("listed partitions: code %d, -want +got\n%s", code, diff)
			}
			if code, got = fetch(t, v, "new", false, 0); code != 0 || got[0] != (part{"t", 0, -1, -1, "", 0}) {
				t.Errorf("unknown group: %d, %+v", code, got)
			}
			if v >= 2 {
				code, got = fetch(t, v, "a", true)
				if diff := cmp.Diff([]part{{"t", 1, 100, epoch, "note", 0}}, got); diff != "" || code != 0 {
					t.Errorf("all: code %d, -want +got\n%s", code, diff)
				}
			}
			rejections := map[string]errcode.Kind{"denied": errcode.UnauthorizedGroup, "a": errcode.CoordinatorLoading}
			fake.set(func() { fake.err = groups.ErrLoading })
			for group, kind := range rejections {
				code, got = fetch(t, v, group, false, 0)
				if v == 1 {
					if len(got) != 3 || got[0] != (part{"t", 0, -1, -1, "", kind.Kafka()}) {
						t.Errorf("%s: %+v", group, got)
					}
				} else if wantCode(t, group, code, kind); len(got) != 0 {
					t.Errorf("%s: %+v", group, got)
				}
			}
		})
	}
}

// Each group has its own error code, and a duplicate group is returned once.
func TestOffsetFetchMultipleGroups(t *testing.T) {
	h, fake := newGroupHarness(t, func(o *Options) {
		o.Anonymous = &Caller{
			Tenant: testTenant, Permissions: permissionSet{"kafka.read /a": true, "stream.subscribe default/t": true},
		}
	})
	topic := h.backend.addTopic("default", "t", 1)
	fake.set(func() {
		fake.offsets[groupKey("a")] = map[groups.TopicPartition]groups.CommittedOffset{
			{Topic: topic.ID}: {Topic: topic.ID, Offset: 5, LeaderEpoch: -1},
		}
	})
	for v := int16(8); v <= 10; v++ {
		req := withVersion(kmsg.NewPtrOffsetFetchRequest(), v)
		for _, name := range []string{"a", "denied", "a"} {
			g := kmsg.NewOffsetFetchRequestGroup()
			g.Group = name
			req.Groups = append(req.Groups, g)
		}
		resp := h.dial().roundTrip(req).(*kmsg.OffsetFetchResponse)
		if len(resp.Groups) != 2 || resp.Groups[0].ErrorCode != 0 ||
			resp.Groups[0].Topics[0].Partitions[0].Offset != 5 {
			t.Fatalf("got %+v", resp.Groups)
		}
		wantCode(t, "denied", resp.Groups[1].ErrorCode, errcode.UnauthorizedGroup)
	}
}

func TestOffsetFetchSeesPipelinedCommit(t *testing.T) {
	h, fake := newGroupHarness(t, nil)
	topic := h.backend.addTopic("default", "t", 1)
	fake.set(func() { fake.paused = true })
	c := h.dial()
	commit := newOffsetCommitRequest(8, "a", offsetCommitTopic("t", topic.ID, 0))
	fetch := withVersion(kmsg.NewPtrOffsetFetchRequest(), 7)
	fetch.Group = "a"
	first, second := c.send(commit), c.send(fetch)
	testutil.Eventually(t, "the commit waits", func() bool { return fake.numQueued() == 1 })
	c.wantSilent()
	fake.resume()
	c.receive(commit, first)
	if got := c.receive(fetch, second).(*kmsg.OffsetFetchResponse); len(got.Topics) != 1 ||
		got.Topics[0].Partitions[0].Offset != 100 {
		t.Errorf("got %+v", got)
	}
	// Leave the reader blocked, so that cleanup checks that shutdown unblocks it.
	fake.set(func() { fake.paused = true })
	c.send(commit)
	c.send(fetch)
	testutil.Eventually(t, "the second commit waits", func() bool { return fake.numQueued() == 1 })
}

// describeAnd allows describing every topic and group, and one more action.
type describeAnd broker.Action

func (d describeAnd) Allowed(a broker.Action, _, _ string) bool {
	return a == broker.TopicDescribe || a == broker.GroupDescribe || a == broker.Action(d)
}

func TestOnlyACallerThatMayReadWaitsForAMirror(t *testing.T) {
	for action, want := range map[broker.Action]errcode.Kind{
		broker.GroupDescribe:   errcode.OK,
		broker.GroupConsume:    errcode.CoordinatorLoading,
		broker.StreamSubscribe: errcode.CoordinatorLoading,
	} {
		h, _ := newGroupHarness(t, func(o *Options) {
			o.Anonymous = &Caller{Tenant: testTenant, Permissions: describeAnd(action)}
		})
		h.backend.mu.Lock()
		h.backend.addLocked(&metadata.Topic{
			Tenant: testTenant, Namespace: "default", Name: "t", Durable: true, Mirror: &metadata.MirroredTopic{Name: "m"},
		}, 1)
		h.backend.mu.Unlock()
		req := withVersion(kmsg.NewPtrOffsetFetchRequest(), 5)
		req.Group, req.Topics = "g", []kmsg.OffsetFetchRequestTopic{{Topic: "t", Partitions: []int32{0}}}
		resp := h.dial().roundTrip(req).(*kmsg.OffsetFetchResponse)
		wantCode(t, fmt.Sprint(action), resp.Topics[0].Partitions[0].ErrorCode, want)
	}
}

// slowMirrorGroups admits each client a fixed time after its first request.
type slowMirrorGroups struct {
	*fakeGroups
	wait  time.Duration
	began sync.Map
}

func (g *slowMirrorGroups) AdmitFetch(k groups.Key, _ *metadata.Topic, _ []int32, client string) error {
	since, _ := g.began.LoadOrStore(k.Group+" "+client, time.Now())
	if time.Since(since.(time.Time)) >= g.wait {
		return nil
	}
	return &groups.WaitError{Mirror: "m", Since: since.(time.Time)}
}

func TestConsumersWithOneClientIDWaitSeparatelyForAMirrorUnlessOneReconnects(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const wait = 20 * time.Second
		h := newFakePipeHarness(t, func(o *Options) { o.Groups = &slowMirrorGroups{fakeGroups: newFakeGroups(), wait: wait} })
		h.backend.mu.Lock()
		h.backend.addLocked(&metadata.Topic{
			Tenant: testTenant, Namespace: "default", Name: "t", Durable: true, Mirror: &metadata.MirroredTopic{Name: "m"},
		}, 1)
		h.backend.mu.Unlock()
		fetch := func(who string, c *client, group string, want errcode.Kind) *client {
			t.Helper()
			req := withVersion(kmsg.NewPtrOffsetFetchRequest(), 5)
			req.Group, req.Topics = group, []kmsg.OffsetFetchRequestTopic{{Topic: "t", Partitions: []int32{0}}}
			wantCode(t, who, c.roundTrip(req).(*kmsg.OffsetFetchResponse).ErrorCode, want)
			return c
		}
		disconnect := func(c *client) {
			c.nc.Close()
			synctest.Wait()
		}
		first := fetch("the first consumer", h.pipe(), "g", errcode.CoordinatorLoading)
		time.Sleep(wait)
		fetch("a second one beside it", h.pipe(), "g", errcode.CoordinatorLoading)
		disconnect(first)
		fetch("one of another group", h.pipe(), "other", errcode.CoordinatorLoading)
		first = fetch("the first one on a new connection", h.pipe(), "g", errcode.OK)
		fetch("its next request", first, "g", errcode.OK)
		disconnect(first)
		fetch("its successor", h.pipe(), "g", errcode.CoordinatorLoading)

		for _, want := range []errcode.Kind{errcode.CoordinatorLoading, errcode.OK} {
			monitor := fetch("a monitor's first group", h.pipe(), "x", want)
			disconnect(fetch("its second group", monitor, "y", want))
			time.Sleep(wait)
		}
	})
}

func TestRequestForAllOffsetsWaitsOnlyForMirroredTopics(t *testing.T) {
	h, fake := newGroupHarness(t, nil)
	h.backend.update(func(b *metadata.Builder) { b.PutMirror(&metadata.Mirror{Name: "m", Tenant: testTenant}) })
	local := h.backend.addTopic("default", "local", 1)
	h.backend.mu.Lock()
	copied := h.backend.addLocked(&metadata.Topic{
		Tenant: testTenant, Namespace: "default", Name: "t", Durable: true, Mirror: &metadata.MirroredTopic{Name: "m"},
	}, 1)
	quick := h.backend.addLocked(&metadata.Topic{
		Tenant: testTenant, Namespace: "default", Name: "q", Durable: true, Mirror: &metadata.MirroredTopic{Name: "quick"},
	}, 1)
	h.backend.mu.Unlock()
	for _, tc := range []struct {
		topic    *metadata.Topic
		clientID string
		want     errcode.Kind
	}{
		{copied, "adminclient-1", errcode.CoordinatorLoading},
		{quick, "rdkafka", errcode.OK}, // librdkafka does not repeat the request, so a short wait must be hidden
		{copied, "felixctl", errcode.OK},
		{copied, "felix-mirror", errcode.OK},
		{local, "adminclient-1", errcode.OK},
	} {
		fake.set(func() {
			fake.offsets[groupKey("g")] = map[groups.TopicPartition]groups.CommittedOffset{
				{Topic: tc.topic.ID}: {Topic: tc.topic.ID, Offset: 1},
			}
		})
		req, c := withVersion(kmsg.NewPtrOffsetFetchRequest(), 7), h.dial()
		req.Group, req.RequireStable = "g", true
		c.write(kmsg.NewRequestFormatter(kmsg.FormatterClientID(tc.clientID)).AppendRequest(nil, req, 1))
		resp := c.receive(req, 1).(*kmsg.OffsetFetchResponse)
		wantCode(t, tc.clientID+" "+tc.topic.Name, resp.ErrorCode, tc.want)
	}
}

func TestOffsetFetchWaitsForATopicThatAMirrorWillCreate(t *testing.T) {
	h, _ := newGroupHarness(t, nil)
	h.backend.update(func(b *metadata.Builder) {
		b.PutMirror(&metadata.Mirror{Name: "m", Tenant: testTenant, Reserved: []string{"awaited"}})
	})
	for stable, want := range map[bool]errcode.Kind{
		false: errcode.CoordinatorLoading, true: errcode.UnstableOffsetCommit,
	} {
		req := withVersion(kmsg.NewPtrOffsetFetchRequest(), 7)
		req.Group, req.RequireStable = "g", stable
		req.Topics = []kmsg.OffsetFetchRequestTopic{{Topic: "awaited", Partitions: []int32{0}}}
		resp := h.dial().roundTrip(req).(*kmsg.OffsetFetchResponse)
		wantCode(t, fmt.Sprint("require_stable ", stable), resp.Topics[0].Partitions[0].ErrorCode, want)
	}
}

func TestOffsetFetchListsUnknownTopicIDsLast(t *testing.T) {
	h, _ := newGroupHarness(t, nil)
	topic, unknown := h.backend.addTopic("default", "t", 1), ids.TopicID{1: 9}
	req := withVersion(kmsg.NewPtrOffsetFetchRequest(), 10)
	req.Groups = []kmsg.OffsetFetchRequestGroup{{
		Group: "g", MemberEpoch: -1,
		Topics: []kmsg.OffsetFetchRequestGroupTopic{{TopicID: unknown}, {TopicID: topic.ID}},
	}}
	got := h.dial().roundTrip(req).(*kmsg.OffsetFetchResponse).Groups[0].Topics
	if len(got) != 2 || got[0].TopicID != topic.ID || got[1].TopicID != unknown {
		t.Errorf("got %+v", got)
	}
}
