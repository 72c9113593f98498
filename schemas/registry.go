package schemas

import (
	"iter"
	"math"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/sorted"
)

// registry is the committed state of one tenant.
type registry struct {
	records sorted.Map[key, entry]
	// index holds, for each of a record's search terms, the term followed by the record's key.
	index    sorted.Set[key]
	revision ids.Offset // one more than the offset of the last record
	bytes    int64
}

func newRegistry() *registry {
	return &registry{records: sorted.NewMap[key, entry](), index: sorted.NewSet[key]()}
}

// entry is a record and the memory that is charged for it.
type entry struct {
	*value
	account *budget.Budget
	bytes   int64
}

// The search terms. None is a prefix of another.
func byID(id int32) key           { return "i" + numberKey(id) }
func byGUID(guid string) key      { return "g" + key(guid) + "\x00" }
func byDigest(d []byte) key       { return "d" + key(d) }
func byNormalDigest(d []byte) key { return "n" + key(d) }
func byReference(version key) key { return "r" + version }

const withVersion1Digests key = "1"

func searchTerms(k key, v *value) (terms []key) {
	switch kind(k[0]) {
	case kindVersion:
		terms = []key{byID(v.ID)}
	case kindSchema:
		terms = []key{byGUID(v.Schema.guid()), byDigest(v.Schema.Digest), byNormalDigest(v.Schema.NormalDigest)}
		if v.Schema.hasVersion1Digests() {
			terms = append(terms, withVersion1Digests)
		}
		if len(v.Schema.OriginalReferences) > 0 { // a client may look up the schema as it has fetched it
			terms = append(terms, byGUID(guidOf(v.Schema.Text, v.Schema.References)))
		}
		for _, ref := range v.Schema.References {
			terms = append(terms, byReference(versionKey(ref.Subject, ref.Version)))
		}
	case kindLevel, kindMode, kindLastID, kindNormalize:
	}
	return terms
}

// memoryOf estimates the memory of a record and its index entries in bytes. It ignores the fields that an update
// changes, so that a full registry still accepts deletes.
func memoryOf(k key, v *value) int64 {
	const overhead = 256
	if v == nil {
		return 0
	}
	n := overhead + 2*len(k)
	if s := v.Schema; s != nil {
		n += 2*overhead + len(s.Text) + len(s.ParseError)
		for _, ref := range slices.Concat(s.References, s.OriginalReferences) {
			n += overhead + len(ref.Name) + 2*len(ref.Subject)
		}
	}
	return int64(n)
}

// set replaces a record and charges it to account, or deletes it if v is nil.
func (r *registry) set(k key, v *value, account *budget.Budget) {
	if old, ok := r.records.Delete(k); ok {
		old.account.Release(old.bytes)
		r.bytes -= old.bytes
		for _, term := range searchTerms(k, old.value) {
			r.index.Delete(term + k)
		}
	}
	if v == nil {
		return
	}
	e := entry{v, account, memoryOf(k, v)}
	account.Charge(e.bytes)
	r.bytes += e.bytes
	r.records.Set(k, e)
	for _, term := range searchTerms(k, v) {
		r.index.Insert(term + k)
	}
}

// snapshot returns a copy in constant time, because the trees are copy-on-write.
func (r *registry) snapshot() *registry {
	return &registry{
		records: sorted.CloneMap(r.records), index: sorted.CloneSet(r.index), revision: r.revision, bytes: r.bytes,
	}
}

// get returns a record's value, or nil.
func (r *registry) get(k key) *value {
	e, _ := r.records.Get(k)
	return e.value
}

// search iterates in order over the keys of the records that have a search term.
func (r *registry) search(term key) iter.Seq[key] {
	return func(yield func(key) bool) {
		r.index.Ascend(term, func(k key) bool { return strings.HasPrefix(string(k), string(term)) && yield(k[len(term):]) })
	}
}

// has reports whether any record has a search term.
func (r *registry) has(term key) bool {
	for range r.search(term) {
		return true
	}
	return false
}

// version is a version of a subject.
type version struct {
	key
	*value
}

// versions returns the versions whose keys have a prefix, ordered by subject and number. It omits archived ones.
func (r *registry) versions(prefix key, withDeleted bool) []version {
	return r.selectVersions(prefix, func(v *value) bool { return !v.Archived && (withDeleted || !v.Deleted) })
}

// storedVersions is like versions, but includes the soft-deleted and the archived ones.
func (r *registry) storedVersions(prefix key) []version {
	return r.selectVersions(prefix, func(*value) bool { return true })
}

func (r *registry) selectVersions(prefix key, selects func(*value) bool) (list []version) {
	r.records.Ascend(prefix, func(k key, e entry) bool {
		match := strings.HasPrefix(string(k), string(prefix))
		if match && selects(e.value) {
			list = append(list, version{k, e.value})
		}
		return match
	})
	return list
}

// uses iterates over the versions that have an ID.
func (r *registry) uses(id int32, withDeleted bool) iter.Seq[version] {
	return func(yield func(version) bool) {
		for k := range r.search(byID(id)) {
			if v := r.get(k); (withDeleted || !v.Deleted) && !yield(version{k, v}) {
				return
			}
		}
	}
}

// schemaOf returns the schema of a version. It fails only if a repair of the log has removed records.
func (r *registry) schemaOf(v version) (*schema, error) {
	if stored := r.get(schemaKey(v.ID)); stored != nil {
		return stored.Schema, nil
	}
	return nil, newError(codeInternal, "schema %d is missing from the log: import it again, or delete its versions", v.ID)
}

// lastID returns the highest ID so far.
func (r *registry) lastID() int32 {
	if v := r.get(lastIDKey); v != nil {
		return v.ID
	}
	return 0
}

// skippedIn returns value.SkippedIn.
func (r *registry) skippedIn() string {
	if v := r.get(lastIDKey); v != nil {
		return v.SkippedIn
	}
	return ""
}

// idAfter returns the ID for a new schema, if those up to last may have been used.
func (r *registry) idAfter(last int32) int32 {
	if last < math.MaxInt32 {
		return last + 1
	}
	// An import has taken the highest ID. The registry does not know which lower ones it has deleted permanently, and
	// clients may have cached those. A random one out of a billion is very unlikely to be among them.
	const lowest = 1 << 30
	for {
		if id := lowest + rand.Int32N(math.MaxInt32-lowest); r.get(schemaKey(id)) == nil { //nolint:gosec // not a secret
			return id
		}
	}
}
