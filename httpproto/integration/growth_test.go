package integration

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/testutil"
)

func (c *httpCluster) grow(topic string, count int) error {
	results, err := kadm.NewClient(c.kafka()).UpdatePartitions(c.t.Context(), count, topic)
	c.must(err)
	return results.Error()
}

// nthID returns the ID of a record, and its key if n is odd.
func nthID(n int) (id string, key []byte) {
	if n%2 == 1 {
		key = fmt.Append(nil, "k", n)
	}
	return fmt.Sprint("id", n), key
}

func (c *httpCluster) writeNth(n, via int, want string) written {
	c.t.Helper()
	id, key := nthID(n)
	request := writeOne
	if key != nil {
		request += "?key=" + string(key)
	}
	return parseWritten(c.via[via%len(c.via)].Expect(200, want, request, "v", withID(id)))
}

func TestRepeatIsRecognizedAfterTwoGrowths(t *testing.T) {
	testHTTP(t, 3, func(t *testing.T, c *httpCluster) {
		c.createTopic("t", 2)
		native, first := c.native(), make([]written, 36)
		batch := `{"records":[{"value":"a"},{"key":"k1","value":"b"},{"key":"k2","value":"c"},{"key":"k3","value":"d"}]}`
		c.via[0].Expect(200, isNew, writeBatch, batch, withID("upload"))
		for n := range first {
			if n == 12 || n == 24 {
				c.must(c.grow("t", n/4+1))
			}
			first[n] = c.writeNth(n, n, isNew)
		}
		if resp := c.via[1].Expect(200, isRepeat, writeBatch, batch, withID("upload")); strings.Contains(resp.Body, isNew) {
			t.Errorf("a part of the batch was stored again: %s", resp.Body)
		}
		var calls sync.WaitGroup // concurrent calls share requests
		for n, want := range first {
			if got := c.writeNth(n, n+1, isRepeat); got.Partition != want.Partition || got.Offset != want.Offset {
				t.Errorf("record %d: got %+v, want %+v", n, got, want)
			}
			for range 4 {
				calls.Go(func() {
					id, key := nthID(n)
					ack, err := native.PublishOnce(t.Context(), streamT, id, client.Record{Key: key, Value: []byte("v")})
					if err != nil || !ack.Duplicate || int(ack.Shard) != want.Partition || int(ack.Offset) != want.Offset {
						t.Errorf("record %d: got %+v, %v; want %+v", n, ack, err, want)
					}
				})
			}
		}
		calls.Wait()
		for n := 0; n < 12; n += 2 {
			id, _ := nthID(n)
			c.via[0].Expect(422, "id_reused", writeOne, "other", withID(id))
		}
		c.expectRecords(int64(len(first)) + 4)
	})
}

func TestWriteThatWasPlacedBeforeAGrowthIsPlacedAgain(t *testing.T) {
	testHTTP(t, 1, func(t *testing.T, c *httpCluster) {
		c.createTopic("t", 1)
		conn := c.send("POST /topics/t/records HTTP/1.1\r\nHost: localhost\r\n%s\r\nContent-Length: 1\r\n\r\n", withID("b"))
		time.Sleep(time.Second) // the node has chosen the partition, and waits for the body
		c.must(c.grow("t", 64))
		if at := parseWritten(c.via[0].Expect(200, isNew, writeOne, "v", withID("b"))); at.Partition == 0 {
			t.Fatal("the ID has not moved")
		}
		_, err := conn.Write([]byte("v"))
		c.must(err)
		response := make([]byte, 1024)
		n, err := conn.Read(response)
		if c.must(err); !strings.Contains(string(response[:n]), isRepeat) {
			t.Errorf("got %s", response[:n])
		}
		c.expectRecords(1)
	})
}

func TestOfflineEarlierPartitionBlocksAnIDForOneWindow(t *testing.T) {
	testutil.SlowWithRace(t)
	testHTTP(t, 3, func(t *testing.T, c *httpCluster) {
		_, err := kadm.NewClient(c.kafka()).CreateTopic(t.Context(), 1, 1, map[string]*string{
			"felix.id.window.ms": new("60000"),
		}, "t")
		c.must(err)
		c.must(c.grow("t", 3))
		victim, n := c.leaderOf(0), 0
		for c.leaderOf(c.writeNth(n, 0, isNew).Partition) == victim {
			n += 2
		}
		c.Nodes[victim].Kill()
		time.Sleep(30 * time.Second)
		id, _ := nthID(n)
		via := c.via[(victim+1)%3]
		via.Expect(503, "unavailable", writeOne, "v", withID(id))
		time.Sleep(2 * time.Minute)
		via.Expect(200, "", writeOne, "v", withID(id))
	})
}

func TestRepeatIsADuplicateAfterAConfigHasChanged(t *testing.T) {
	for name, value := range map[string]string{
		"max.message.bytes": "1000", "retention.ms": "600000", "cleanup.policy": "compact",
	} {
		t.Run(name, func(t *testing.T) {
			testHTTP(t, 1, func(t *testing.T, c *httpCluster) {
				c.createTopic("t", 1)
				native, large := c.native(), strings.Repeat("x", 5000)
				record := client.Record{Value: []byte(large), DeliverAt: time.Now().Add(time.Hour)}
				const request = writeOne + "?delay_ms=3600000"
				c.via[0].Expect(200, isNew, request, large, withID("a"))
				c.setConfig(name, value)
				c.via[0].Expect(200, isRepeat, request, large, withID("a"))
				if ack, err := native.PublishOnce(t.Context(), streamT, "a", record); err != nil || !ack.Duplicate {
					t.Errorf("the native repeat: got %+v, %v", ack, err)
				}
				if resp := c.via[0].Call(request, large, withID("b")); resp.Status != 400 && resp.Status != 413 {
					t.Errorf("a new record: got %+v", resp)
				}
				if _, err := native.PublishOnce(t.Context(), streamT, "b", record); !errors.Is(err, client.ErrInvalidRequest) {
					t.Errorf("a new native record: got %v", err)
				}
				c.expectRecords(1)
			})
		})
	}
}

func TestTopicWithAnOrderedQueueCannotGrow(t *testing.T) {
	testHTTP(t, 3, func(t *testing.T, c *httpCluster) {
		c.createTopic("jobs", 2)
		c.createTopic("unrelated", 2)
		c.via[0].Expect(200, "", "POST /topics/jobs/records?key=a", "v")
		c.via[0].Expect(200, "receipt", jobsQueue+"claim", "{}")
		setOrder := func(order string) {
			req := kmsg.NewPtrIncrementalAlterConfigsRequest()
			req.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{
				ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: "q",
				Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: "felix.order", Value: &order}},
			}}
			resp, err := req.RequestWith(t.Context(), c.kafka())
			c.must(err)
			c.must(kerr.ErrorForCode(resp.Resources[0].ErrorCode))
		}
		setOrder("key")
		if err := c.grow("jobs", 3); !errors.Is(err, kerr.PolicyViolation) {
			t.Errorf("got %v", err)
		}
		c.must(c.grow("unrelated", 3)) // the group's order covers it too, but it has no such queue
		for shard := range uint32(2) {
			_, err := c.native().Queue(client.Stream{Name: "jobs"}, "q").Delete(t.Context(), shard)
			c.must(err)
		}
		c.must(c.grow("jobs", 3))
		// A queue's own order outlasts its deletion, and a seek would apply it to the old records.
		const settings = "/v1/tenants/default/namespaces/default/streams/jobs/queue-groups/q/settings"
		c.Nodes[0].CallAPI("PATCH", settings, map[string]any{"order": "key"})
		if err := c.grow("jobs", 4); !errors.Is(err, kerr.PolicyViolation) {
			t.Errorf("got %v", err)
		}
		c.Nodes[0].CallAPI("PATCH", settings, map[string]any{"order": "none"})
		c.must(c.grow("jobs", 4))
	})
}

func TestFirstCommitNeedsEveryPartitionToBeEmpty(t *testing.T) {
	testHTTP(t, 3, func(t *testing.T, c *httpCluster) {
		c.createTopic("t", 3)
		c.createTopic("empty", 3)
		c.must(c.kafka(kgo.RecordPartitioner(kgo.ManualPartitioner())).
			ProduceSync(t.Context(), &kgo.Record{Topic: "t", Partition: 1}).FirstErr())
		native := c.native()
		for shard := range uint32(3) {
			_, err := native.Commit(t.Context(), streamT, client.Commit{Shard: &shard})
			if !errors.Is(err, client.ErrInvalidRequest) || !strings.Contains(err.Error(), "retention.ms") {
				t.Errorf("shard %d: got %v", shard, err)
			}
		}
		c.must(c.grow("t", 4))
		_, err := native.Commit(t.Context(), client.Stream{Name: "empty"}, client.Commit{})
		c.must(err)
		if err := c.grow("empty", 4); !errors.Is(err, kerr.PolicyViolation) {
			t.Errorf("got %v", err)
		}
	})
}

func TestInvalidFirstCommitDoesNotPreventGrowth(t *testing.T) {
	for text, commit := range map[string]client.Commit{
		"max.message.bytes": {Event: make([]byte, 5000)},
		"offset":            {Expected: new(int64(7))},
	} {
		t.Run(text, func(t *testing.T) {
			testHTTP(t, 1, func(t *testing.T, c *httpCluster) {
				c.createTopic("t", 1)
				c.setConfig("max.message.bytes", "1000")
				native := c.native()
				if _, err := native.Commit(t.Context(), streamT, commit); !strings.Contains(fmt.Sprint(err), text) {
					t.Errorf("got %v", err)
				}
				c.must(c.grow("t", 2))
				valid := client.Commit{Event: make([]byte, 500), Expected: new(int64(0))}
				_, err := native.Commit(t.Context(), streamT, valid)
				c.must(err)
			})
		})
	}
}
