package controller

import (
	"cmp"
	"container/heap"
	"slices"

	"github.com/felixlog/felix/metadata"
)

// loginShare is the fraction of a tenant's share that its logins can use, as a divisor. A login is stored until it
// expires, even if its job has finished, so many short jobs would otherwise leave no capacity for topics or sign-ins.
const loginShare = 4

// minLoginShareBytes lets an operator sign in after other tenants have used up the cluster. That takes two logins.
const minLoginShareBytes = 4 * metadata.MaxLoginBytes

// evictLogins deletes logins until those of added's tenant fit their share. The subject that holds the most loses its
// oldest, so that a busy one cannot end the logins of the others. added is never deleted.
func (s *state) evictLogins(b *metadata.Builder, added *metadata.Login) {
	m := b.Current()
	var used metadata.Footprint
	for l := range m.Logins(added.Tenant) {
		used = used.Plus(1, l.Footprint())
	}
	allowed := s.loginLimits(m, added.Tenant)
	exceeded := func() bool {
		for measure, limit := range allowed {
			if used[measure] > limit {
				return true
			}
		}
		return false
	}
	if !exceeded() {
		return
	}
	subjects := loginsBySubject(m, added)
	heap.Init(&subjects)
	for len(subjects) > 0 && exceeded() {
		largest := &subjects[0]
		oldest := largest.logins[0]
		b.DeleteLogin(oldest)
		used = used.Plus(-1, oldest.Footprint())
		largest.logins, largest.bytes = largest.logins[1:], largest.bytes-oldest.Footprint()[metadata.MemoryBytes]
		if len(largest.logins) == 0 {
			heap.Pop(&subjects)
		} else {
			heap.Fix(&subjects, 0)
		}
	}
}

// loginLimits returns how much of each limited measure the logins of a tenant can hold.
func (s *state) loginLimits(m *metadata.Image, tenant string) map[metadata.Measure]int64 {
	limits, u := map[metadata.Measure]int64{}, usage{cluster: m.Footprint(), tenant: m.FootprintOf(tenant, "")}
	for _, l := range sharedLimits {
		l.capacity = s.capacityOf(l)
		if l.capacity > 0 {
			share, _ := l.shares(&u)
			limits[l.measure] = max(share/loginShare, minLoginShareBytes)
		}
	}
	return limits
}

// subjectLogins holds the logins of one subject that can be evicted, oldest first.
type subjectLogins struct {
	logins []*metadata.Login
	bytes  int64 // of all its logins
}

// loginsBySubject groups the logins of kept's tenant. kept counts toward its subject's bytes, but is not listed.
func loginsBySubject(m *metadata.Image, kept *metadata.Login) (subjects subjectHeap) {
	var principal string
	for l := range m.Logins(kept.Tenant) { // sorted by principal
		if len(subjects) == 0 || l.Principal != principal {
			subjects, principal = append(subjects, subjectLogins{}), l.Principal
		}
		last := &subjects[len(subjects)-1]
		last.bytes += l.Footprint()[metadata.MemoryBytes]
		if l != kept {
			last.logins = append(last.logins, l)
		}
	}
	for _, s := range subjects {
		slices.SortStableFunc(s.logins, byExpiry)
	}
	return slices.DeleteFunc(subjects, func(s subjectLogins) bool { return len(s.logins) == 0 })
}

func byExpiry(x, y *metadata.Login) int { return cmp.Compare(x.Expires, y.Expires) }

// subjectHeap has the subject with the most bytes on top. Among equals, it is the one with the oldest login.
type subjectHeap []subjectLogins

func (h *subjectHeap) Len() int      { return len(*h) }
func (h *subjectHeap) Swap(i, j int) { (*h)[i], (*h)[j] = (*h)[j], (*h)[i] }
func (*subjectHeap) Push(any)        { panic("the heap only shrinks") }

func (h *subjectHeap) Less(i, j int) bool {
	x, y := &(*h)[i], &(*h)[j]
	return cmp.Or(cmp.Compare(y.bytes, x.bytes), byExpiry(x.logins[0], y.logins[0])) < 0
}

func (h *subjectHeap) Pop() any {
	*h = (*h)[:len(*h)-1]
	return nil
}
