package kafkaproto

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

// DescribeClientQuotas, versions 0 and 1.
//
//	1  flexible
//
// Each filter component matches one entity type by exact name, default or any name. Unless the filter is strict, a
// matching entity may also have other types, so an empty filter matches every entity.
//
// Differences from Kafka: callers see only their tenant's quotas and need tenant.manage. An "ip" filter matches
// nothing.

// Quota entity types.
const (
	entityUser     = "user"
	entityClientID = "client-id"
	entityIP       = "ip"
)

// Match types of a quota filter component.
const (
	matchExact   kmsg.QuotasMatchType = 0
	matchDefault kmsg.QuotasMatchType = 1
	matchAny     kmsg.QuotasMatchType = 2
)

func handleDescribeClientQuotas(c *call) {
	req := c.req.(*kmsg.DescribeClientQuotasRequest)
	resp := c.emptyResponse().(*kmsg.DescribeClientQuotasResponse)
	list, err := c.admin().ClientQuotas(c.caller())
	var filter quotaFilter
	if err == nil {
		filter, err = newQuotaFilter(req)
	}
	if err != nil {
		resp.ErrorCode, resp.ErrorMessage = c.errorFields(err)
		c.reply(resp)
		return
	}
	resp.Entries = []kmsg.DescribeClientQuotasResponseEntry{}
	for _, q := range list {
		if filter.matches(&q.Entity) {
			resp.Entries = append(resp.Entries, quotaEntry(q))
		}
	}
	c.reply(resp)
}

// quotaEntry converts q to a response entry. A null name denotes the default entity.
func quotaEntry(q *metadata.ClientQuota) kmsg.DescribeClientQuotasResponseEntry {
	out := kmsg.NewDescribeClientQuotasResponseEntry()
	part := func(kind string, n metadata.QuotaName) {
		if n.Kind == metadata.QuotaAny {
			return
		}
		e := kmsg.NewDescribeClientQuotasResponseEntryEntity()
		e.Type = kind
		if n.Kind == metadata.QuotaNamed {
			e.Name = &n.Name
		}
		out.Entity = append(out.Entity, e)
	}
	part(entityUser, q.Entity.User)
	part(entityClientID, q.Entity.Client)
	for _, rate := range [...]metadata.QuotaRate{metadata.ProducerByteRate, metadata.ConsumerByteRate} {
		if q.Rate(rate) > 0 {
			v := kmsg.NewDescribeClientQuotasResponseEntryValue()
			v.Key, v.Value = rate.String(), float64(q.Rate(rate))
			out.Values = append(out.Values, v)
		}
	}
	return out
}

// quotaFilter is the parsed filter of a DescribeClientQuotas request.
type quotaFilter struct {
	user, client componentFilter
	byIP         bool // matches nothing, because IP quotas are not supported
	strict       bool
}

// componentFilter matches the user or the client ID of a quota entity.
type componentFilter struct {
	present bool
	any     bool // matches any name, including the default
	name    metadata.QuotaName
}

func newQuotaFilter(req *kmsg.DescribeClientQuotasRequest) (quotaFilter, error) {
	f := quotaFilter{strict: req.Strict}
	for i := range req.Components {
		part, err := newComponentFilter(&req.Components[i])
		if err != nil {
			return f, err
		}
		var duplicate bool
		switch kind := req.Components[i].EntityType; kind {
		case entityUser:
			f.user, duplicate = part, f.user.present
		case entityClientID:
			f.client, duplicate = part, f.client.present
		case entityIP:
			f.byIP, duplicate = true, f.byIP
		case "":
			return f, errcode.Newf(errcode.InvalidRequest, "the entity type is empty")
		default:
			return f, errcode.Newf(errcode.UnsupportedVersion, "unsupported entity type %.64q", kind)
		}
		if duplicate {
			return f, errcode.Newf(errcode.InvalidRequest, "entity type %s appears more than once in the filter",
				req.Components[i].EntityType)
		}
	}
	if f.byIP && (f.user.present || f.client.present) {
		return f, errcode.Newf(errcode.InvalidRequest, "ip cannot be combined with user or client-id")
	}
	return f, nil
}

func newComponentFilter(requested *kmsg.DescribeClientQuotasRequestComponent) (componentFilter, error) {
	f := componentFilter{present: true}
	switch {
	case requested.MatchType == matchExact && requested.Match != nil:
		f.name = metadata.QuotaName{Kind: metadata.QuotaNamed, Name: *requested.Match}
	case requested.MatchType == matchExact:
		return f, errcode.Newf(errcode.InvalidRequest, "an exact match requires a name")
	case requested.Match != nil:
		return f, errcode.Newf(errcode.InvalidRequest, "a name is allowed only with an exact match")
	case requested.MatchType == matchDefault:
		f.name = metadata.QuotaName{Kind: metadata.QuotaDefault}
	case requested.MatchType == matchAny:
		f.any = true
	default:
		return f, errcode.Newf(errcode.InvalidRequest, "unknown match type %d", int8(requested.MatchType))
	}
	return f, nil
}

func (f *quotaFilter) matches(e *metadata.QuotaEntity) bool {
	return !f.byIP && f.user.matches(e.User, f.strict) && f.client.matches(e.Client, f.strict)
}

func (f *componentFilter) matches(n metadata.QuotaName, strict bool) bool {
	switch {
	case !f.present:
		return !strict || n.Kind == metadata.QuotaAny
	case f.any:
		return n.Kind != metadata.QuotaAny
	default:
		return n == f.name
	}
}
