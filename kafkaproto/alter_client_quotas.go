package kafkaproto

import (
	"math"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

// AlterClientQuotas, versions 0 and 1.
//
//	1  flexible
//
// Each entity is changed atomically. A null name denotes the default entity. Overlapping quotas have the same
// precedence as in Kafka; see metadata.TenantQuotas.
//
// Differences from Kafka: quotas belong to a tenant, and changing them requires tenant.manage. Only producer_byte_rate
// and consumer_byte_rate are supported; other keys get INVALID_CONFIG. IP entities and duplicate entities get
// INVALID_REQUEST. As in Kafka, removing a quota that is not set succeeds, which includes every unsupported one.

var errDuplicateEntity = errcode.New(errcode.InvalidRequest, "the entity appears more than once in the request")

func handleAlterClientQuotas(c *call) {
	req := c.req.(*kmsg.AlterClientQuotasRequest)
	resp := c.emptyResponse().(*kmsg.AlterClientQuotasResponse)
	errs := make([]error, len(req.Entries))
	seen := keyCounts[metadata.QuotaEntity]{}
	changes := make([]metadata.QuotaChange, len(req.Entries))
	for i := range req.Entries {
		if changes[i], errs[i] = parseQuotaChange(&req.Entries[i]); errs[i] == nil {
			seen.add(changes[i].Entity)
		}
	}
	var wanted []metadata.QuotaChange
	var indexes []int
	for i := range changes {
		switch {
		case onlyRemovesIPQuotas(&req.Entries[i]):
			errs[i] = broker.AuthorizeQuotaChange(c.caller())
		case errs[i] != nil:
		case seen.repeated(changes[i].Entity):
			errs[i] = errDuplicateEntity
		default:
			wanted, indexes = append(wanted, changes[i]), append(indexes, i)
		}
	}
	ctx, cancel := c.adminContext(0)
	defer cancel()
	for k, err := range c.admin().AlterClientQuotas(ctx, c.caller(), wanted, req.ValidateOnly) {
		errs[indexes[k]] = err
	}
	resp.Entries = make([]kmsg.AlterClientQuotasResponseEntry, len(req.Entries))
	for i := range resp.Entries {
		out := &resp.Entries[i]
		out.Default()
		for _, e := range req.Entries[i].Entity {
			entity := kmsg.NewAlterClientQuotasResponseEntryEntity()
			entity.Type, entity.Name = e.Type, e.Name
			out.Entity = append(out.Entity, entity)
		}
		out.ErrorCode, out.ErrorMessage = c.errorFields(errs[i])
	}
	c.reply(resp)
}

func onlyRemovesIPQuotas(e *kmsg.AlterClientQuotasRequestEntry) bool {
	sets := func(op kmsg.AlterClientQuotasRequestEntryOp) bool { return !op.Remove }
	return len(e.Entity) == 1 && e.Entity[0].Type == entityIP && !slices.ContainsFunc(e.Ops, sets)
}

func parseQuotaChange(requested *kmsg.AlterClientQuotasRequestEntry) (metadata.QuotaChange, error) {
	var out metadata.QuotaChange
	for i := range requested.Entity {
		if err := addEntityPart(&out.Entity, requested.Entity[i].Type, requested.Entity[i].Name); err != nil {
			return out, err
		}
	}
	if len(requested.Entity) == 0 {
		return out, errcode.Newf(errcode.InvalidRequest, "the entity is empty")
	}
	for i := range requested.Ops {
		op := &requested.Ops[i]
		rate, err := metadata.ParseQuotaRate(op.Key)
		if err != nil && op.Remove {
			continue
		} else if err != nil {
			return out, err
		}
		change := metadata.RateChange{Rate: rate}
		if !op.Remove {
			const roundingError = 1e-6 // that Kafka allows in a calculated rate
			if op.Value-math.Trunc(op.Value) > roundingError || !(op.Value >= 1 && op.Value < math.MaxInt64) {
				return out, errcode.Newf(errcode.InvalidRequest, "quota %s must be a positive integer, got %g",
					op.Key, op.Value)
			}
			change.Value = int64(op.Value)
		}
		out.Rates = append(out.Rates, change)
	}
	return out, nil
}

// addEntityPart sets the user or client ID of e from one component of a request's entity.
func addEntityPart(e *metadata.QuotaEntity, kind string, name *string) error {
	var part *metadata.QuotaName
	switch kind {
	case entityUser:
		part = &e.User
	case entityClientID:
		part = &e.Client
	case entityIP:
		return errcode.Newf(errcode.InvalidRequest,
			"ip quotas are not supported: use the node's per-IP connection limit")
	default:
		return errcode.Newf(errcode.InvalidRequest, "unhandled client quota entity type %.64q", kind)
	}
	switch { // as in Kafka, the last component of each type counts
	case name == nil:
		*part = metadata.QuotaName{Kind: metadata.QuotaDefault}
	case *name == "":
		return errcode.Newf(errcode.InvalidRequest, "the %s name is empty; use null for the default", kind)
	default:
		*part = metadata.QuotaName{Kind: metadata.QuotaNamed, Name: *name}
	}
	return nil
}
