package controller

import (
	"fmt"
	"strings"
	"testing"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

func userQuotaChange(tenant, user string, rates ...metadata.RateChange) metadata.QuotaChange {
	return metadata.QuotaChange{
		Entity: metadata.QuotaEntity{Tenant: tenant, User: metadata.QuotaName{Kind: metadata.QuotaNamed, Name: user}},
		Rates:  rates,
	}
}

func TestSetClientQuotas(t *testing.T) {
	s := newTestState(t)
	produced := func(v int64) metadata.RateChange {
		return metadata.RateChange{Rate: metadata.ProducerByteRate, Value: v}
	}
	consumed := func(v int64) metadata.RateChange {
		return metadata.RateChange{Rate: metadata.ConsumerByteRate, Value: v}
	}
	steps := []struct {
		name     string
		change   metadata.QuotaChange
		want     errcode.Kind
		existing string // expected quotas, as user:producer/consumer
	}{
		{"set", userQuotaChange("default", "u", produced(5)), errcode.OK, "u:5/0"},
		{"another_rate", userQuotaChange("default", "u", consumed(6)), errcode.OK, "u:5/6"},
		{"another_user", userQuotaChange("default", "a", consumed(7)), errcode.OK, "a:0/7 u:5/6"},
		{"remove_one_rate", userQuotaChange("default", "u", produced(0)), errcode.OK, "a:0/7 u:0/6"},
		{
			"all_or_nothing", userQuotaChange("default", "u", produced(9), consumed(-1)), errcode.InvalidRequest,
			"a:0/7 u:0/6",
		},
		{"no_rates", userQuotaChange("default", "new"), errcode.OK, "a:0/7 u:0/6"},
		{"remove_missing", userQuotaChange("default", "new", produced(0)), errcode.OK, "a:0/7 u:0/6"},
		{
			"duplicate_rate", userQuotaChange("default", "u", produced(1), produced(2), consumed(0)), errcode.OK,
			"a:0/7 u:2/0",
		},
		{"remove", userQuotaChange("default", "u", produced(0)), errcode.OK, "a:0/7"},
		{"no_tenant", userQuotaChange("nobody", "u", produced(1)), errcode.PolicyViolation, "a:0/7"},
		{"empty_name", userQuotaChange("default", "", produced(1)), errcode.InvalidRequest, "a:0/7"},
		{
			"long_name", userQuotaChange("default", strings.Repeat("x", 1025), produced(1)), errcode.InvalidRequest,
			"a:0/7",
		},
		{
			"empty_entity", metadata.QuotaChange{
				Entity: metadata.QuotaEntity{Tenant: "default"}, Rates: []metadata.RateChange{produced(1)},
			}, errcode.InvalidRequest, "a:0/7",
		},
		{
			"unknown_rate", userQuotaChange("default", "u", metadata.RateChange{Rate: 3, Value: 1}), errcode.Internal,
			"a:0/7",
		},
	}
	for _, step := range steps {
		t.Run(step.name, func(t *testing.T) {
			res := s.applyNext(metadata.SetClientQuotas{Changes: []metadata.QuotaChange{step.change}})
			if got := errcode.Of(res.Items[0].Err); got != step.want {
				t.Errorf("got %v (%v), want %v", got, res.Items[0].Err, step.want)
			}
			var existing []string
			for _, q := range s.image.Quotas("default").List() {
				existing = append(existing, fmt.Sprintf("%s:%d/%d", q.Entity.User.Name, q.Producer, q.Consumer))
			}
			if got := strings.Join(existing, " "); got != step.existing {
				t.Errorf("got %q, want %q", got, step.existing)
			}
		})
	}
}

// At the limit, existing quotas can be changed or removed, but new ones are rejected.
func TestClientQuotaLimit(t *testing.T) {
	s := newTestState(t)
	var all []metadata.QuotaChange
	for i := range metadata.MaxClientQuotas + 1 {
		all = append(all, userQuotaChange("default",
			fmt.Sprint("u", i), metadata.RateChange{Rate: metadata.ProducerByteRate, Value: 1}))
	}
	items := s.applyNext(metadata.SetClientQuotas{Changes: all}).Items
	for i, item := range items {
		want := errcode.OK
		if i == metadata.MaxClientQuotas {
			want = errcode.PolicyViolation
		}
		if got := errcode.Of(item.Err); got != want {
			t.Fatalf("entity %d: %v, want %v", i, item.Err, want)
		}
	}
	res := s.applyNext(metadata.SetClientQuotas{Changes: []metadata.QuotaChange{
		userQuotaChange("default", "u1", metadata.RateChange{Rate: metadata.ProducerByteRate, Value: 2}),
		userQuotaChange("default", "u2", metadata.RateChange{Rate: metadata.ProducerByteRate}),
		all[metadata.MaxClientQuotas],
	}})
	for i, item := range res.Items {
		if item.Err != nil {
			t.Errorf("item %d: %v", i, item.Err)
		}
	}
	m, err := DecodeSnapshot(EncodeSnapshot(s.image), nil)
	if err != nil || m.QuotaCount() != metadata.MaxClientQuotas {
		t.Errorf("snapshot round trip at the limit: %v", err)
	}
}
