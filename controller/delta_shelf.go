package controller

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/felixlog/felix/controller/internal/metadatapb"
	"github.com/felixlog/felix/metadata"
)

// Before metadata version 4, a shelf period is stored as a revocation in the system tenant. Only this file knows that
// form. An image has the same shelf time at every version, so finalizing changes nothing but its encoding. See
// FORMAT.md.
const (
	shelfPrefix   = "shelf/"
	shelfPrefixV1 = shelfPrefix + "1/"
)

// addShelfTime adds the shelf time of to. d must already have its revocations.
func addShelfTime(d *metadatapb.Delta, from, to *metadata.Image) {
	if to.MetadataVersion() >= metadata.MetadataV4 {
		d.ShelfPeriods = convert(to.ShelfTime(), func(p metadata.ShelfPeriod) *metadatapb.ShelfPeriod {
			return &metadatapb.ShelfPeriod{FromMs: p.FromMs, ToMs: p.ToMs}
		})
		return
	}
	others := len(d.Revocations)
	for _, p := range to.ShelfTime() {
		if !slices.Contains(from.ShelfTime(), p) {
			d.Revocations = append(d.Revocations, shelfRevocation(p))
		}
	}
	if len(d.Revocations) > others {
		// Controllers compare the hashes of their snapshots, so the order must be that of the previous release.
		slices.SortFunc(d.Revocations, func(a, b *metadatapb.Revocation) int {
			return cmp.Or(cmp.Compare(a.Tenant, b.Tenant), cmp.Compare(a.Principal, b.Principal))
		})
	}
}

// updateShelfTime applies the shelf periods in d, in either form.
func (a *deltaApplier) updateShelfTime(d *metadatapb.Delta) {
	if metadata.MetadataVersion(d.MetadataVersion) >= metadata.MetadataV4 {
		a.b.SetShelfTime(convert(d.ShelfPeriods, func(p *metadatapb.ShelfPeriod) metadata.ShelfPeriod {
			a.check(0 <= p.FromMs && p.FromMs < p.ToMs, "invalid shelf period")
			return metadata.ShelfPeriod{FromMs: p.FromMs, ToMs: p.ToMs}
		}))
	}
	for _, r := range d.Revocations {
		if !isShelfRevocation(r) {
			continue
		}
		p, err := parseShelfRevocation(r)
		a.checkKnown(err) // ignoring it would let restored records expire early
		periods := append(slices.Clone(a.b.Current().ShelfTime()), p)
		slices.SortFunc(periods, func(x, y metadata.ShelfPeriod) int { return cmp.Compare(x.FromMs, y.FromMs) })
		a.b.SetShelfTime(slices.Compact(periods))
	}
}

func isShelfRevocation(r *metadatapb.Revocation) bool {
	return r.Tenant == metadata.SystemTenant && strings.HasPrefix(r.Principal, shelfPrefix)
}

func shelfRevocation(p metadata.ShelfPeriod) *metadatapb.Revocation {
	return &metadatapb.Revocation{
		Tenant: metadata.SystemTenant, Principal: shelfPrefixV1 + strconv.FormatInt(p.FromMs, 10), At: p.ToMs,
	}
}

func parseShelfRevocation(r *metadatapb.Revocation) (metadata.ShelfPeriod, error) {
	from, err := strconv.ParseInt(strings.TrimPrefix(r.Principal, shelfPrefixV1), 10, 64)
	p := metadata.ShelfPeriod{FromMs: from, ToMs: r.At}
	if err != nil || p.FromMs < 0 || p.FromMs >= p.ToMs || shelfRevocation(p).Principal != r.Principal {
		return p, fmt.Errorf("unknown shelf period %.64q", r.Principal)
	}
	return p, nil
}
