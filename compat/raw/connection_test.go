package raw_test

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/compat/harness"
	"github.com/felixlog/felix/compat/raw"
)

var _ = register(
	Case{
		ID: "connection.order",
		What: "ten pipelined requests (Metadata, Fetch that waits 500 ms, ListOffsets, Produce acks=0, ...) in " +
			"one write",
		Want: "nine responses in request order, none for acks=0",
	},
	Case{
		ID:        "connection.stop",
		What:      "graceful shutdown while a Fetch with max_wait 20 s is waiting",
		Want:      "served, then closed; the server stops within 5 s; data is preserved",
		OnlyFelix: "Kafka closes the connection without responding",
	},
	Case{
		ID:   "connection.limit",
		What: "200 connections beyond the limit, then normal use",
		Want: "excess connections closed, existing served, new ones accepted after one closes",
	},
	Case{
		ID:   "connection.acks-0-order",
		What: "five acks=0 and five acks=1 produces, interleaved, in one write",
		Want: "five responses in order",
	},
	Case{ID: "connection.idle", What: "a connection idle for 3 seconds, then a request", Want: "served"},
)

func TestPipelinedResponsesAreOrdered(t *testing.T) {
	c := dial(t)
	topic := c.newTopic(1)
	wait := fetchRequest(topic, 0, 0)
	wait.MaxWaitMillis, wait.MinBytes = 500, 1<<20
	initPID := kmsg.NewPtrInitProducerIDRequest()
	initPID.Version = 4
	versions := kmsg.NewPtrApiVersionsRequest()
	requests := []kmsg.Request{
		metadataRequest(12, topic), wait, listOffsetsRequest(7, topic, 0, -1),
		produceRequest(9, 0, topic, partitionData{0, valueBatch("a", "b")}), metadataRequest(5, topic), versions, initPID,
		fetchRequest(topic, 0, 0), produceRequest(9, -1, topic, partitionData{0, valueBatch("c")}), metadataRequest(12),
	}
	got := pipeline(c, requests)
	if got == "" {
		got = "nine responses in request order, none for acks=0"
	}
	expect(t, "connection.order", got)
	if s := c.storedValues(topic, 0); s != "a,b,c" {
		t.Errorf("stored %q", s)
	}
}

// pipeline sends all requests in one write and reads the responses in order. It describes the first failure, or
// returns "".
func pipeline(c *client, requests []kmsg.Request) string {
	c.t.Helper()
	var all []byte
	ids := make([]int32, len(requests))
	for i, req := range requests {
		frame, id := c.Encode(req)
		all, ids[i] = append(all, frame...), id
	}
	if err := c.SendBytes(all); err != nil {
		c.t.Fatal(err)
	}
	for i, req := range requests {
		if p, ok := req.(*kmsg.ProduceRequest); ok && p.Acks == 0 {
			continue
		}
		resp, err := c.Receive(req, ids[i])
		if err != nil {
			return fmt.Sprintf("request %d: %v", i, err)
		}
		if p, ok := resp.(*kmsg.ProduceResponse); ok && p.Topics[0].Partitions[0].ErrorCode != 0 {
			return fmt.Sprintf("request %d: %s", i, codeName(p.Topics[0].Partitions[0].ErrorCode))
		}
	}
	return ""
}

func TestShutdownCompletesWaitingFetch(t *testing.T) {
	if skipUnlessFelix(t, "connection.stop") {
		return
	}
	p := startFelix(t, harness.Options{})
	c := dialAddr(t, p.Addr())
	topic := c.newTopic(1)
	if code := c.produceWith(9, 1, topic, 0, valueBatch("kept")).ErrorCode; code != 0 {
		t.Fatal(codeName(code))
	}
	wait := fetchRequest(topic, 0, 1)
	wait.MaxWaitMillis = 20_000
	id, err := c.Send(wait)
	if err != nil {
		t.Fatal(err)
	}
	if o := c.Outcome(100 * time.Millisecond); o != "open, no bytes" {
		t.Fatalf("fetch did not wait: %s", o)
	}
	ctx, cancel := context.WithTimeout(context.Background(), setupTimeout)
	defer cancel()
	took := timed(func() { err = p.Restart(ctx) })
	if err != nil {
		t.Fatal(err)
	}
	got := "served"
	if _, err := c.Receive(wait, id); err != nil {
		got = "no response: " + err.Error()
	}
	state, _, _ := strings.Cut(c.Outcome(closeWait), ",")
	got += ", then " + state
	if took < 5*time.Second {
		got += "; the server stops within 5 s"
	}
	if dialAddr(t, p.Addr()).storedValues(topic, 0) == "kept" {
		got += "; data is preserved"
	}
	expect(t, "connection.stop", got)
}

func TestPipelinedAcks0GetsNoResponse(t *testing.T) {
	c := dial(t)
	topic := c.newTopic(1)
	var requests []kmsg.Request
	for i := range 10 {
		requests = append(requests, produceRequest(9, int16(i%2), topic, partitionData{0, valueBatch(strconv.Itoa(i))}))
	}
	got := pipeline(c, requests)
	if got == "" {
		got = "five responses in order"
	}
	expect(t, "connection.acks-0-order", got)
	if s := c.storedValues(topic, 0); s != "0,1,2,3,4,5,6,7,8,9" {
		t.Errorf("stored %q", s)
	}
}

func TestConnectionLimit(t *testing.T) {
	const limit, surplus = 20, 200
	addr := server.Addr()
	if server.Kind() == harness.Felix {
		addr = startFelix(t, harness.Options{
			// A tenant's share is rounded up, so it can have all of seven connections.
			FelixEnv: []string{"FELIX_KAFKA_MAX_CONNECTIONS=7"},
		}).Addr()
	} else {
		admin := kadm.NewClient(newFranzClient(t))
		alter := func(op kadm.IncrementalOp) {
			// The limit applies to the shared server, so remove it when the test ends.
			value := "127.0.0.1:" + strconv.Itoa(limit)
			configs := []kadm.AlterConfig{{Op: op, Name: "max.connections.per.ip.overrides", Value: &value}}
			if _, err := admin.AlterBrokerConfigs(context.Background(), configs, 1); err != nil {
				t.Fatal(err)
			}
		}
		alter(kadm.SetConfig)
		defer alter(kadm.DeleteConfig)
	}
	var existing []*client
	await(t, "the limit to be reached", func() bool {
		c, err := raw.Dial(addr)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = c.Close() })
		if _, err := c.Do(kmsg.NewPtrApiVersionsRequest()); err != nil {
			return true
		}
		existing = append(existing, &client{t: t, Conn: c})
		return false
	})
	if len(existing) > limit {
		t.Errorf("%d connections served, the limit is %d", len(existing), limit)
	}
	got := "excess connections closed"
	for range surplus {
		if o := dialAddr(t, addr).Outcome(closeWait); o != "closed, no bytes" {
			got = o
		}
	}
	served := ", existing served"
	for _, c := range existing {
		if formatBrokers(c.metadata(12)) != "0, brokers listed" {
			served = ", existing not served"
		}
	}
	_ = existing[0].Close()
	await(t, "a new connection to be accepted", func() bool {
		c, err := raw.Dial(addr)
		if err != nil {
			return false
		}
		defer func() { _ = c.Close() }()
		_, err = c.Do(kmsg.NewPtrApiVersionsRequest())
		return err == nil
	})
	expect(t, "connection.limit", got+served+", new ones accepted after one closes")
}

func TestIdleConnectionStaysOpen(t *testing.T) {
	c := dial(t)
	if o := c.Outcome(3 * time.Second); o != "open, no bytes" {
		t.Fatal(o)
	}
	got := "not served"
	if formatBrokers(c.metadata(12)) == "0, brokers listed" {
		got = "served"
	}
	expect(t, "connection.idle", got)
}
