package kafka

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
)

// The client quotas that Felix enforces, in bytes per second on each broker.
const (
	ProducerByteRate = "producer_byte_rate"
	ConsumerByteRate = "consumer_byte_rate"
)

// The types of quota entities that Felix has.
const (
	UserEntity   = "user"
	ClientEntity = "client-id"
)

// QuotaEntity maps each of its types to a name. A nil name selects the default for that type.
type QuotaEntity map[string]*string

// String returns a text such as "user=shop,client-id=<default>".
func (e QuotaEntity) String() string {
	var parts []string
	for _, kind := range slices.Backward(slices.Sorted(maps.Keys(e))) {
		parts = append(parts, kind+"="+*cmp.Or(e[kind], new("<default>")))
	}
	return strings.Join(parts, ",")
}

// ClientQuota holds the limits of one entity (KIP-546).
type ClientQuota struct {
	Entity QuotaEntity        `json:"entity"`
	Limits map[string]float64 `json:"limits"`
}

// ClientQuotas returns all quotas of users and client IDs, sorted by entity.
func (c *Client) ClientQuotas(ctx context.Context) ([]ClientQuota, error) {
	described, err := c.Admin.DescribeClientQuotas(ctx, false, nil)
	list := []ClientQuota{}
	for _, d := range described {
		q := ClientQuota{QuotaEntity{}, map[string]float64{}}
		for _, part := range d.Entity {
			q.Entity[part.Type] = part.Name
		}
		for _, v := range d.Values {
			q.Limits[v.Key] = v.Value
		}
		list = append(list, q)
	}
	slices.SortFunc(list, func(a, b ClientQuota) int { return strings.Compare(a.Entity.String(), b.Entity.String()) })
	return list, Wrap("list client quotas", err, "")
}

// SetClientQuotas sets the given limits, removes those that are 0, and keeps all others. Each entity succeeds or fails
// by itself, and the first error is returned.
func (c *Client) SetClientQuotas(ctx context.Context, list ...ClientQuota) error {
	entries := make([]kadm.AlterClientQuotaEntry, len(list))
	for i, q := range list {
		for kind, name := range q.Entity {
			entries[i].Entity = append(entries[i].Entity, kadm.ClientQuotaEntityComponent{Type: kind, Name: name})
		}
		for key, value := range q.Limits {
			entries[i].Ops = append(entries[i].Ops, kadm.AlterClientQuotaOp{Key: key, Value: value, Remove: value == 0})
		}
	}
	results, err := c.Admin.AlterClientQuotas(ctx, entries)
	err = Wrap("set client quotas", err, "")
	for _, r := range results {
		err = cmp.Or(err, Wrap("set the quota of "+r.Entity.String(), r.Err, r.ErrMessage))
	}
	return err
}

// FormatQuota returns a limit without an exponent.
func FormatQuota(limit float64) string { return strconv.FormatFloat(limit, 'f', -1, 64) }
