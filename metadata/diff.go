package metadata

import (
	"cmp"
	"slices"
)

// Diff calls changed, in unspecified order, for each topic that differs between two images: (nil, new) for a created
// topic, (old, nil) for a deleted topic and (old, new) for a modified topic. Topics are matched by ID, so a
// re-created name is reported as a deletion and a creation. A nil image is treated as empty.
//
// Diff skips shared index nodes. If one image derives from the other, its cost is proportional to the number of
// changes.
func Diff(from, to *Image, changed func(from, to *Topic)) {
	var a, b *indexRoot
	if from != nil {
		a = from.byID.root
	}
	if to != nil {
		b = to.byID.root
	}
	if a == b {
		return
	}
	for i := range indexFanout {
		var la, lb *indexLeaf
		if a != nil {
			la = a.children[i]
		}
		if b != nil {
			lb = b.children[i]
		}
		if la != lb {
			diffLeaf(la, lb, changed)
		}
	}
}

// DiffPartitions calls changed with the index of each partition of to that is new or differs from its assignment in
// from, which may be nil.
func DiffPartitions(from, to *Topic, changed func(partition int32)) {
	for i := range to.Partitions {
		if from == nil || i >= len(from.Partitions) || !from.Partitions[i].Equal(&to.Partitions[i]) {
			changed(int32(i))
		}
	}
}

// diffLeaf reports the topics that differ between two index leaves, either of which may be nil.
func diffLeaf(a, b *indexLeaf, changed func(from, to *Topic)) {
	for j := range indexFanout {
		var ba, bb []*Topic
		if a != nil {
			ba = a.buckets[j]
		}
		if b != nil {
			bb = b.buckets[j]
		}
		if len(ba) == len(bb) && (len(ba) == 0 || &ba[0] == &bb[0]) {
			continue
		}
		for _, t := range ba {
			if u := findID(bb, t); u != t {
				changed(t, u)
			}
		}
		for _, u := range bb {
			if findID(ba, u) == nil {
				changed(nil, u)
			}
		}
	}
}

// findID returns the topic in bucket b with the same ID as t, or nil.
func findID(b []*Topic, t *Topic) *Topic {
	for _, u := range b {
		if u.ID == t.ID {
			return u
		}
	}
	return nil
}

// Resources lists resources of each type, sorted by key.
type Resources struct {
	Nodes      []Node
	Tenants    []*Tenant
	Namespaces []*Namespace
	Topics     []*Topic
	Caches     []*Cache
	Quotas     []*ClientQuota
	Policies   []*Policy
	Groupings  []*Grouping

	Users       []*User
	Logins      []*Login
	Revocations []*Revocation

	GroupConfigs []*GroupConfig
	Mirrors      []*Mirror
}

// DiffResources compares two images. put holds the resources that are new or replaced in the second, and removed
// holds those that exist only in the first. Like Diff, it compares resources by identity.
func DiffResources(from, to *Image) (put, removed Resources) {
	Diff(from, to, func(old, t *Topic) {
		if t == nil {
			removed.Topics = append(removed.Topics, old)
		} else {
			put.Topics = append(put.Topics, t)
		}
	})
	slices.SortFunc(put.Topics, (*Topic).compareKey)
	slices.SortFunc(removed.Topics, (*Topic).compareKey)
	put.Nodes, removed.Nodes = diffSorted(from.nodes, to.nodes,
		func(a, b Node) int { return cmp.Compare(a.Broker, b.Broker) })
	put.Tenants, removed.Tenants = diffSorted(from.tenants, to.tenants,
		func(a, b *Tenant) int { return cmp.Compare(a.Name, b.Name) })
	put.Namespaces, removed.Namespaces = diffSorted(from.namespaces, to.namespaces,
		func(a, b *Namespace) int { return compareNames(a.Tenant, b.Tenant, a.Name, b.Name) })
	if !slices.Equal(from.quotas, to.quotas) {
		put.Quotas, removed.Quotas = diffSorted(slices.Collect(from.EachQuota), slices.Collect(to.EachQuota),
			func(a, b *ClientQuota) int {
				return cmp.Or(cmp.Compare(a.Entity.Tenant, b.Entity.Tenant),
					compareQuotaNames(a.Entity.User, b.Entity.User), compareQuotaNames(a.Entity.Client, b.Entity.Client))
			})
	}
	put.Caches, removed.Caches = from.caches.diff(to.caches)
	put.Users, removed.Users = from.users.diff(to.users)
	put.Logins, removed.Logins = from.logins.diff(to.logins)
	put.Revocations, removed.Revocations = from.revocations.diff(to.revocations)
	put.GroupConfigs, removed.GroupConfigs = from.groupConfigs.diff(to.groupConfigs)
	put.Mirrors, removed.Mirrors = from.mirrors.diff(to.mirrors)
	put.Policies, removed.Policies = from.policies.diff(to.policies)
	put.Groupings, removed.Groupings = from.groupings.diff(to.groupings)
	return put, removed
}

// diffSorted compares two lists that are sorted by compareKey.
func diffSorted[T comparable](from, to []T, compareKey func(a, b T) int) (put, removed []T) {
	for len(from) > 0 && len(to) > 0 {
		if from[0] == to[0] {
			from, to = from[1:], to[1:]
			continue
		}
		switch c := compareKey(from[0], to[0]); {
		case c < 0:
			removed, from = append(removed, from[0]), from[1:]
		case c > 0:
			put, to = append(put, to[0]), to[1:]
		default:
			put, from, to = append(put, to[0]), from[1:], to[1:]
		}
	}
	return append(put, to...), append(removed, from...)
}
