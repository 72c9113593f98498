package raw_test

import (
	"fmt"
	"math"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/compat/harness"
)

var _ = register(
	Case{
		ID:   "transactions.first-sequence",
		What: "A new producer's first batch with sequence 1 in Produce v12; then with sequence 0",
		Want: codeNames(45, 0),
	},
	Case{
		ID:   "transactions.open",
		What: "read_committed after a commit and an abort, with a third transaction open, in each API version",
		Want: "4 batches, stable to 4 of 5, aborted from [2]",
	},
	Case{
		ID:   "transactions.ended",
		What: "read_committed after the third transaction commits, in each API version",
		Want: "6 batches, stable to 6 of 6, aborted from [2]",
	},
	Case{
		ID:   "transactions.offsets",
		What: "OffsetFetch with require_stable during a transaction; after its commit; after an abort",
		Want: codeName(88) + "; offset 5; offset 5",
	},
	Case{
		ID:   "transactions.fenced",
		What: "Produce, AddPartitionsToTxn, TxnOffsetCommit and EndTxn after another producer takes the ID",
		Want: codeNames(47, 90, 47, 90),
	},
	Case{
		ID:   "transactions.aborted",
		What: "read_committed after the producer is replaced or times out",
		Want: "2 batches, stable to 2 of 2, aborted from [0]",
	},
	Case{
		ID:   "transactions.timeout",
		What: "Commit after the timeout; InitProducerId with a timeout of 0; of one hour",
		Want: codeNames(90, 50, 50),
	},
	Case{
		ID:   "transactions.timeout-v5",
		What: "Commit with EndTxn v5 after the timeout",
		Want: codeName(90), WantKafka: codeName(48),
		Why: "Kafka Streams recovers only from the first. Kafka has made the same change since (KAFKA-20785).",
	},
	Case{
		ID:   "transactions.end",
		What: "Commit without a transaction; commit one; repeat that; abort it",
		Want: codeNames(48, 0, 0, 48),
	},
	Case{
		ID:   "transactions.empty-abort",
		What: "Abort without a transaction with EndTxn v4; v5",
		Want: codeNames(48, 0),
	},
	Case{
		ID:   "transactions.not-added",
		What: "Produce v10, v11, TxnOffsetCommit v4 and Produce v12 without adding the partition",
		Want: codeNames(48, 120, 120, 0),
	},
	Case{
		ID:   "transactions.member",
		What: "TxnOffsetCommit from a member; with a wrong generation; from an unknown member; without one",
		Want: codeNames(0, 22, 25, 0),
	},
	Case{
		ID: "transactions.topic-id",
		What: "TxnOffsetCommit v6 with an unknown topic ID; an unknown partition; a wrong generation; a member of " +
			"a missing group, also in v5; a valid commit, and its offset",
		Want: codeNames(100, 3, 22, 69, 22, 0) + "; offset 1",
	},
	Case{
		ID:   "transactions.deleted-topic",
		What: "Commit a transaction whose topic was deleted",
		Want: "CompleteCommit",
	},
	Case{
		ID:   "transactions.restart",
		What: "An aborted and an open transaction after DeleteRecords inside the first and a restart",
		Want: "2 batches, stable to 3 of 4, aborted from [0]; " + codeName(88) + "; offset 7",
	},
	Case{
		ID:   "transactions.list",
		What: "ListTransactions by producer ID; and another state; a long duration; a pattern; a partial pattern",
		Want: "[1 0 0 1 0]",
	},
	Case{
		ID:   "transactions.describe",
		What: "DescribeTransactions during a transaction; for an unknown ID",
		Want: "Ongoing, 120000 ms, partitions [0]; " + codeName(105),
	},
	Case{
		ID:   "transactions.operator",
		What: "Commit after WriteTxnMarkers aborted the transaction",
		Want: codeName(90), WantKafka: "0",
		Why: "Felix aborts the whole transaction, so that it cannot commit in part",
	},
	Case{
		ID:   "transactions.failover",
		What: "Abort, then commit while min.insync.replicas delays the marker, and kill the coordinator",
		Want: "CompleteCommit; stable: true; 1 aborted; offset 9",
	},
)

func TestTransactionsInEveryVersion(t *testing.T) {
	for version := range int16(6) {
		p, group := newTxnProducer(t, version == 5), newGroup(t)
		p.version = version
		p.must(p.write("a"), p.addOffsets(group), p.commitOffset(group, 5))
		offsets := p.leader().stableOffset(group, p.topic)
		p.must(p.end(true), p.write(strings.Repeat("b", 200<<10)))
		offsets += "; " + p.leader().stableOffset(group, p.topic)
		p.must(p.addOffsets(group), p.commitOffset(group, 6), p.end(false), p.write("c"))
		expect(t, "transactions.offsets", offsets+"; "+p.leader().stableOffset(group, p.topic))
		expect(t, "transactions.open", p.view(0))
		p.must(p.end(true))
		p.awaitMarkers()
		expect(t, "transactions.ended", p.view(0))
	}
}

func TestTransactionFencing(t *testing.T) {
	for _, kip890 := range []bool{false, true} {
		p, group := newTxnProducer(t, kip890), newGroup(t)
		p.must(p.write("a"))
		p.must(new(*p).init(60_000))
		expect(t, "transactions.fenced",
			codeNames(p.produce(p.pick(11, 12), "b"), p.add(), p.commitOffset(group, 1), p.end(true)))
		expect(t, "transactions.aborted", p.view(0))
	}
}

func TestTransactionTimeout(t *testing.T) {
	for _, kip890 := range []bool{false, true} {
		var p *txnProducer
		await(t, "a write within the timeout", func() bool {
			p = newTxnProducer(t, kip890)
			return p.init(500) == 0 && p.write("a") == 0
		})
		p.awaitMarkers()
		expect(t, "transactions.aborted", p.view(0))
		if kip890 {
			expect(t, "transactions.timeout-v5", codeName(p.end(true)))
		} else {
			expect(t, "transactions.timeout", codeNames(p.end(true), p.init(0), p.init(3_600_000)))
		}
	}
}

func TestTransactionRequestsOutOfOrder(t *testing.T) {
	for _, kip890 := range []bool{false, true} {
		p := newTxnProducer(t, kip890)
		empty := p.end(true)
		p.must(p.write("a"))
		expect(t, "transactions.end", codeNames(empty, new(*p).end(true), new(*p).end(true), p.end(false)))
	}
	p := newTxnProducer(t, false)
	expect(t, "transactions.empty-abort", codeNames(p.end(false), newTxnProducer(t, true).end(false)))
	expect(t, "transactions.not-added",
		codeNames(p.produce(10, "a"), p.produce(11, "a"), p.commitOffset(newGroup(t), 1), p.produce(12, "a")))
}

func TestTransactionChecksGroupMember(t *testing.T) {
	p, m := newTxnProducer(t, true), newStableGroup(t, 1, nil)[0]
	commit := func(id string, generation int32) int16 {
		req := p.commitRequest(m.group, 1)
		req.MemberID, req.Generation = id, generation
		return p.retry(func() int16 { return p.leader().txnCommit(req) })
	}
	expect(t, "transactions.member",
		codeNames(commit(m.id, m.generation), commit(m.id, m.generation+1), commit("x", m.generation), commit("", -1)))
	p.must(p.end(false))
}

func TestTransactionCommitsOffsetsByTopicID(t *testing.T) {
	p, m := newTxnProducer(t, true), newStableGroup(t, 1, nil)[0]
	c, missing := p.leader(), newGroup(t)
	commit := func(change func(*kmsg.TxnOffsetCommitRequest)) int16 {
		req := p.commitRequest(m.group, 1)
		req.Version, req.MemberID, req.Generation, req.Topics[0].TopicID = 6, m.id, m.generation, c.topicID(p.topic)
		change(req)
		topic := do[*kmsg.TxnOffsetCommitResponse](c, req).Topics[0]
		if req.Version == 6 && topic.TopicID != req.Topics[0].TopicID {
			t.Errorf("the response has topic ID %x, want %x", topic.TopicID, req.Topics[0].TopicID)
		}
		return topic.Partitions[0].ErrorCode
	}
	valid := p.retry(func() int16 { return commit(func(*kmsg.TxnOffsetCommitRequest) {}) })
	codes := codeNames(
		commit(func(r *kmsg.TxnOffsetCommitRequest) { r.Topics[0].TopicID = [16]byte{1} }),
		commit(func(r *kmsg.TxnOffsetCommitRequest) { r.Topics[0].Partitions[0].Partition = 1 }),
		commit(func(r *kmsg.TxnOffsetCommitRequest) { r.Generation++ }),
		p.retry(func() int16 { return commit(func(r *kmsg.TxnOffsetCommitRequest) { r.Group = missing }) }),
		commit(func(r *kmsg.TxnOffsetCommitRequest) { r.Group, r.Version = missing, 5 }),
		valid,
	)
	p.must(p.end(true))
	p.awaitMarkers()
	await(t, "a stable offset", func() bool { return strings.HasPrefix(c.stableOffset(m.group, p.topic), "offset") })
	expect(t, "transactions.topic-id", codes+"; "+c.stableOffset(m.group, p.topic))
}

func TestTransactionOutlivesItsTopic(t *testing.T) {
	p := newTxnProducer(t, true)
	req := &kmsg.DeleteTopicsRequest{Version: 5, TopicNames: []string{p.topic}, TimeoutMillis: 30_000}
	p.must(p.write("a"), do[*kmsg.DeleteTopicsResponse](p.leader(), req).Topics[0].ErrorCode, p.end(true))
	p.awaitMarkers()
	expect(t, "transactions.deleted-topic", p.describe().State)
}

func TestTransactionsSurviveRestart(t *testing.T) {
	p, group := newTxnProducer(t, true), newGroup(t)
	p.must(p.write("a"), p.write("b"), p.end(false), p.write("c"), p.commitOffset(group, 7))
	p.must(do[*kmsg.DeleteRecordsResponse](p.leader(), &kmsg.DeleteRecordsRequest{
		TimeoutMillis: 30_000, Topics: []kmsg.DeleteRecordsRequestTopic{
			{Topic: p.topic, Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Offset: 1}}},
		},
	}).Topics[0].Partitions[0].ErrorCode)
	restart(t, server.Kind() == harness.Felix)
	c := dial(t)
	p.connect(c)
	c.awaitCoordinator(group)
	got := p.view(1) + "; " + c.stableOffset(group, p.topic)
	p.must(p.end(true))
	p.awaitMarkers()
	expect(t, "transactions.restart", got+"; "+c.stableOffset(group, p.topic))
}

func TestTransactionAdministration(t *testing.T) {
	p := newTxnProducer(t, false)
	p.must(p.write("a"))
	var counts []int
	for _, req := range []*kmsg.ListTransactionsRequest{
		{},
		{StateFilters: []string{"Empty"}},
		{Version: 1, DurationFilterMillis: 3_600_000},
		{Version: 2, DurationFilterMillis: -1, TransactionalIDPattern: new("raw.*")},
		{Version: 2, DurationFilterMillis: -1, TransactionalIDPattern: new("raw")},
	} {
		req.ProducerIDFilters = []int64{p.id}
		var resp *kmsg.ListTransactionsResponse
		p.must(p.retry(func() int16 {
			resp = do[*kmsg.ListTransactionsResponse](p.coordinator(), req)
			return resp.ErrorCode
		}))
		counts = append(counts, len(resp.TransactionStates))
	}
	expect(t, "transactions.list", fmt.Sprint(counts))
	d, unknown := p.describe(), *p
	unknown.name += "-unknown"
	expect(t, "transactions.describe", fmt.Sprintf("%s, %d ms, partitions %v; %s", d.State, d.TimeoutMillis,
		d.Topics[0].Partitions, codeName(unknown.describe().ErrorCode)))
}

func TestTransactionAbortedByOperator(t *testing.T) {
	for _, version := range []int16{1, 2} {
		p := newTxnProducer(t, false)
		p.must(p.write("a"), p.abortAsOperator(version, math.MaxInt32))
		await(t, "the abort marker", func() bool { return len(p.fetchCommitted(0).AbortedTransactions) == 1 })
		expect(t, "transactions.operator", codeName(p.end(true)))
		if server.Kind() == harness.Felix { // in Kafka, the high epoch has fenced the coordinator
			p.must(p.init(60_000), p.write("b"), p.end(true))
			p.awaitMarkers()
			if part := p.fetchCommitted(0); part.LastStableOffset != part.HighWatermark {
				t.Errorf("after the next transaction: %s", p.view(0))
			}
		}
	}
}

// The partition requires all replicas. One is down during the commit, so only the next coordinator can write the marker.
func TestTransactionCoordinatorFailover(t *testing.T) {
	t.Parallel()
	c, group := startCluster(t), uniqueName(t)
	p := &txnProducer{t: t, name: uniqueName(t), topic: c.newTopic("3"), kip890: true, version: -1}
	var coordinator int32
	p.leader = func() *client { return c.leader(p.topic) }
	p.coordinator = func() *client {
		c.await("a transaction coordinator", func() bool {
			coordinator = p.find(c.any()).NodeID
			return c.clients[coordinator] != nil
		})
		return c.clients[coordinator]
	}
	p.must(p.init(600_000), p.write("a"), p.end(false), p.write("b"))
	c.retry("commit an offset", func() int16 { return c.clients[c.coordinator(group)].txnCommit(p.commitRequest(group, 9)) })
	leader := c.partition(p.topic).Leader
	c.kill(leader)
	c.await("the in-sync set to shrink", func() bool { return len(c.partition(p.topic).ISR) < 3 })
	p.must(p.end(true))
	if state := p.describe().State; state != "PrepareCommit" {
		t.Fatalf("the state is %s without enough replicas for the marker", state)
	}
	c.kill(coordinator)
	var wg sync.WaitGroup
	for _, id := range []int32{leader, coordinator} {
		wg.Go(func() {
			if err := c.nodes[id].Restart(t.Context()); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	for id, n := range c.nodes {
		c.clients[id] = dialAddr(t, n.Addr())
	}
	c.expectEventually("transactions.failover", func() string {
		part := p.fetchCommitted(0)
		return fmt.Sprintf("%s; stable: %t; %d aborted; %s", p.describe().State, part.LastStableOffset == part.HighWatermark,
			len(part.AbortedTransactions), c.clients[c.coordinator(group)].stableOffset(group, p.topic))
	})
}

func TestTransactionStartsAtSequenceZero(t *testing.T) {
	p := newTxnProducer(t, true)
	p.sequence = 1
	skipped := p.write("a")
	p.sequence = 0
	expect(t, "transactions.first-sequence", codeNames(skipped, p.write("a")))
	p.must(p.end(true))
}
