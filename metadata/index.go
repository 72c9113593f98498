package metadata

import (
	"hash/maphash"

	"github.com/felixlog/felix/internal/ids"
)

// topicIndex is a copy-on-write hash trie of topics, with two 64-way levels above small buckets. Versions share
// unchanged nodes. Changing one topic copies about 2 KB regardless of the index size. A builder marks the nodes it
// has copied, so it copies each at most once.
//
// Buckets are copied on every change. They stay small even with 100,000 topics.
type topicIndex struct {
	root *indexRoot
	n    int
}

const indexFanout = 64

type indexRoot struct {
	owner    *owner // the builder that may modify this node in place
	children [indexFanout]*indexLeaf
}

type indexLeaf struct {
	owner   *owner
	buckets [indexFanout][]*Topic
}

// owner identifies a Builder, to mark the copy-on-write data that it may modify in place. It has nonzero size so that
// each pointer is unique.
type owner struct{ _ byte }

// hashSeed is random to prevent hash flooding. All images in a process share it, so that Diff can compare them bucket
// by bucket.
var hashSeed = maphash.MakeSeed()

func hashName(tenant, namespace, name string) uint64 {
	var h maphash.Hash
	h.SetSeed(hashSeed)
	_, _ = h.WriteString(tenant)
	_ = h.WriteByte(0)
	_, _ = h.WriteString(namespace)
	_ = h.WriteByte(0)
	_, _ = h.WriteString(name)
	return h.Sum64()
}

func hashID(id ids.TopicID) uint64 { return maphash.Bytes(hashSeed, id[:]) }

// indexPath returns the root and leaf positions for hash h.
func indexPath(h uint64) (i, j int) {
	return int(h>>58) & (indexFanout - 1), int(h>>52) & (indexFanout - 1)
}

// bucket returns the topics in the bucket for hash h. The caller must compare names or IDs.
func (x *topicIndex) bucket(h uint64) []*Topic {
	if x.root == nil {
		return nil
	}
	i, j := indexPath(h)
	leaf := x.root.children[i]
	if leaf == nil {
		return nil
	}
	return leaf.buckets[j]
}

// mutableBucket returns a pointer to the bucket for h, first copying any nodes on its path that o does not own.
func (x *topicIndex) mutableBucket(o *owner, h uint64) *[]*Topic {
	switch {
	case x.root == nil:
		x.root = &indexRoot{owner: o}
	case x.root.owner != o:
		root := *x.root
		root.owner = o
		x.root = &root
	}
	i, j := indexPath(h)
	leaf := x.root.children[i]
	switch {
	case leaf == nil:
		leaf = &indexLeaf{owner: o}
	case leaf.owner != o:
		c := *leaf
		c.owner = o
		leaf = &c
	}
	x.root.children[i] = leaf
	return &leaf.buckets[j]
}

// replace replaces old with t in the bucket for h. A nil old inserts, and a nil t deletes.
func (x *topicIndex) replace(o *owner, h uint64, old, t *Topic) {
	b := x.mutableBucket(o, h)
	next := make([]*Topic, 0, len(*b)+1)
	for _, existing := range *b {
		if existing != old {
			next = append(next, existing)
		}
	}
	if t != nil {
		next = append(next, t)
	}
	x.n += len(next) - len(*b)
	if len(next) == 0 {
		next = nil
	}
	*b = next
}

// each calls f for every topic, in no particular order, until f returns false.
func (x *topicIndex) each(f func(*Topic) bool) {
	if x.root == nil {
		return
	}
	for _, leaf := range x.root.children {
		if leaf == nil {
			continue
		}
		for _, b := range leaf.buckets {
			for _, t := range b {
				if !f(t) {
					return
				}
			}
		}
	}
}
