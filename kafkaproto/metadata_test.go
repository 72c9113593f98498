package kafkaproto

import (
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/metadata"
)

// newMetadataRequest returns a Metadata request for the named topics.
func newMetadataRequest(version int16, topics ...string) *kmsg.MetadataRequest {
	req := kmsg.NewPtrMetadataRequest()
	req.SetVersion(version)
	req.Topics = []kmsg.MetadataRequestTopic{}
	for _, name := range topics {
		t := kmsg.NewMetadataRequestTopic()
		t.Topic = &name
		req.Topics = append(req.Topics, t)
	}
	return req
}

func topicNames(resp *kmsg.MetadataResponse) (out []string) {
	for _, t := range resp.Topics {
		out = append(out, *t.Topic)
	}
	return out
}

func TestMetadataVersions(t *testing.T) {
	h := newHarness(t, nil)
	topic := h.backend.addTopic("ns", "a.b", 2)
	h.backend.addTopic("default", "plain", 1)
	h.backend.addRemoteTopic("moved")
	for _, unseen := range []*metadata.Topic{
		{Tenant: testTenant, Namespace: "default", Name: "memory"},
		{Tenant: testTenant, Namespace: "default", Name: "with.dot", Durable: true},
		{Tenant: testTenant, Namespace: "dotted.ns", Name: "x", Durable: true},
		{Tenant: testTenant, Namespace: "default", Name: "own", Durable: true, Internal: true},
		{Tenant: "other", Namespace: "default", Name: "theirs", Durable: true},
	} {
		h.backend.putTopic(unseen, 1)
	}
	c := h.dial()
	for version := int16(0); version <= 13; version++ {
		all := kmsg.NewPtrMetadataRequest()
		all.SetVersion(version)
		if version == 0 {
			all.Topics = []kmsg.MetadataRequestTopic{}
		}
		resp := c.roundTrip(all).(*kmsg.MetadataResponse)
		if diff := cmp.Diff([]string{"moved", "plain", "ns.a.b"}, topicNames(resp)); diff != "" {
			t.Errorf("v%d all: %s", version, diff)
		}
		if len(resp.Brokers) != 2 || resp.Brokers[0].Host != "127.0.0.1" || resp.Brokers[0].Port != 9092 {
			t.Errorf("v%d brokers: %+v", version, resp.Brokers)
		}
		if version >= 1 && resp.ControllerID != 1 || version >= 2 && *resp.ClusterID != "test-cluster" {
			t.Errorf("v%d: controller %d", version, resp.ControllerID)
		}
		if version >= 1 {
			if resp := c.roundTrip(newMetadataRequest(version)).(*kmsg.MetadataResponse); len(resp.Topics) != 0 ||
				len(resp.Brokers) != 2 {
				t.Errorf("v%d none: %+v", version, resp)
			}
		}
		req := newMetadataRequest(version, "ns.a.b")
		req.AllowAutoTopicCreation = false
		resp = c.roundTrip(req).(*kmsg.MetadataResponse)
		got := resp.Topics[0]
		if got.ErrorCode != 0 || len(got.Partitions) != 2 || got.Partitions[1].Partition != 1 ||
			got.Partitions[1].Leader != 1 ||
			len(got.Partitions[1].Replicas) != 1 || len(got.Partitions[1].ISR) != 1 {
			t.Errorf("v%d topic: %+v", version, got)
		}
		if version >= 7 && got.Partitions[0].LeaderEpoch != 3 || version >= 10 && got.TopicID != topic.ID {
			t.Errorf("v%d: epoch %d id %x", version, got.Partitions[0].LeaderEpoch, got.TopicID)
		}
		if version >= 8 && got.AuthorizedOperations != noOperations {
			t.Errorf("v%d: got operations %d without requesting them", version, got.AuthorizedOperations)
		}
	}
}

func TestMetadataByID(t *testing.T) {
	h := newHarness(t, nil)
	topic := h.backend.addTopic("default", "a", 1)
	c := h.dial()
	send := func(version int16, id [16]byte, name *string) kmsg.MetadataResponseTopic {
		req := newMetadataRequest(version)
		requested := kmsg.NewMetadataRequestTopic()
		requested.TopicID, requested.Topic = id, name
		req.Topics, req.AllowAutoTopicCreation = append(req.Topics, requested), true
		return c.roundTrip(req).(*kmsg.MetadataResponse).Topics[0]
	}
	for _, name := range []*string{nil, new(""), new("a"), new("other")} { // Java's client sends the empty name
		if got := send(12, topic.ID, name); got.ErrorCode != 0 || orEmpty(got.Topic) != "a" {
			t.Errorf("by id, with the name %q: %+v", orEmpty(name), got)
		}
		if got := send(12, [16]byte{7}, name); got.ErrorCode != 100 || got.Topic != nil || got.TopicID != [16]byte{7} {
			t.Errorf("unknown id, with the name %q: %+v", orEmpty(name), got)
		}
	}
	if got := send(10, topic.ID, nil); got.ErrorCode != 42 {
		t.Errorf("an id in v10: %+v", got)
	}
	if got := send(11, [16]byte{}, nil); got.ErrorCode != 42 {
		t.Errorf("a null name in v11: %+v", got)
	}
	if h.backend.Image().Topic(testTenant, "default", "other") != nil {
		t.Error("the name beside an ID has created a topic")
	}
}

func TestMetadataErrors(t *testing.T) {
	h := newHarness(t, func(o *Options) { o.AutoCreate = false })
	h.backend.addTopic("default", "a", 1)
	c := h.dial()
	cases := []struct {
		topic string
		want  int16
	}{
		{"missing", 3},
		{"", 17},
		{".", 17},
		{"..", 17},
		{"a b", 17},
		{strings.Repeat("x", 250), 17},
		{strings.Repeat("x", 249), 3},
		{"default.a", 3},
		{"ns.", 3},
		{".x", 3},
	}
	for _, tc := range cases {
		got := c.roundTrip(newMetadataRequest(9, tc.topic)).(*kmsg.MetadataResponse).Topics[0]
		if got.ErrorCode != tc.want || *got.Topic != tc.topic || len(got.Partitions) != 0 {
			t.Errorf("%.20q: %+v, want %d", tc.topic, got, tc.want)
		}
	}
	if h.backend.created != 0 {
		t.Errorf("%d topics were created, want 0", h.backend.created)
	}
}

func TestMetadataAutoCreatesTopicOnce(t *testing.T) {
	h := newHarness(t, nil)
	c := h.dial()
	req := newMetadataRequest(9, "new")
	req.AllowAutoTopicCreation = false
	if got := c.roundTrip(req).(*kmsg.MetadataResponse).Topics[0]; got.ErrorCode != 3 {
		t.Errorf("not allowed: %+v", got)
	}
	hold := make(chan struct{})
	h.backend.mu.Lock()
	h.backend.createGate = hold
	h.backend.mu.Unlock()
	req.AllowAutoTopicCreation = true
	var wg sync.WaitGroup
	for range 50 {
		c := h.dial()
		wg.Go(func() {
			if got := c.roundTrip(req).(*kmsg.MetadataResponse).Topics[0]; got.ErrorCode != 0 ||
				len(got.Partitions) != 1 {
				t.Errorf("created: %+v", got)
			}
		})
	}
	close(hold)
	wg.Wait()
	if n := h.backend.Image().TopicCount(); n != 1 {
		t.Errorf("%d topics, want 1", n)
	}
	if n := counterValue(t, h.srv.metrics.topicsCreated); n != 1 {
		t.Errorf("auto-created topics metric = %v, want 1", n)
	}
	if got := c.roundTrip(newMetadataRequest(3, "old-clients-always-create")).(*kmsg.MetadataResponse).Topics[0]; got.ErrorCode != 0 {
		t.Errorf("v3: %+v", got)
	}
}

// prefixPermissions allows an action on streams whose name starts with the action's name.
type prefixPermissions struct{}

func (prefixPermissions) Allowed(a broker.Action, _, stream string) bool {
	action := regexp.MustCompile(`^stream\.[a-z]+`).FindString(stream)
	return permissionSet{action + " n/*": true}.Allowed(a, "n", stream)
}

func TestMetadataRespectsPermissions(t *testing.T) {
	h := newHarness(t, func(o *Options) { o.Anonymous = &Caller{Tenant: testTenant, Permissions: prefixPermissions{}} })
	for _, name := range []string{"stream.subscribe", "stream.publish", "hidden"} {
		h.backend.addTopic("n", name, 1)
	}
	c := h.dial()
	all := kmsg.NewPtrMetadataRequest()
	all.SetVersion(9)
	if diff := cmp.Diff([]string{
		"n.stream.publish", "n.stream.subscribe",
	}, topicNames(c.roundTrip(all).(*kmsg.MetadataResponse))); diff != "" {
		t.Error(diff)
	}
	for name, want := range map[string]int16{
		"n.hidden": 29, "n.missing": 29, "n.stream.publish": 0, "n.stream.publish2": 29, "n.stream.manage": 0,
	} {
		req := newMetadataRequest(9, name)
		req.AllowAutoTopicCreation = true
		if got := c.roundTrip(req).(*kmsg.MetadataResponse).Topics[0]; got.ErrorCode != want {
			t.Errorf("%s: %d, want %d", name, got.ErrorCode, want)
		}
	}
	produce := newProduceRequest("n.stream.subscribe", 0, makeBatch(t, 1, nil))
	if got := c.roundTrip(produce).(*kmsg.ProduceResponse).Topics[0].Partitions[0]; got.ErrorCode != 29 {
		t.Errorf("unauthorized produce: code %d, want 29", got.ErrorCode)
	}
	if got := c.roundTrip(newFetchRequest("n.stream.publish", 0)).(*kmsg.FetchResponse).Topics[0].Partitions[0]; got.ErrorCode != 29 {
		t.Errorf("unauthorized fetch: code %d, want 29", got.ErrorCode)
	}
	if got := c.roundTrip(newFetchRequest("n.nothing", 0)).(*kmsg.FetchResponse).Topics[0].Partitions[0]; got.ErrorCode != 29 {
		t.Errorf("unauthorized fetch of an unknown topic: code %d, want 29", got.ErrorCode)
	}
	req := newMetadataRequest(9, "n.stream.subscribe")
	req.IncludeTopicAuthorizedOperations = true
	if got := c.roundTrip(req).(*kmsg.MetadataResponse).Topics[0]; got.AuthorizedOperations != opRead|opDescribe|opDescribeConfigs {
		t.Errorf("operations %b", got.AuthorizedOperations)
	}
}
