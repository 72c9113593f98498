package raw_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/compat/harness"
)

var _ = register(
	Case{
		ID:   "quota.produce",
		What: "producer over its quota (20 KB/s, 25 KB at a time)",
		Want: "written, throttle_time_ms > 0, the next request is delayed",
	},
	Case{ID: "quota.acks-0", What: "producer over its quota with acks=0", Want: "written, the next request is delayed"},
	Case{
		ID:   "admin.quotas",
		What: "AlterClientQuotas: set two rates for a user; remove them; invalid entity type, key and value",
		Want: "0, consumer_byte_rate 2000 producer_byte_rate 1000; 0, none; " +
			"INVALID_REQUEST (42), INVALID_REQUEST (42), INVALID_REQUEST (42)",
	},
	Case{
		ID:        "admin.unenforced",
		What:      "AlterClientQuotas: request_percentage",
		Want:      "INVALID_CONFIG (40)",
		WantKafka: "0",
		Why:       "Felix rejects quotas that it does not enforce",
	},
)

// quotaClientID is the client ID that is throttled in Kafka.
const quotaClientID = "over-quota"

// throttledDialer sets a 20 KB/s produce quota and returns a function that opens connections subject to it. The quota
// is per tenant in Felix and per client ID in Kafka.
func throttledDialer(t *testing.T) func() *client {
	t.Helper()
	addr := server.Addr()
	if server.Kind() == harness.Felix {
		addr = startFelix(t, harness.Options{FelixEnv: []string{
			"FELIX_TENANT_PUBLISH_BYTES_PER_SEC=20000", "FELIX_TENANT_PUBLISH_BURST_MS=100",
		}}).Addr()
	} else {
		id := quotaClientID
		req := kmsg.NewPtrAlterClientQuotasRequest()
		req.Version = 1
		entry := kmsg.NewAlterClientQuotasRequestEntry()
		entity := kmsg.NewAlterClientQuotasRequestEntryEntity()
		entity.Type, entity.Name = "client-id", &id
		op := kmsg.NewAlterClientQuotasRequestEntryOp()
		op.Key, op.Value = "producer_byte_rate", 20000
		entry.Entity, entry.Ops = append(entry.Entity, entity), append(entry.Ops, op)
		req.Entries = append(req.Entries, entry)
		if code := do[*kmsg.AlterClientQuotasResponse](dial(t), req).Entries[0].ErrorCode; code != 0 {
			t.Fatal(codeName(code))
		}
	}
	return func() *client {
		c := dialAddr(t, addr)
		c.SetClientID(quotaClientID)
		return c
	}
}

func TestProduceOverQuotaIsThrottled(t *testing.T) {
	connect := throttledDialer(t)
	c := connect()
	topic := c.newTopic(1)
	// Produce until throttled. This can take several requests because Kafka averages over ten seconds.
	var throttle int32
	var sent int64
	for range 40 {
		resp := do[*kmsg.ProduceResponse](c, produceRequest(9, 1, topic, partitionData{0, batchOfSize(25_000)}))
		if code := resp.Topics[0].Partitions[0].ErrorCode; code != 0 {
			t.Fatal(codeName(code))
		}
		sent++
		if throttle = resp.ThrottleMillis; throttle > 0 {
			break
		}
	}
	delay := timed(func() { c.metadata(9) }) // Metadata does not count against the quota
	stored := connect().mustListOffset(topic, 0, -1)
	got := fmt.Sprintf("%d of %d written, throttle_time_ms %d", stored, sent, throttle)
	if stored == sent && throttle > 0 {
		got = "written, throttle_time_ms > 0"
	}
	if delay > time.Duration(throttle)*time.Millisecond*8/10 {
		got += ", the next request is delayed"
	} else {
		got += fmt.Sprintf(", the next request completed after %v of %d ms", delay, throttle)
	}
	expect(t, "quota.produce", got)

	d := connect()
	if _, err := d.Send(produceRequest(9, 0, topic, partitionData{0, batchOfSize(25_000)})); err != nil {
		t.Fatal(err)
	}
	delay = timed(func() { d.metadata(9) })
	got = "not written"
	if connect().mustListOffset(topic, 0, -1) == sent+1 {
		got = "written"
	}
	if delay > 500*time.Millisecond {
		got += ", the next request is delayed"
	} else {
		got += fmt.Sprintf(", the next request completed after %v", delay)
	}
	expect(t, "quota.acks-0", got)
}

func TestAlterClientQuotas(t *testing.T) {
	c := dial(t)
	user := uniqueName(t)
	type op struct {
		key   string
		value float64 // 0 removes the quota
	}
	alter := func(kind, entity string, ops ...op) int16 {
		req := kmsg.NewPtrAlterClientQuotasRequest()
		req.Version = 1
		entry := kmsg.NewAlterClientQuotasRequestEntry()
		entry.Entity = []kmsg.AlterClientQuotasRequestEntryEntity{{Type: kind, Name: &entity}}
		for _, o := range ops {
			entry.Ops = append(entry.Ops, kmsg.AlterClientQuotasRequestEntryOp{
				Key: o.key, Value: o.value, Remove: o.value == 0,
			})
		}
		req.Entries = append(req.Entries, entry)
		return do[*kmsg.AlterClientQuotasResponse](c, req).Entries[0].ErrorCode
	}
	shown := func() string {
		req := kmsg.NewPtrDescribeClientQuotasRequest()
		req.Version, req.Strict = 1, true
		req.Components = []kmsg.DescribeClientQuotasRequestComponent{{EntityType: "user", Match: &user}}
		var out []string
		for _, e := range do[*kmsg.DescribeClientQuotasResponse](c, req).Entries {
			for _, v := range e.Values {
				out = append(out, fmt.Sprintf("%s %.0f", v.Key, v.Value))
			}
		}
		slices.Sort(out)
		if len(out) == 0 {
			return "none"
		}
		return strings.Join(out, " ")
	}
	set := alter("user", user, op{"producer_byte_rate", 1000}, op{"consumer_byte_rate", 2000})
	await(t, "the quotas", func() bool { return shown() != "none" })
	got := codeName(set) + ", " + shown()
	removed := alter("user", user, op{"producer_byte_rate", 0}, op{"consumer_byte_rate", 0})
	await(t, "the quotas to be removed", func() bool { return shown() == "none" })
	got += "; " + codeName(removed) + ", " + shown()
	bad := []string{
		codeName(alter("planet", "earth", op{"producer_byte_rate", 1})),
		codeName(alter("user", user, op{"no.such.rate", 1})),
		codeName(alter("user", user, op{"producer_byte_rate", -1})),
	}
	expect(t, "admin.quotas", got+"; "+strings.Join(bad, ", "))
	expect(t, "admin.unenforced", codeName(alter("user", user, op{"request_percentage", 50})))
}

// quotaRequest builds a request that sets a user's producer_byte_rate quota. A rate of 0 removes it.
func quotaRequest(version int16, user string, rate float64) *kmsg.AlterClientQuotasRequest {
	req := kmsg.NewPtrAlterClientQuotasRequest()
	req.Version = version
	entry := kmsg.NewAlterClientQuotasRequestEntry()
	entry.Entity = []kmsg.AlterClientQuotasRequestEntryEntity{{Type: "user", Name: &user}}
	entry.Ops = []kmsg.AlterClientQuotasRequestEntryOp{{Key: "producer_byte_rate", Value: rate, Remove: rate == 0}}
	req.Entries = append(req.Entries, entry)
	return req
}

// describeQuota returns a user's quota as "key value", or "none" if the user has no quota.
func (c *client) describeQuota(version int16, user string) string {
	c.t.Helper()
	req := kmsg.NewPtrDescribeClientQuotasRequest()
	req.Version, req.Strict = version, true
	req.Components = []kmsg.DescribeClientQuotasRequestComponent{{EntityType: "user", Match: &user}}
	resp := do[*kmsg.DescribeClientQuotasResponse](c, req)
	if resp.ErrorCode != 0 {
		return codeName(resp.ErrorCode)
	}
	if len(resp.Entries) == 0 || len(resp.Entries[0].Values) == 0 {
		return "none"
	}
	v := resp.Entries[0].Values[0]
	return fmt.Sprintf("%s %.0f", v.Key, v.Value)
}
