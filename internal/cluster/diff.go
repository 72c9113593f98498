package cluster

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
