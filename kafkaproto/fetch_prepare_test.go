package kafkaproto

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/metadata"
)

// twoTopicRequests builds the requests that name topics "a" and "b" in that order, and returns their error codes.
var twoTopicRequests = map[string]func(t *testing.T, c *client, version int16, a, b ids.TopicID) [2]int16{
	"Fetch": func(_ *testing.T, c *client, version int16, a, b ids.TopicID) [2]int16 {
		req := withVersion(newFetchRequest("a", 0), version)
		req.Topics = append(req.Topics, newFetchRequest("b", 0).Topics...)
		req.Topics[0].TopicID, req.Topics[1].TopicID = a, b
		got := c.roundTrip(req).(*kmsg.FetchResponse).Topics
		return [2]int16{got[0].Partitions[0].ErrorCode, got[1].Partitions[0].ErrorCode}
	},
	"Produce": func(t *testing.T, c *client, version int16, a, b ids.TopicID) [2]int16 {
		req := withVersion(newProduceRequest("a", 0, newBatch(t, nil, false)), version)
		req.Topics = append(req.Topics, newProduceRequest("b", 0, newBatch(t, nil, false)).Topics...)
		req.Topics[0].TopicID, req.Topics[1].TopicID = a, b
		got := c.roundTrip(req).(*kmsg.ProduceResponse).Topics
		return [2]int16{got[0].Partitions[0].ErrorCode, got[1].Partitions[0].ErrorCode}
	},
}

// A denial must not wait for the controller either, or any user could load it.
func TestEachTopicOfAFetchOrProduceIsAuthorizedAndAudited(t *testing.T) {
	for api, send := range twoTopicRequests {
		for _, version := range []int16{12, 13} { // by name and by ID
			memnet.Run(t, fmt.Sprint(api, "_v", version), func(t *testing.T) {
				var syncs atomic.Int32
				h := newUserHarness(t, func(o *Options) {
					o.SyncMetadata = func(context.Context) error { syncs.Add(1); return nil }
				})
				h.createTopics(1, "a", "b")
				const onA = " stream:default/default/a"
				c := h.connectAs("app", "stream.subscribe"+onA, "stream.publish"+onA)
				h.audit.logs.TakeAll()
				syncs.Store(0)
				got := send(t, c, version, h.findTopic("a").ID, h.findTopic("b").ID)
				wantCode(t, "permitted topic", got[0], errcode.OK)
				wantCode(t, "other topic", got[1], errcode.UnauthorizedTopic)
				h.audit.want(t, "permission denied: user:app "+api+" topic:b")
				if n := syncs.Load(); n != 0 {
					t.Errorf("asked the controller %d times, want 0", n)
				}
			})
		}
	}
}

// The fetch is not waiting yet when the server ends the waiting fetches of the affected users.
func TestFetchDoesNotWaitWithAPermissionThatWasRemovedWhileItStarted(t *testing.T) {
	const object = "stream:default/default/a"
	for removed, want := range map[bool]time.Duration{false: 10 * time.Second, true: 0} {
		memnet.Test(t, func(t *testing.T) {
			var fetching atomic.Bool
			resume := make(chan struct{})
			h := newUserHarness(t, func(o *Options) {
				o.SyncMetadata = func(context.Context) error {
					if fetching.Load() {
						<-resume
					}
					return nil
				}
			})
			c, req := h.connectAs("app", "stream.subscribe "+object), newFetchRequest("a", 0)
			req.MaxWaitMillis = 10_000
			fetching.Store(true)
			id := c.send(req)
			time.Sleep(100 * time.Millisecond) // the fetch asks the controller for the topic
			h.createTopics(1, "a")
			if removed {
				h.propose(metadata.DeletePolicy{Policy: metadata.Policy{
					Tenant: "default", Subject: metadata.UserPrefix + "app", Action: "stream.subscribe", Object: object,
				}})
			}
			synctest.Wait()
			h.srv.Apply(h.b.Image())
			close(resume)
			began := time.Now()
			c.receive(req, id)
			if waited := time.Since(began).Round(time.Second); waited != want {
				t.Errorf("removed = %v: the fetch waited for %v, want %v", removed, waited, want)
			}
		})
	}
}

func TestFetchBelowTheLogStart(t *testing.T) {
	runFake(t, 1, nil, func(t *testing.T, _ *harness, c *client, shards []*fakeShard) {
		sh := shards[0]
		sh.set(func() { sh.start, sh.hw, sh.end, sh.deletedGap = 5, 5, 5, 1 })
		// A consumer that has missed no record must not reset its position.
		p := c.fetchFromA(4)
		if _, next := scanBatchHeaders(p.RecordBatches); p.ErrorCode != 0 || next != 5 {
			t.Errorf("in a deleted gap: error %d and batches up to %d, want an empty batch up to 5", p.ErrorCode, next)
		}
		wantCode(t, "below the gap", c.fetchFromA(3).ErrorCode, errcode.OffsetOutOfRange)
		sh.set(func() { sh.confirmErr = broker.ErrNoLeader })
		wantCode(t, "at a deposed leader", c.fetchFromA(3).ErrorCode, errcode.NotLeader)
	})
}

// The stored records belong to all tenants, so no fetch may bypass the view. Only the view adds a placeholder.
func TestOffsetsTopicIsFetchedThroughItsView(t *testing.T) {
	withGroups := func(o *Options) { o.Groups = newFakeGroups() }
	runFake(t, 1, withGroups, func(t *testing.T, h *harness, c *client, _ []*fakeShard) {
		h.backend.putGroupsTopic(1)
		sh := h.backend.shard(h.backend.Image().TopicByID(metadata.GroupsTopicID), 0)
		appendEmptied(t, sh, 1)
		req := newFetchRequest(metadata.GroupsKafkaName, 0, 0)
		req.Rack, req.IsolationLevel = "r2", 1
		for range 5 { // a repetition in a later request is not a duplicate
			got := allPartitions(c.roundTrip(req))
			if got[0].ErrorCode != 0 {
				t.Fatalf("error %d, want none", got[0].ErrorCode)
			}
			if records, _ := describeOffsetsBatch(t, got[0].RecordBatches); records != "placeholder" {
				t.Errorf("got %q, want a placeholder", records)
			}
			wantCode(t, "duplicate", got[1].ErrorCode, errcode.Internal) // consumers do not expect INVALID_REQUEST
		}
		sh.set(func() { sh.start = 1 })
		wantCode(t, "below the log start", onlyPartition(c.roundTrip(req)).ErrorCode, errcode.OffsetOutOfRange)
	})
}

func TestReadCommittedFetchStopsAtAnOpenTransactionAndListsAbortedOnes(t *testing.T) {
	runTransactional(t, func(t *testing.T, c *transactionalClient) {
		c.expect(errcode.OK, 0)
		c.abort(0)
		c.expect(errcode.OK, 1) // offset 2
		for _, tc := range []struct {
			isolation int8
			next      ids.Offset
			aborted   []int64 // producer ID and first offset
		}{{0, 3, nil}, {1, 2, []int64{c.producer.ID, 0}}} {
			req := newFetchRequest("a", 0)
			req.IsolationLevel = tc.isolation
			p := onlyPartition(c.roundTrip(req))
			var aborted []int64
			for _, a := range p.AbortedTransactions {
				aborted = append(aborted, a.ProducerID, a.FirstOffset)
			}
			if _, next := scanBatchHeaders(p.RecordBatches); next != tc.next || !slices.Equal(aborted, tc.aborted) {
				t.Errorf("isolation %d: batches up to %d and aborted %v, want %d and %v",
					tc.isolation, next, aborted, tc.next, tc.aborted)
			}
		}

		// The open transaction is not a gap, which the consumer would skip.
		req, began := newFetchRequest("a", 0), time.Now()
		req.IsolationLevel, req.MaxWaitMillis, req.Topics[0].Partitions[0].FetchOffset = 1, 1000, 2
		if p := onlyPartition(c.roundTrip(req)); len(p.RecordBatches) > 0 || time.Since(began) != time.Second {
			t.Errorf("at the last stable offset: got %+v after %v, want nothing after 1s", p, time.Since(began))
		}
	})
}

// Without the list, the consumer would deliver the aborted record.
func TestRecordsAreWithheldIfTheirAbortedTransactionsCannotBeListed(t *testing.T) {
	runTransactional(t, func(t *testing.T, c *transactionalClient) {
		c.expect(errcode.OK, 0)
		c.abort(0)
		if got := alterQuotas(c.client, false, quotaEdit{"user=anonymous", consumerRate, 1 << 20}); got != "0" {
			t.Fatal(got)
		}
		synctest.Wait()
		read, resume := make(chan struct{}), make(chan struct{})
		c.srv.backend = hookedBackend{brokerAdapter: adaptBroker(c.b), afterRead: func() { close(read); <-resume }}
		req := newFetchRequest("a", 0)
		req.IsolationLevel = 1
		id := c.send(req)
		<-read
		c.pipe().roundTrip(&kmsg.DeleteTopicsRequest{Version: 4, TopicNames: []string{"a"}})
		synctest.Wait()
		close(resume)
		p := onlyPartition(c.receive(req, id))
		wantCode(t, "deleted after the read", p.ErrorCode, errcode.UnknownShard)
		if len(p.RecordBatches) > 0 {
			t.Errorf("got %d bytes, want no records", len(p.RecordBatches))
		}
	})
}
