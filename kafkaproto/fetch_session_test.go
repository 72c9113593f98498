package kafkaproto

import (
	"bytes"
	"crypto/rand"
	"io"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/testutil"
)

// startSession creates a fetch session for the given partitions and returns its ID.
func startSession(t *testing.T, c *client, topic string, partitions ...int32) int32 {
	t.Helper()
	req := newFetchRequest(topic, partitions...)
	req.SessionEpoch = 0
	resp := c.roundTrip(req).(*kmsg.FetchResponse)
	if resp.ErrorCode != 0 || resp.SessionID <= 0 || len(resp.Topics) != 1 ||
		len(resp.Topics[0].Partitions) != len(partitions) {
		t.Fatalf("full fetch: %+v", resp)
	}
	return resp.SessionID
}

// fetchIncremental sends an incremental fetch. change, if not nil, modifies the request.
func fetchIncremental(c *client, session, epoch int32, change func(*kmsg.FetchRequest)) *kmsg.FetchResponse {
	c.t.Helper()
	req := newFetchRequest("x")
	req.Topics = nil
	req.SessionID, req.SessionEpoch = session, epoch
	if change != nil {
		change(req)
	}
	return c.roundTrip(req).(*kmsg.FetchResponse)
}

// responsePartitions returns the partition indexes in resp.
func responsePartitions(resp *kmsg.FetchResponse) (out []int32) {
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			out = append(out, p.Partition)
		}
	}
	return out
}

func TestFetchSessionReturnsOnlyChanges(t *testing.T) {
	h := newHarness(t, nil)
	topic := h.backend.addTopic("default", "a", 3)
	c := h.dial()
	id := startSession(t, c, "a", 0, 1)
	if resp := fetchIncremental(c, id, 1, nil); resp.ErrorCode != 0 || resp.SessionID != id ||
		len(responsePartitions(resp)) != 0 {
		t.Fatalf("nothing new: %+v", resp)
	}
	appendValues(t, h.backend.shard(topic, 1), "x")
	resp := fetchIncremental(c, id, 2, nil)
	if got := responsePartitions(resp); len(got) != 1 || got[0] != 1 ||
		len(resp.Topics[0].Partitions[0].RecordBatches) == 0 {
		t.Fatalf("one new record: %+v", resp)
	}
	advance := func(req *kmsg.FetchRequest) { // advance partition 1, add partition 2 and forget partition 0
		more := newFetchRequest("a", 1, 2)
		more.Topics[0].Partitions[0].FetchOffset = 1
		req.Topics = more.Topics
		gone := kmsg.NewFetchRequestForgottenTopic()
		gone.Topic, gone.Partitions = "a", []int32{0, 77}
		req.ForgottenTopics = append(req.ForgottenTopics, gone)
	}
	if got := responsePartitions(fetchIncremental(c, id, 3, advance)); len(got) != 1 || got[0] != 2 {
		t.Fatalf("partitions = %v, want only the added partition 2", got)
	}
	appendValues(t, h.backend.shard(topic, 0), "forgotten")
	if got := responsePartitions(fetchIncremental(c, id, 4, nil)); len(got) != 0 {
		t.Fatalf("partitions = %v, want none after appending to a forgotten partition", got)
	}
	sh := h.backend.shard(topic, 2)
	sh.mu.Lock()
	sh.start, sh.hw, sh.end = 0, 0, 0
	sh.epoch = 4
	sh.mu.Unlock()

	if resp := fetchIncremental(c, id, 9, withPartitions(0)); resp.ErrorCode != 71 || len(resp.Topics) != 0 {
		t.Errorf("wrong epoch: %+v", resp)
	}
	if resp := fetchIncremental(c, id+1, 1, nil); resp.ErrorCode != 70 {
		t.Errorf("unknown session: %+v", resp)
	}
	if resp := fetchIncremental(c, 0, 1, nil); resp.ErrorCode != 70 {
		t.Errorf("session 0 with an epoch: %+v", resp)
	}
	if resp := fetchIncremental(c, id, 5, func(r *kmsg.FetchRequest) { r.SetVersion(13) }); resp.ErrorCode != 106 {
		t.Errorf("topic IDs in a session that uses names: %+v", resp)
	}
	final := newFetchRequest("a", 0)
	final.SessionID = id
	if resp := c.roundTrip(final).(*kmsg.FetchResponse); resp.ErrorCode != 0 || resp.SessionID != 0 ||
		len(responsePartitions(resp)) != 1 {
		t.Errorf("final epoch: %+v", resp)
	}
	if resp := fetchIncremental(c, id, 5, nil); resp.ErrorCode != 70 {
		t.Errorf("after the final epoch: %+v", resp)
	}
}

func TestFetchSessionRepeatsPartitionErrors(t *testing.T) {
	h := newHarness(t, nil)
	h.backend.addTopic("default", "a", 1)
	c := h.dial()
	req := newFetchRequest("a", 0, 9)
	req.SessionEpoch = 0
	id := c.roundTrip(req).(*kmsg.FetchResponse).SessionID
	for epoch := int32(1); epoch < 4; epoch++ {
		resp := fetchIncremental(c, id, epoch, nil)
		if got := responsePartitions(resp); len(got) != 1 || got[0] != 9 ||
			resp.Topics[0].Partitions[0].ErrorCode != 3 {
			t.Fatalf("epoch %d: %+v", epoch, resp)
		}
	}
}

func TestFetchSessionWaits(t *testing.T) {
	h := newHarness(t, nil)
	topic := h.backend.addTopic("default", "a", 2)
	c := h.dial()
	id := startSession(t, c, "a", 0, 1)
	began := time.Now()
	if resp := fetchIncremental(c, id, 1, func(r *kmsg.FetchRequest) {
		r.MaxWaitMillis = 50
	}); resp.ErrorCode != 0 || len(resp.Topics) != 0 {
		t.Errorf("got %+v", resp)
	}
	if took := time.Since(began); took < 40*time.Millisecond {
		t.Errorf("response took only %v with no new records", took)
	}
	req := newFetchRequest("x")
	req.Topics, req.SessionID, req.SessionEpoch, req.MaxWaitMillis = nil, id, 2, 20_000
	sent := c.send(req)
	testutil.Eventually(t, "the request is waiting", func() bool { return h.backend.shard(topic, 0).numWaiters() == 1 })
	appendValues(t, h.backend.shard(topic, 0), "x")
	if got := responsePartitions(c.receive(req, sent).(*kmsg.FetchResponse)); len(got) != 1 || got[0] != 0 {
		t.Errorf("partitions = %v, want [0]", got)
	}
}

func TestFetchSessionRotatesPartitions(t *testing.T) {
	h := newHarness(t, nil)
	topic := h.backend.addTopic("default", "a", 3)
	for i := range int32(3) {
		appendValues(t, h.backend.shard(topic, i), "a", "b", "c", "d", "e", "f")
	}
	c := h.dial()
	req := newFetchRequest("a", 0, 1, 2)
	req.SessionEpoch, req.MaxBytes = 0, 1
	id := c.roundTrip(req).(*kmsg.FetchResponse).SessionID
	served := map[int32]int{}
	for epoch := int32(1); epoch <= 6; epoch++ {
		// Like a client that has advanced, the request updates a partition. That must not restart the rotation.
		resp := fetchIncremental(c, id, epoch, func(r *kmsg.FetchRequest) { withPartitions(0)(r); r.MaxBytes = 1 })
		for _, p := range resp.Topics[0].Partitions {
			if len(p.RecordBatches) > 0 {
				served[p.Partition]++
			}
		}
	}
	for i := range int32(3) {
		if served[i] != 2 {
			t.Errorf("served %v, want each partition twice", served)
			break
		}
	}
}

// Only the first batch of a response may exceed the limits, so each partition with records must get to be first.
func TestBusyPartitionsOfASessionDoNotStarveALargeBatch(t *testing.T) {
	for name, limit := range map[string]struct{ partition, response int32 }{
		"over partition_max_bytes": {1000, 1 << 20},
		"over max_bytes":           {1 << 20, 1000},
	} {
		runFake(t, 6, nil, func(t *testing.T, _ *harness, c *client, shards []*fakeShard) {
			// Partition 0 is unreadable and 2 is empty. The client never advances, so 1, 3 and 5 always have records.
			const large = 4
			for _, i := range []int{0, 1, 3, 5} {
				appendValues(t, shards[i], "small")
			}
			shards[0].set(func() { shards[0].readErr = errDiskFailure })
			appendValues(t, shards[large], string(make([]byte, 2000)))
			req := newFetchRequest("a", sequence(len(shards))...)
			req.SessionEpoch, req.MaxBytes = 0, limit.response
			req.Topics[0].Partitions[large].PartitionMaxBytes = limit.partition
			id := c.roundTrip(req).(*kmsg.FetchResponse).SessionID
			resp := fetchIncremental(c, id, 1, func(r *kmsg.FetchRequest) { r.MaxBytes = limit.response })
			if !slices.ContainsFunc(allPartitions(resp), func(p kmsg.FetchResponseTopicPartition) bool {
				return p.Partition == large && len(p.RecordBatches) > 0
			}) {
				t.Errorf("%s: the second response lacks the batch too, so its partition stalls", name)
			}
		})
	}
}

func TestFetchSessionCacheEvictsLeastRecentlyUsed(t *testing.T) {
	now := time.Unix(1000, 0)
	s := newFetchSessionCache(2, nil, func() time.Time { return now })
	parts := func() []fetchPart { return []fetchPart{{name: "a", index: 0}, {name: "a", index: 1}} }
	me, you := sessionOwner{principal: "me"}, sessionOwner{principal: "you"}
	one, _ := s.create(me, false, parts())
	two, _ := s.create(me, false, parts())
	if one == nil || two == nil || one.id == two.id || one.id <= 0 {
		t.Fatal("failed to create two distinct sessions")
	}
	if three, _ := s.create(me, false, parts()); three != nil {
		t.Error("created a third session in a cache of two")
	}
	if _, err := s.find(you, one.id); err == nil {
		t.Error("another principal found the session")
	}
	s.drop(you, one.id)
	now = now.Add(sessionEvictAfter / 2)
	if _, err := s.find(me, one.id); err != nil {
		t.Fatal(err)
	}
	now = now.Add(sessionEvictAfter/2 + time.Second)
	four, evicted := s.create(you, false, parts())
	if four == nil || !evicted {
		t.Fatal("the least recently used session was not evicted")
	}
	if _, err := s.find(me, two.id); err == nil {
		t.Error("the wrong session was evicted")
	}
	if s.len() != 2 {
		t.Errorf("%d sessions, want 2", s.len())
	}
	s.drop(you, four.id)
	s.drop(me, one.id)
	if s.len() != 0 || len(s.owned) != 0 || s.lru.Len() != 0 {
		t.Errorf("%d sessions remain", s.len())
	}
}

func TestFetchSessionEpochWraps(t *testing.T) {
	f := &fetchSession{epoch: 1<<31 - 1}
	if err := f.advanceLocked(1<<31-1, false); err != nil || f.epoch != 1 {
		t.Errorf("epoch %d, %v; want 1", f.epoch, err)
	}
}

func TestFetchSessionSizeLimits(t *testing.T) {
	testutil.SlowWithRace(t)
	h := newHarness(t, nil)
	h.backend.addTopic("default", "a", 1)
	c := h.dial()
	many := func(topic string, from, n int32) *kmsg.FetchRequest {
		req := newFetchRequest(topic)
		req.Topics[0].Partitions = nil
		for i := range n {
			p := kmsg.NewFetchRequestTopicPartition()
			p.Partition = from + i
			req.Topics[0].Partitions = append(req.Topics[0].Partitions, p)
		}
		return req
	}
	id := startSession(t, c, "a", 0)
	grow := func(epoch, from, n int32) *kmsg.FetchResponse {
		return fetchIncremental(c, id, epoch, func(req *kmsg.FetchRequest) { req.Topics = many("a", from, n).Topics })
	}
	// Partition 0 is only updated, so it does not count twice.
	if resp := grow(1, 0, maxFetchParts); resp.ErrorCode != 0 {
		t.Fatalf("a session of %d partitions: error %d", maxFetchParts, resp.ErrorCode)
	}
	if resp := grow(2, maxFetchParts, 1); resp.ErrorCode != 70 {
		t.Errorf("one partition over the limit: error %d, want 70", resp.ErrorCode)
	}
	if n := h.srv.sessions.len(); n != 0 {
		t.Errorf("%d sessions are left", n)
	}
	if left := h.srv.sessions.memory.Used(); left != 0 {
		t.Errorf("%d bytes of sessions are still charged", left)
	}

	long := strings.Repeat("x", 250)
	startSession(t, c, long[1:], 0)
	for name, req := range map[string]*kmsg.FetchRequest{
		"overlong topic name": newFetchRequest(long, 0), "no partitions": newFetchRequest("a"),
	} {
		req.SessionEpoch = 0
		if resp := c.roundTrip(req).(*kmsg.FetchResponse); resp.ErrorCode != 0 || resp.SessionID != 0 {
			t.Errorf("%s: got %+v, want no session", name, resp)
		}
	}
	id = startSession(t, c, "a", 0)
	if resp := fetchIncremental(c, id, 1, func(req *kmsg.FetchRequest) {
		req.Topics = many(long, 0, 1).Topics
	}); resp.ErrorCode != 70 {
		t.Errorf("overlong topic name in an incremental request: error %d, want 70", resp.ErrorCode)
	}
}

func TestOneUserCannotTakeAllFetchSessions(t *testing.T) {
	s := newFetchSessionCache(10, budget.New(400*sessionPartBytes), time.Now)
	create := func(user string) *fetchSession {
		f, _ := s.create(sessionOwner{account: budget.Owner{Tenant: "t", User: user}}, false, []fetchPart{{name: "a"}})
		return f
	}
	first := create("heavy")
	for create("heavy") != nil { // take all that fit
	}
	if s.len() != 9 || !s.resize(first, 297) || create("light") == nil || s.resize(first, 1) {
		t.Errorf("%d sessions use %d bytes, want 9 sessions and 77%% of the memory for one user",
			s.len(), s.memory.Used())
	}
}

func TestFetchSessionReportsDeletedAndRecreatedTopic(t *testing.T) {
	h := newBrokerHarness(t, nil)
	h.createTopics(1, "a")
	req := withVersion(newFetchRequest("a", 0), 13)
	req.SessionEpoch, req.Topics[0].TopicID = 0, h.findTopic("a").ID
	req.SessionID = h.roundTrip(req).(*kmsg.FetchResponse).SessionID
	req.Topics = nil
	next := func() int16 {
		req.SessionEpoch++
		return h.roundTrip(req).(*kmsg.FetchResponse).Topics[0].Partitions[0].ErrorCode
	}
	h.appendRecords("a", 0, nil, time.Now().UnixMilli())
	wantCode(t, "existing", next(), errcode.OK)
	h.roundTrip(&kmsg.DeleteTopicsRequest{Version: 4, TopicNames: []string{"a"}})
	wantCode(t, "deleted", next(), errcode.UnknownShard)
	h.createTopics(1, "a")
	wantCode(t, "recreated", next(), errcode.InconsistentTopicID)
}

// withPartitions makes an incremental fetch add or update partitions of topic "a".
func withPartitions(partitions ...int32) func(*kmsg.FetchRequest) {
	return func(req *kmsg.FetchRequest) { req.Topics = newFetchRequest("a", partitions...).Topics }
}

func wantPartitions(t *testing.T, desc string, resp *kmsg.FetchResponse, want ...int32) {
	t.Helper()
	if got := slices.Sorted(slices.Values(responsePartitions(resp))); resp.ErrorCode != 0 || !slices.Equal(got, want) {
		t.Errorf("%s: error %d and partitions %v, want %v", desc, resp.ErrorCode, got, want)
	}
}

func TestFullFetchClosesTheSessionThatItNames(t *testing.T) {
	runFake(t, 1, nil, func(t *testing.T, _ *harness, c *client, _ []*fakeShard) {
		replaced, kept := startSession(t, c, "a", 0), startSession(t, c, "a", 0)
		for range 2 { // the second time, the session does not exist
			resp := fetchIncremental(c, replaced, 0, withPartitions(0))
			if wantPartitions(t, "full fetch", resp, 0); resp.SessionID == 0 {
				t.Error("the full fetch has created no session")
			}
		}
		wantCode(t, "replaced session", fetchIncremental(c, replaced, 1, nil).ErrorCode, errcode.FetchSessionIDNotFound)
		wantCode(t, "other session", fetchIncremental(c, kept, 1, nil).ErrorCode, errcode.OK)
	})
}

// Kafka would merge the repeated entries. Felix responds to each, as it does without a session.
func TestFullFetchOmitsNoPartition(t *testing.T) {
	runFake(t, 1, nil, func(t *testing.T, _ *harness, c *client, _ []*fakeShard) {
		wantPartitions(t, "full fetch", fetchIncremental(c, 0, 0, withPartitions(0, 0)), 0, 0)
	})
}

func TestForgottenPartitionCanRejoinItsSession(t *testing.T) {
	runFake(t, 2, nil, func(t *testing.T, _ *harness, c *client, shards []*fakeShard) {
		id := startSession(t, c, "a", 0, 1)
		appendValues(t, shards[1], "x")
		wantPartitions(t, "forgotten", fetchIncremental(c, id, 1, func(req *kmsg.FetchRequest) {
			req.ForgottenTopics = []kmsg.FetchRequestForgottenTopic{{Topic: "a", Partitions: []int32{1}}}
		}))
		wantPartitions(t, "added again", fetchIncremental(c, id, 2, withPartitions(1)), 1)
	})
}

func TestFetchSessionSurvivesWithoutPartitions(t *testing.T) {
	runFake(t, 1, nil, func(t *testing.T, _ *harness, c *client, _ []*fakeShard) {
		id := startSession(t, c, "a", 0)
		wantPartitions(t, "forgotten", fetchIncremental(c, id, 1, func(req *kmsg.FetchRequest) {
			req.ForgottenTopics = []kmsg.FetchRequestForgottenTopic{{Topic: "a", Partitions: []int32{0}}}
		}))
		wantPartitions(t, "added again", fetchIncremental(c, id, 2, withPartitions(0)), 0)
	})
}

func TestFetchSessionKeepsItsTopicsApart(t *testing.T) {
	runFake(t, 1, nil, func(t *testing.T, h *harness, c *client, _ []*fakeShard) {
		b := h.backend.shard(h.backend.addTopic("default", "b", 1), 0)
		id := fetchIncremental(c, 0, 0, func(req *kmsg.FetchRequest) {
			req.Topics = slices.Concat(newFetchRequest("a", 0).Topics, newFetchRequest("b", 0).Topics)
		}).SessionID
		appendValues(t, b, "x")
		if got := fetchIncremental(c, id, 1, nil).Topics; len(got) != 1 || got[0].Topic != "b" {
			t.Errorf("got %+v, want only topic b", got)
		}
	})
}

func TestIncrementalFetchListsAChangedPartitionThatHasNoRecords(t *testing.T) {
	runFake(t, 1, nil, func(t *testing.T, _ *harness, c *client, shards []*fakeShard) {
		sh := shards[0]
		sh.disableAutoCommit()
		appendValues(t, sh, "a", "b")
		atEnd := func(req *kmsg.FetchRequest) { withPartitions(0)(req); req.Topics[0].Partitions[0].FetchOffset = 2 }
		id, epoch := fetchIncremental(c, 0, 0, atEnd).SessionID, int32(0)
		next := func(change func(*kmsg.FetchRequest)) *kmsg.FetchResponse {
			epoch++
			return fetchIncremental(c, id, epoch, change)
		}
		wantPartitions(t, "no change", next(nil))
		sh.commitTo(2)
		wantPartitions(t, "new high watermark", next(nil), 0)
		sh.set(func() { sh.start = 1 })
		wantPartitions(t, "new log start", next(nil), 0)

		// The error has replaced the client's offsets with -1.
		go func() { synctest.Wait(); sh.failWaiters(errDiskFailure) }()
		wantPartitions(t, "error", next(func(req *kmsg.FetchRequest) { req.MaxWaitMillis = 1000 }), 0)
		wantPartitions(t, "after the error", next(nil), 0)
		wantPartitions(t, "no further change", next(nil))

		wantPartitions(t, "diverging epoch", next(func(req *kmsg.FetchRequest) {
			atEnd(req)
			req.Topics[0].Partitions[0].LastFetchedEpoch = 1
		}), 0)
	})
}

func TestFetchSessionReportsATopicIDThatNeverExisted(t *testing.T) {
	runFake(t, 1, nil, func(t *testing.T, h *harness, c *client, _ []*fakeShard) {
		req := withVersion(newFetchRequest("a", 0), 13)
		req.Topics = append(req.Topics, req.Topics[0])
		req.SessionEpoch, req.Topics[0].TopicID, req.Topics[1].TopicID = 0, h.backend.topicA().ID, [16]byte{9}
		got := c.roundTrip(req).(*kmsg.FetchResponse).Topics
		wantCode(t, "existing ID", got[0].Partitions[0].ErrorCode, errcode.OK)
		wantCode(t, "unknown ID", got[1].Partitions[0].ErrorCode, errcode.UnknownTopicID)
	})
}

func TestFetchSessionsStayWithinTheirMemory(t *testing.T) {
	withMemory := func(o *Options) { o.Memory = budget.NewNode(1 << 30) }
	runFake(t, 2, withMemory, func(t *testing.T, h *harness, c *client, _ []*fakeShard) {
		account := h.srv.opts.Memory.Share(budget.FetchSessions).For(budget.Owner{Tenant: testTenant})
		defer runtime.KeepAlive(account)
		const others = 1 << 30
		account.Charge(others)
		resp := fetchIncremental(c, 0, 0, withPartitions(0))
		if wantPartitions(t, "full fetch without memory", resp, 0); resp.SessionID != 0 {
			t.Error("a session was created without memory")
		}
		account.Release(others)

		id := startSession(t, c, "a", 0)
		account.Charge(others)
		wantCode(t, "update", fetchIncremental(c, id, 1, withPartitions(0)).ErrorCode, errcode.OK)
		wantCode(t, "growth", fetchIncremental(c, id, 2, withPartitions(1)).ErrorCode, errcode.FetchSessionIDNotFound)
		account.Release(others)
		wantCode(t, "after the growth", fetchIncremental(c, id, 3, nil).ErrorCode, errcode.FetchSessionIDNotFound)
		if used := account.Used(); used != 0 {
			t.Errorf("%d bytes are charged without a session, want 0", used)
		}
	})
}

// Another connection can close a session between its lookup and its growth. Nothing would release that charge.
func TestClosedFetchSessionIsNotChargedForGrowth(t *testing.T) {
	memory := budget.New(1 << 20)
	s := newFetchSessionCache(1, memory, time.Now)
	f, _ := s.create(sessionOwner{}, false, []fetchPart{{name: "a"}})
	s.drop(sessionOwner{}, f.id)
	if s.resize(f, 1); memory.Used() != 0 {
		t.Errorf("%d bytes are charged, want 0", memory.Used())
	}
}

func TestClosingAFetchSessionReturnsOneSlotToItsUser(t *testing.T) {
	s := newFetchSessionCache(10, nil, time.Now)
	owner := sessionOwner{account: budget.Owner{Tenant: "t", User: "heavy"}}
	createAll := func() (created []*fetchSession) {
		for {
			f, _ := s.create(owner, false, []fetchPart{{name: "a"}})
			if f == nil {
				return created
			}
			created = append(created, f)
		}
	}
	s.drop(owner, createAll()[0].id)
	if n := len(createAll()); n != 1 {
		t.Errorf("the user has created %d more sessions, want 1", n)
	}
}

// ID 0 means that there is no session.
func TestFetchSessionIDIsNeitherZeroNorInUse(t *testing.T) {
	runFake(t, 1, nil, func(t *testing.T, _ *harness, c *client, _ []*fakeShard) {
		defer func(r io.Reader) { rand.Reader = r }(rand.Reader)
		rand.Reader = io.MultiReader(bytes.NewReader([]byte{0, 0, 0, 0, 0, 0, 0, 7, 0, 0, 0, 7}), rand.Reader)
		if first, second := startSession(t, c, "a", 0), startSession(t, c, "a", 0); first == second {
			t.Errorf("two sessions have the ID %d", first)
		}
	})
}

// The request is tiny, but the fetch has all the partitions of its session.
func TestLargeFetchSessionWaitsForRequestMemory(t *testing.T) {
	const partitions = 2 * maxPooledFetchParts
	for overtaken, want := range map[bool]errcode.Kind{false: errcode.OK, true: errcode.InvalidFetchSessionEpoch} {
		runFake(t, 1, nil, func(t *testing.T, h *harness, c *client, _ []*fakeShard) {
			req := newFetchRequest("a")
			req.SessionID, req.SessionEpoch = startSession(t, c, "a", sequence(partitions)...), 1
			synctest.Wait()
			release := h.fillRequestMemory()
			id := c.send(req)
			c.wantSilent()
			if overtaken { // the client gives up, and adds a partition that the first request has no memory for
				later, other := newFetchRequest("a", partitions), h.pipe()
				later.SessionID, later.SessionEpoch = req.SessionID, 2
				defer other.receive(later, other.send(later))
				synctest.Wait()
			}
			release()
			wantCode(t, "first request", c.receive(req, id).(*kmsg.FetchResponse).ErrorCode, want)
		})
	}
}
