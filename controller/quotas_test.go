package controller

import (
	"fmt"
	"strings"
	"testing"

	"github.com/felixlog/felix/internal/cluster"
	"github.com/felixlog/felix/internal/errcode"
)

func userQuotaChange(tenant, user string, rates ...cluster.RateChange) cluster.QuotaChange {
	return cluster.QuotaChange{
		Entity: cluster.QuotaEntity{Tenant: tenant, User: cluster.QuotaName{Kind: cluster.QuotaNamed, Name: user}},
		Rates:  rates,
	}
}

func TestSetClientQuotas(t *testing.T) {
	s := newTestState(t)
	produced := func(v int64) cluster.RateChange { return cluster.RateChange{Rate: cluster.ProducerByteRate, Value: v} }
	consumed := func(v int64) cluster.RateChange { return cluster.RateChange{Rate: cluster.ConsumerByteRate, Value: v} }
	steps := []struct {
		name     string
		change   cluster.QuotaChange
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
			"empty_entity", cluster.QuotaChange{
				Entity: cluster.QuotaEntity{Tenant: "default"}, Rates: []cluster.RateChange{produced(1)},
			}, errcode.InvalidRequest, "a:0/7",
		},
		{
			"unknown_rate", userQuotaChange("default", "u", cluster.RateChange{Rate: 3, Value: 1}), errcode.Internal,
			"a:0/7",
		},
	}
	for _, step := range steps {
		t.Run(step.name, func(t *testing.T) {
			res := s.applyNext(cluster.SetClientQuotas{Changes: []cluster.QuotaChange{step.change}})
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
	var all []cluster.QuotaChange
	for i := range cluster.MaxClientQuotas + 1 {
		all = append(all, userQuotaChange("default",
			fmt.Sprint("u", i), cluster.RateChange{Rate: cluster.ProducerByteRate, Value: 1}))
	}
	items := s.applyNext(cluster.SetClientQuotas{Changes: all}).Items
	for i, item := range items {
		want := errcode.OK
		if i == cluster.MaxClientQuotas {
			want = errcode.PolicyViolation
		}
		if got := errcode.Of(item.Err); got != want {
			t.Fatalf("entity %d: %v, want %v", i, item.Err, want)
		}
	}
	res := s.applyNext(cluster.SetClientQuotas{Changes: []cluster.QuotaChange{
		userQuotaChange("default", "u1", cluster.RateChange{Rate: cluster.ProducerByteRate, Value: 2}),
		userQuotaChange("default", "u2", cluster.RateChange{Rate: cluster.ProducerByteRate}),
		all[cluster.MaxClientQuotas],
	}})
	for i, item := range res.Items {
		if item.Err != nil {
			t.Errorf("item %d: %v", i, item.Err)
		}
	}
	m, err := DecodeSnapshot(EncodeSnapshot(s.image), nil)
	if err != nil || m.QuotaCount() != cluster.MaxClientQuotas {
		t.Errorf("snapshot round trip at the limit: %v", err)
	}
}
