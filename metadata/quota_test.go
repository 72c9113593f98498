package metadata

import (
	"fmt"
	"math/rand/v2"
	"testing"
)

func quotaName(s string) QuotaName { return QuotaName{QuotaNamed, s} }

var anyName, defaultName = QuotaName{}, QuotaName{Kind: QuotaDefault}

// This test removes quotas from most to least specific and checks that the next one in Kafka's order applies.
func TestQuotaPrecedence(t *testing.T) {
	order := [][2]QuotaName{
		{quotaName("u"), quotaName("c")},
		{quotaName("u"), defaultName},
		{quotaName("u"), anyName},
		{defaultName, quotaName("c")},
		{defaultName, defaultName},
		{defaultName, anyName},
		{anyName, quotaName("c")},
		{anyName, defaultName},
	}
	b := NewBuilder(NewImage(nil))
	for i, e := range order {
		b.PutQuota(ClientQuota{Entity: QuotaEntity{"t", e[0], e[1]}, Producer: int64(i + 1)})
	}
	b.PutQuota(ClientQuota{Entity: QuotaEntity{"t", quotaName("other"), anyName}, Producer: 99})
	b.PutQuota(ClientQuota{Entity: QuotaEntity{"t2", quotaName("u"), quotaName("c")}, Producer: 98})
	m := b.Build(1)
	for i, e := range order {
		q := m.Quotas("t").Find(ProducerByteRate, "u", "c")
		if q == nil || q.Producer != int64(i+1) {
			t.Fatalf("step %d: got %+v", i, q)
		}
		if q := m.Quotas("t").Find(ConsumerByteRate, "u", "c"); q != nil {
			t.Fatalf("found a quota for an unset rate: %+v", q)
		}
		b := NewBuilder(m)
		b.PutQuota(ClientQuota{Entity: QuotaEntity{"t", e[0], e[1]}})
		m = b.Build(m.Version() + 1)
	}
	if q := m.Quotas("t").Find(ProducerByteRate, "u", "c"); q != nil {
		t.Errorf("got %+v, want nil: the remaining quota is for another user", q)
	}
	if m.QuotaCount() != 2 || m.Quotas("t3") != nil {
		t.Errorf("%d quotas are left, want 2", m.QuotaCount())
	}
}

// A specific quota that sets only one rate does not hide a less specific quota for the other rate.
func TestQuotaPrecedenceIsPerRate(t *testing.T) {
	b := NewBuilder(NewImage(nil))
	b.PutQuota(ClientQuota{Entity: QuotaEntity{"t", quotaName("u"), anyName}, Producer: 1})
	b.PutQuota(ClientQuota{Entity: QuotaEntity{"t", defaultName, anyName}, Producer: 2, Consumer: 3})
	m := b.Build(1)
	if p, c := m.Quotas("t").Find(ProducerByteRate, "u", ""), m.Quotas("t").Find(ConsumerByteRate, "u", ""); p.Producer != 1 ||

		c.Consumer != 3 {
		t.Errorf("got %+v and %+v", p, c)
	}
}

// This test compares random quota changes with a map. Older versions must remain unchanged.
func TestQuotasAgainstModel(t *testing.T) {
	rng := rand.New(rand.NewPCG(3, 4))
	names := []QuotaName{anyName, defaultName, quotaName("a"), quotaName("b"), quotaName("")}
	model := map[QuotaEntity]ClientQuota{}
	m := NewImage(nil)
	for v := range 300 {
		b, before := NewBuilder(m), fmt.Sprint(m.allQuotas())
		for range rng.IntN(6) {
			e := QuotaEntity{fmt.Sprint("t", rng.IntN(3)), names[rng.IntN(len(names))], names[rng.IntN(len(names))]}
			q := ClientQuota{Entity: e, Producer: int64(rng.IntN(3)), Consumer: int64(rng.IntN(2))}
			b.PutQuota(q)
			if model[e] = q; q.Producer == 0 && q.Consumer == 0 {
				delete(model, e)
			}
		}
		next := b.Build(m.Version() + 1)
		if after := fmt.Sprint(m.allQuotas()); after != before {
			t.Fatalf("version %d was modified by a later builder:\n%s\n%s", v, before, after)
		}
		m = next
		if m.QuotaCount() != len(model) {
			t.Fatalf("version %d: %d quotas, want %d", v, m.QuotaCount(), len(model))
		}
		for e, want := range model {
			if got := m.Quotas(e.Tenant).Get(e.User, e.Client); got == nil || *got != want {
				t.Fatalf("version %d: %+v is %+v, want %+v", v, e, got, want)
			}
		}
	}
}

func (m *Image) allQuotas() (out []ClientQuota) {
	m.EachQuota(func(q *ClientQuota) bool { out = append(out, *q); return true })
	return out
}

func TestParseQuotaRate(t *testing.T) {
	for name, want := range map[string]string{
		"producer_byte_rate": "<nil>", "consumer_byte_rate": "<nil>",
		"request_percentage":       "quota request_percentage is not supported; use producer_byte_rate or consumer_byte_rate",
		"controller_mutation_rate": "quota controller_mutation_rate is not supported; use producer_byte_rate or consumer_byte_rate",
		"speed":                    `invalid configuration key "speed"`,
	} {
		rate, err := ParseQuotaRate(name)
		if fmt.Sprint(err) != want || err == nil && rate.String() != name {
			t.Errorf("%s: %v, %v", name, rate, err)
		}
	}
}
