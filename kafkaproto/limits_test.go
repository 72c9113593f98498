package kafkaproto

import (
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/testutil"
)

func unlimited() bool { return true }

func TestMaxEncodedBytesCoversEveryResponse(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for _, a := range kmsgDecodedAPIs() {
		for version := a.min; version <= a.max; version++ {
			resp := kmsg.ResponseForKey(a.key)
			fillRandom(r, reflect.ValueOf(resp).Elem())
			resp.SetVersion(version)
			if limit, size := maxEncodedBytes(reflect.ValueOf(resp)), len(resp.AppendTo(nil)); int64(size) > limit {
				t.Errorf("%s v%d: %d bytes, estimated %d", a.name, version, size, limit)
			}
		}
	}
}

func TestMetadataDescribesARepeatedTopicOnce(t *testing.T) {
	h := newHarness(t, nil)
	h.backend.addTopic("default", "a", 3)
	resp := h.dial().roundTrip(newMetadataRequest(9, slices.Repeat([]string{"a"}, 1000)...))
	if got := len(resp.(*kmsg.MetadataResponse).Topics); got != 1 {
		t.Errorf("got %d topics", got)
	}
}

func TestRequestOverTheMemoryLimitClosesItsConnection(t *testing.T) {
	h := newHarness(t, func(o *Options) { o.memoryBytes = 1 << 20 })
	c := h.dial()
	c.send(newMetadataRequest(9, slices.Repeat([]string{"a"}, 100_000)...))
	c.wantClosed()
	if got := counterValue(t, h.srv.metrics.rejected[rejectTooLarge]); got != 1 {
		t.Errorf("counted %v rejections", got)
	}
}

func TestDescribeConfigsFailsTheResourcesOverTheMemoryLimit(t *testing.T) {
	testutil.SlowWithRace(t)
	h := newBrokerHarness(t, func(o *Options) { o.memoryBytes = 1 << 20 })
	h.createTopics(1, "t")
	resources := h.roundTrip(&kmsg.DescribeConfigsRequest{
		Version: 4, IncludeSynonyms: true, IncludeDocumentation: true,
		Resources: slices.Repeat([]kmsg.DescribeConfigsRequestResource{
			{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: "t"},
		}, 10_000),
	}).(*kmsg.DescribeConfigsResponse).Resources
	wantCode(t, "early resource", resources[1000].ErrorCode, errcode.OK)
	wantCode(t, "last resource", resources[len(resources)-1].ErrorCode, errcode.PolicyViolation)
}

// Small requests are served meanwhile, and the wait ends when its client disconnects.
func TestResponseWaitsForMemoryBeforeItIsBuilt(t *testing.T) {
	h := newHarness(t, func(o *Options) { o.memoryBytes = 1 << 20 })
	h.backend.addTopic("default", "narrow", 1)
	h.backend.addTopic("default", "wide", 1000)
	pool, all := h.srv.requestMemory, new(budget.Reservation)
	pool.Resize(all, 1<<20)
	patient, leaving, req := h.dial(), h.dial(), newMetadataRequest(9, "wide")
	id := patient.send(req)
	leaving.send(req)
	testutil.Eventually(t, "both requests wait", func() bool { return pool.Waiting() == 2 })
	h.dial().roundTrip(newMetadataRequest(9, "narrow"))
	_ = leaving.nc.Close()
	testutil.Eventually(t, "one request is canceled", func() bool { return pool.Waiting() == 1 })
	pool.Release(all)
	if got := patient.receive(req, id).(*kmsg.MetadataResponse).Topics[0]; len(got.Partitions) != 1000 {
		t.Errorf("got %d partitions, error %d", len(got.Partitions), got.ErrorCode)
	}
}

func TestOneUserCannotTakeAllListingSlots(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv := newFakePipeHarness(t, nil).srv
		running, finish := make(chan string, 2*maxListings), make(chan struct{})
		defer close(finish)
		for _, user := range append(slices.Repeat([]string{"greedy"}, maxListings), "other") {
			caller := Caller{Tenant: testTenant, Principal: user, Permissions: permissionSet{}}
			c := &call{ctx: t.Context(), srv: srv, conn: &conn{caller: caller}}
			go func() { _ = c.withListingSlot(func() { running <- user; <-finish }) }()
			synctest.Wait()
		}
		if got := []string{<-running, <-running, <-running}; got[2] != "other" || len(running) > 0 {
			t.Errorf("running: %v and %d more", got, len(running))
		}
	})
}

func TestPendingCommitStaysCharged(t *testing.T) {
	for _, delayedLimit := range []int64{0, budget.Unlimited} {
		h, fake := newGroupHarness(t, nil)
		h.srv.delayedMemory = budget.New(delayedLimit)
		h.backend.addTopic("default", "t", 1)
		fake.set(func() { fake.paused = true })
		used := func() int64 { return h.srv.delayedMemory.Used() + h.srv.requestMemory.Used() }
		c, req := h.dial(), &kmsg.OffsetCommitRequest{Version: 8, Group: "a", Topics: []kmsg.OffsetCommitRequestTopic{
			{Topic: "t", Partitions: make([]kmsg.OffsetCommitRequestTopicPartition, 1000)},
		}}
		id := c.send(req)
		testutil.Eventually(t, "the commit is pending", func() bool { return fake.numQueued() == 1 })
		c.wantSilent()
		if used() < 100_000 {
			t.Errorf("limit %d: %d bytes are charged", delayedLimit, used())
		}
		fake.resume()
		c.receive(req, id)
		testutil.Eventually(t, "the memory is released", func() bool { return used() == 0 })
	}
}

func TestErrorMessageThatQuotesALongNameStaysEncodable(t *testing.T) {
	resp := newBrokerHarness(t, nil).roundTrip(&kmsg.CreateTopicsRequest{
		Version: 4, Topics: []kmsg.CreateTopicsRequestTopic{{
			Topic: "t", Configs: []kmsg.CreateTopicsRequestTopicConfig{{Name: strings.Repeat("x", 1<<15-1)}},
		}},
	})
	if got := orEmpty(resp.(*kmsg.CreateTopicsResponse).Topics[0].ErrorMessage); got == "" || len(got) > 2<<10 {
		t.Errorf("the message has %d bytes", len(got))
	}
}

func TestLargeFetchReadsARepeatedPartitionOnce(t *testing.T) {
	h := newHarness(t, nil)
	sh := h.backend.shard(h.backend.addTopic("default", "a", 1), 0)
	appendValues(t, sh, "x")
	h.dial().roundTrip(repeatedPartitionFetch(maxUncheckedFetchParts + 1))
	if n := sh.reads.Load(); n != 1 {
		t.Errorf("%d reads", n)
	}
}
