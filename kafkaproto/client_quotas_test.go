package kafkaproto

import (
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// quotaEdit is one AlterClientQuotas entry. entity has the form "user=a,client-id=*", where * is the default. A value
// of 0 removes the quota.
type quotaEdit struct {
	entity, key string
	value       float64
}

// alterQuotas sends AlterClientQuotas and returns the error codes, separated by spaces.
func alterQuotas(c *client, validateOnly bool, edits ...quotaEdit) string {
	c.t.Helper()
	req := kmsg.NewPtrAlterClientQuotasRequest()
	req.Version, req.ValidateOnly = 1, validateOnly
	for _, e := range edits {
		entry := kmsg.NewAlterClientQuotasRequestEntry()
		for _, part := range strings.Split(e.entity, ",") {
			if part == "" {
				continue
			}
			kind, name, _ := strings.Cut(part, "=")
			p := kmsg.AlterClientQuotasRequestEntryEntity{Type: kind, Name: &name}
			if name == "*" {
				p.Name = nil
			}
			entry.Entity = append(entry.Entity, p)
		}
		entry.Ops = append(entry.Ops, kmsg.AlterClientQuotasRequestEntryOp{
			Key: e.key, Value: e.value, Remove: e.value == 0,
		})
		req.Entries = append(req.Entries, entry)
	}
	var got []string
	for i, e := range c.roundTrip(req).(*kmsg.AlterClientQuotasResponse).Entries {
		if len(e.Entity) != len(req.Entries[i].Entity) {
			c.t.Errorf("entry %d = %+v, want the request's entity", i, e)
		}
		got = append(got, fmt.Sprint(e.ErrorCode))
	}
	return strings.Join(got, " ")
}

// describeQuotas sends DescribeClientQuotas and formats the result. A filter component is "user=a" (exact), "user=*"
// (default) or "user" (any).
func describeQuotas(c *client, strict bool, components ...string) string {
	c.t.Helper()
	req := kmsg.NewPtrDescribeClientQuotasRequest()
	req.Version, req.Strict = 1, strict
	for _, text := range components {
		kind, name, exact := strings.Cut(text, "=")
		part := kmsg.DescribeClientQuotasRequestComponent{EntityType: kind, MatchType: matchAny}
		if exact {
			part.MatchType, part.Match = matchExact, &name
		}
		if name == "*" {
			part.MatchType, part.Match = matchDefault, nil
		}
		req.Components = append(req.Components, part)
	}
	resp := c.roundTrip(req).(*kmsg.DescribeClientQuotasResponse)
	if resp.ErrorCode != 0 {
		return fmt.Sprint(resp.ErrorCode)
	}
	var got []string
	for _, e := range resp.Entries {
		var parts []string
		for _, p := range e.Entity {
			name := "*"
			if p.Name != nil {
				name = *p.Name
			}
			parts = append(parts, p.Type+"="+name)
		}
		for _, v := range e.Values {
			parts = append(parts, fmt.Sprint(strings.TrimSuffix(v.Key, "_byte_rate"), ":", v.Value))
		}
		got = append(got, strings.Join(parts, ","))
	}
	return strings.Join(got, " ")
}

const (
	producerRate = "producer_byte_rate"
	consumerRate = "consumer_byte_rate"
)

func TestAlterAndDescribeClientQuotas(t *testing.T) {
	h := newBrokerHarness(t, nil)
	c := h.client
	tests := []struct {
		name  string
		edits []quotaEdit
		want  string
	}{
		{"user", []quotaEdit{{"user=a", producerRate, 5}}, "0"},
		{
			"more", []quotaEdit{
				{"user=a", consumerRate, 6},
				{"user=*", producerRate, 7},
				{"client-id=c,user=a", producerRate, 8},
				{"client-id=*", consumerRate, 9},
			}, "0 0 0 0",
		},
		{
			"not_enforced", []quotaEdit{
				{"user=a", "request_percentage", 50}, {"user=a", "controller_mutation_rate", 5}, {"user=a", "speed", 5},
			}, "40 40 42",
		},
		{"by_address", []quotaEdit{{"ip=127.0.0.1", "connection_creation_rate", 5}}, "42"},
		{
			"bad_entities", []quotaEdit{
				{"", producerRate, 1},
				{"user=", producerRate, 1},
				{"host=x", producerRate, 1},
			}, "42 42 42",
		},
		{
			"bad_values", []quotaEdit{
				{"user=x", producerRate, -1},
				{"user=y", producerRate, 0.5},
				{"user=z", producerRate, 1e19},
				{"user=v", producerRate, 1.5},
			}, "42 42 42 42",
		},
		{
			"duplicate", []quotaEdit{
				{"user=t", producerRate, 1}, {"user=t", consumerRate, 1}, {"user=a", producerRate, 5},
			}, "42 42 0",
		},
		{"remove_missing", []quotaEdit{{"user=nobody", producerRate, 0}}, "0"},
	}
	for _, tc := range tests {
		t.Run(tc.name, func(t *testing.T) {
			if got := alterQuotas(c, false, tc.edits...); got != tc.want {
				t.Errorf("got %s, want %s", got, tc.want)
			}
		})
	}
	if got := alterQuotas(c, true, quotaEdit{"user=v", producerRate, 1}); got != "0" {
		t.Errorf("validate only: %s", got)
	}
	const (
		byDefaultClient = "client-id=*,consumer:9"
		byDefaultUser   = "user=*,producer:7"
		byUser          = "user=a,producer:5,consumer:6"
		byBoth          = "user=a,client-id=c,producer:8"
	)
	all := strings.Join([]string{byDefaultClient, byDefaultUser, byUser, byBoth}, " ")
	for _, tc := range []struct {
		strict     bool
		components string
		want       string
	}{
		{false, "", all},
		{true, "", ""},
		{false, "user", strings.Join([]string{byDefaultUser, byUser, byBoth}, " ")},
		{true, "user", byDefaultUser + " " + byUser},
		{true, "user client-id", byBoth},
		{false, "user=a", byUser + " " + byBoth},
		{true, "user=a", byUser},
		{true, "user=*", byDefaultUser},
		{false, "client-id=*", byDefaultClient},
		{true, "client-id=c user=a", byBoth},
		{false, "user=b", ""},
		{false, "ip", ""},
		{false, "user user=a", "42"},
		{false, "ip user", "42"},
		{false, "host", "35"},
	} {
		if got := describeQuotas(c, tc.strict, strings.Fields(tc.components)...); got != tc.want {
			t.Errorf("strict %v, %q: got %q, want %q", tc.strict, tc.components, got, tc.want)
		}
	}
	if got := alterQuotas(c, false, quotaEdit{"user=a", producerRate, 0}, quotaEdit{"user=*", producerRate, 0}); got != "0 0" {
		t.Errorf("remove: %s", got)
	}
	if got := describeQuotas(c, true, "user"); got != "user=a,consumer:6" {
		t.Errorf("after removing: %q", got)
	}
}

func TestClientQuotasRequireTenantManage(t *testing.T) {
	c := newBrokerHarness(t, withPermissions("stream.manage default/a")).client
	if got := alterQuotas(c, false, quotaEdit{"user=a", producerRate, 5}); got != "31" {
		t.Errorf("alter: %s", got)
	}
	if got := describeQuotas(c, false); got != "31" {
		t.Errorf("describe: %s", got)
	}
	c = newBrokerHarness(t, withPermissions("tenant.manage /")).client
	if got := alterQuotas(c, false, quotaEdit{"user=a", producerRate, 5}); got != "0" {
		t.Errorf("alter with tenant.manage: %s", got)
	}
}

// Strimzi's User Operator removes every quota that a user's resource does not set.
func TestRemovingAnUnsupportedQuotaSucceeds(t *testing.T) {
	c := newBrokerHarness(t, nil).client
	resp := c.roundTrip(&kmsg.AlterClientQuotasRequest{Entries: []kmsg.AlterClientQuotasRequestEntry{{
		Entity: []kmsg.AlterClientQuotasRequestEntryEntity{{Type: "user"}},
		Ops: []kmsg.AlterClientQuotasRequestEntryOp{
			{Key: "request_percentage", Remove: true}, {Key: producerRate, Value: 5}, {Key: consumerRate, Remove: true},
		},
	}}}).(*kmsg.AlterClientQuotasResponse)
	if code := resp.Entries[0].ErrorCode; code != 0 {
		t.Errorf("setting one quota and removing two: error %d", code)
	}
	got := alterQuotas(c, false, quotaEdit{"user=a", "controller_mutation_rate", 0}, quotaEdit{"user=b", "speed", 0},
		quotaEdit{"ip=10.0.0.1", "connection_creation_rate", 0})
	if got != "0 0 0" {
		t.Errorf("only removing: errors %s", got)
	}
	if got, want := describeQuotas(c, false), "user=*,producer:5"; got != want {
		t.Errorf("got quotas %q, want %q", got, want)
	}
}
