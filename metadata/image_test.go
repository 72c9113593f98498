package metadata

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
)

func testTopicID(n int) ids.TopicID {
	var t ids.TopicID
	binary.BigEndian.PutUint64(t[8:], uint64(n))
	return t
}

func putTestTopic(t testing.TB, b *Builder, n int) *Topic {
	t.Helper()
	topic := &Topic{
		ID: testTopicID(n), Tenant: "default", Namespace: "default",
		Name: fmt.Sprintf("t%06d", n), Partitions: make([]Partition, 1),
	}
	if err := b.PutTopic(topic); err != nil {
		t.Fatal(err)
	}
	return topic
}

// This test applies random changes and compares lookups, listings and Diff with a map. Older versions must remain
// unchanged.
func TestImageAgainstModel(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	type version struct {
		m     *Image
		model map[int]*Topic
	}
	versions := []version{{NewImage(nil), map[int]*Topic{}}}
	for v := range 200 {
		last := versions[len(versions)-1]
		b := NewBuilder(last.m)
		model := make(map[int]*Topic, len(last.model))
		for k, t := range last.model {
			model[k] = t
		}
		for range rng.IntN(30) {
			n := rng.IntN(400)
			switch existing := model[n]; {
			case existing == nil:
				model[n] = putTestTopic(t, b, n)
			case rng.IntN(2) == 0:
				b.DeleteTopic(existing)
				delete(model, n)
			default:
				c := existing.Clone()
				c.Partitions = append(slices.Clone(c.Partitions), Partition{})
				if err := b.PutTopic(c); err != nil {
					t.Fatal(err)
				}
				model[n] = c
			}
		}
		versions = append(versions, version{b.Build(uint64(v + 1)), model})
	}
	for i, v := range versions {
		checkImage(t, v.m, v.model)
		from := versions[max(0, i-rng.IntN(5))]
		got := map[ids.TopicID][2]*Topic{}
		Diff(from.m, v.m, func(a, b *Topic) {
			k := a
			if k == nil {
				k = b
			}
			if _, duplicate := got[k.ID]; duplicate {
				t.Errorf("Diff called twice for %s", k.ID)
			}
			got[k.ID] = [2]*Topic{a, b}
		})
		for n := range 400 {
			a, b := from.model[n], v.model[n]
			if pair := got[testTopicID(n)]; a != b && pair != [2]*Topic{a, b} {
				t.Errorf("Diff of topic %d: got %v, want %v %v", n, pair, a, b)
			}
			if _, called := got[testTopicID(n)]; a == b && called {
				t.Errorf("Diff reports topic %d, which did not change", n)
			}
		}
	}
}

func checkImage(t *testing.T, m *Image, model map[int]*Topic) {
	t.Helper()
	partitions := 0
	for n := range 400 {
		want := model[n]
		if got := m.TopicByID(testTopicID(n)); got != want {
			t.Fatalf("version %d: TopicByID(%d) = %p, want %p", m.Version(), n, got, want)
		}
		if got := m.Topic("default", "default", fmt.Sprintf("t%06d", n)); got != want {
			t.Fatalf("version %d: Topic(%d) = %p, want %p", m.Version(), n, got, want)
		}
		if want != nil {
			partitions += len(want.Partitions)
		}
	}
	if m.TopicCount() != len(model) || m.PartitionCount() != partitions {
		t.Fatalf("version %d: counts %d, %d, want %d, %d",
			m.Version(), m.TopicCount(), m.PartitionCount(), len(model), partitions)
	}
	var names []string
	m.TopicsOf("default", func(topic *Topic) bool { names = append(names, topic.Name); return true })
	if len(names) != len(model) || !slices.IsSorted(names) {
		t.Fatalf("version %d: listing of %d names, sorted %t, want %d",
			m.Version(), len(names), slices.IsSorted(names), len(model))
	}
}

func TestTopicsOfFiltersByTenant(t *testing.T) {
	b := NewBuilder(NewImage(nil))
	for i, tenant := range []string{"b", "a", "c", "b"} {
		if err := b.PutTopic(&Topic{ID: testTopicID(i + 1), Tenant: tenant, Namespace: "n", Name: fmt.Sprint("t", i)}); err != nil {
			t.Fatal(err)
		}
	}
	m := b.Build(1)
	for tenant, want := range map[string]int{"a": 1, "b": 2, "c": 1, "": 0, "bb": 0, "d": 0} {
		got := 0
		m.TopicsOf(tenant, func(topic *Topic) bool {
			if topic.Tenant != tenant {
				t.Errorf("TopicsOf(%q) yielded a topic of tenant %q", tenant, topic.Tenant)
			}
			got++
			return true
		})
		if got != want {
			t.Errorf("TopicsOf(%q) yielded %d topics, want %d", tenant, got, want)
		}
	}
}

func TestNodeTenantAndNamespaceLookups(t *testing.T) {
	b := NewBuilder(NewImage(nil))
	b.PutNode(Node{ID: "n2", Broker: 2, Live: true})
	b.PutNode(Node{ID: "n1", Broker: 1})
	b.PutTenant(Tenant{Name: "t"})
	b.PutNamespace(Namespace{Tenant: "t", Name: "b"})
	b.PutNamespace(Namespace{Tenant: "t", Name: "a"})
	b.PutNamespace(Namespace{Tenant: "t", Name: "a"})
	b.PutNamespace(Namespace{Tenant: "s", Name: "z"})
	m := b.Build(1)
	if n, ok := m.NodeByID("n1"); !ok || n.Broker != 1 {
		t.Errorf("NodeByID(n1) = %v, %t", n, ok)
	}
	if _, ok := m.Node(3); ok {
		t.Error("Node(3) exists")
	}
	if got := m.Namespaces("t"); len(got) != 2 || got[0].Name != "a" || got[1].Name != "b" {
		t.Errorf("Namespaces(t) = %v", got)
	}
	if m.Namespace("t", "z") != nil || m.Namespace("s", "z") == nil || m.Tenant("t") == nil || m.Tenant("u") != nil {
		t.Error("wrong result from a tenant or namespace lookup")
	}
}

func BenchmarkAddOneAmongTenThousand(b *testing.B) {
	build := NewBuilder(NewImage(nil))
	for n := range 10_000 {
		_ = build.PutTopic(&Topic{
			ID: testTopicID(n), Tenant: "default", Namespace: "default", Name: fmt.Sprint("t", n),
		})
	}
	m := build.Build(1)
	b.ReportAllocs()
	for b.Loop() {
		next := NewBuilder(m)
		_ = next.PutTopic(&Topic{ID: testTopicID(10_001), Tenant: "default", Namespace: "default", Name: "new"})
		next.Build(2)
	}
}

func BenchmarkTopicByName(b *testing.B) {
	build := NewBuilder(NewImage(nil))
	for n := range 10_000 {
		_ = build.PutTopic(&Topic{
			ID: testTopicID(n), Tenant: "default", Namespace: "default", Name: fmt.Sprint("t", n),
		})
	}
	m := build.Build(1)
	b.ReportAllocs()
	for b.Loop() {
		m.Topic("default", "default", "t777")
	}
}

// This test adds and removes random topics and compares full and partial listings of every version with a sorted
// slice.
func TestSortedTopicsAgainstModel(t *testing.T) {
	testutil.SlowWithRace(t)
	rng := rand.New(rand.NewPCG(3, 4))
	type version struct {
		m    *Image
		want []topicKey
	}
	m := NewImage(nil)
	var versions []version
	created := 0
	for range 120 {
		b := NewBuilder(m)
		for range rng.IntN(200) {
			k := topicKey{
				fmt.Sprint("t", rng.IntN(3)), fmt.Sprint("n", rng.IntN(3)), fmt.Sprintf("s%04d", rng.IntN(700)),
			}
			if existing := b.Current().Topic(k.tenant, k.namespace, k.name); existing != nil {
				b.DeleteTopic(existing)
				continue
			}
			created++
			if err := b.PutTopic(&Topic{ID: testTopicID(created), Tenant: k.tenant, Namespace: k.namespace, Name: k.name}); err != nil {
				t.Fatal(err)
			}
		}
		m = b.Build(m.Version() + 1)
		var want []topicKey
		m.EachTopic(func(t *Topic) bool { want = append(want, keyOf(t)); return true })
		slices.SortFunc(want, compareKeys)
		versions = append(versions, version{m, want})
	}
	for _, v := range versions {
		var got []topicKey
		for _, topic := range v.m.SortedTopics() {
			got = append(got, keyOf(topic))
		}
		if !slices.Equal(got, v.want) {
			t.Fatalf("version %d: listing of %d topics differs from the model's %d",
				v.m.Version(), len(got), len(v.want))
		}
		for range 20 {
			after := topicKey{
				fmt.Sprint("t", rng.IntN(4)), fmt.Sprint("n", rng.IntN(4)), fmt.Sprintf("s%04d", rng.IntN(700)),
			}
			i, found := slices.BinarySearchFunc(v.want, after, compareKeys)
			if found {
				i++
			}
			want := v.want[i:min(i+3, len(v.want))]
			got = nil
			v.m.TopicsAfter(after.tenant, after.namespace, after.name, func(topic *Topic) bool {
				got = append(got, keyOf(topic))
				return len(got) < 3
			})
			if !slices.Equal(got, want) {
				t.Errorf("TopicsAfter(%v) = %v, want %v", after, got, want)
			}
		}
	}
}

// topicKey is the sort key of a topic.
type topicKey struct{ tenant, namespace, name string }

func keyOf(t *Topic) topicKey { return topicKey{t.Tenant, t.Namespace, t.Name} }

func compareKeys(a, b topicKey) int {
	return compareNames(a.tenant, b.tenant, a.namespace, b.namespace, a.name, b.name)
}

// BenchmarkPutTopicAmongMany measures creating a topic and then listing one page in a large cluster.
func BenchmarkPutTopicAmongMany(b *testing.B) {
	for _, n := range []int{1000, 10_000, 100_000} {
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			build := NewBuilder(NewImage(nil))
			for i := range n {
				putTestTopic(b, build, i)
			}
			m := build.Build(1)
			b.ReportAllocs()
			for i := 0; b.Loop(); i++ {
				next := NewBuilder(m)
				putTestTopic(b, next, n+i)
				left := 100
				next.Build(2).TopicsOf("default", func(*Topic) bool { left--; return left > 0 })
			}
		})
	}
}

// BenchmarkLookups measures the lookups that use a sortedSet, among 10,000 resources of each type.
func BenchmarkLookups(b *testing.B) {
	builder := NewBuilder(NewImage(nil))
	for i := range 10_000 {
		name := fmt.Sprintf("%05d", i)
		builder.PutCache(&Cache{Tenant: "t", Namespace: "n", Name: name})
		builder.PutUser(&User{Tenant: "t", Name: name})
		builder.PutPolicy(Policy{Tenant: "t", Subject: name})
		putTestTopic(b, builder, i)
	}
	m := builder.Build(1)
	for name, lookUp := range map[string]func() bool{
		"cache":    func() bool { return m.Cache("t", "n", "05000") != nil },
		"user":     func() bool { return m.User("t", "05000") != nil },
		"topic":    func() bool { return m.Topic("default", "default", "t005000") != nil },
		"policies": func() bool { return len(slices.Collect(m.PoliciesOf("t", "05000"))) == 1 },
	} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				if !lookUp() {
					b.Fatal("not found")
				}
			}
		})
	}
}
