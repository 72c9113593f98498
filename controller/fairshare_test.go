package controller

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/metadata/kafkaconfig"
)

// A tenant that uses seven eighths of a cluster-wide limit cannot grow further, but other tenants can.
func TestTenantFairShare(t *testing.T) {
	testutil.Slow(t)
	const wantKind = errcode.PolicyViolation
	stream := func(tenant string) metadata.Command {
		return metadata.CreateStreams{Streams: []metadata.NewStream{{
			TopicRef: metadata.TopicRef{ID: topicID(len(tenant)), Tenant: tenant, Namespace: "ns", Name: "more"},
			Shards:   1, ReplicationFactor: 1,
		}}}
	}
	rule := func(tenant string, i int) metadata.Policy {
		return metadata.Policy{
			Tenant: tenant, Subject: fmt.Sprintf("p:%05d", i), Object: "tenant:" + tenant, Action: "tenant.manage",
		}
	}
	cases := []struct {
		name   string
		fill   func(b *metadata.Builder) // gives tenant a seven eighths of the limit
		create func(tenant string) metadata.Command
	}{
		{
			"namespaces", func(b *metadata.Builder) {
				for i := b.Current().NamespaceCount(); i < metadata.MaxNamespaces/8*7; i++ {
					b.PutNamespace(metadata.Namespace{Tenant: "a", Name: fmt.Sprintf("n%06d", i)})
				}
			},
			func(tenant string) metadata.Command { return metadata.CreateNamespace{Tenant: tenant, Name: "more"} },
		},
		{
			"streams", func(b *metadata.Builder) {
				for i := range metadata.MaxTopics / 8 * 7 {
					_ = b.PutTopic(&metadata.Topic{
						ID: topicID(1000 + i), Tenant: "a", Namespace: "ns",
						Name: fmt.Sprintf("s%06d", i), Consistency: metadata.ConsistencyLeader,
					})
				}
			},
			func(tenant string) metadata.Command {
				return metadata.CreateTopics{Topics: []metadata.NewTopic{{
					ID: topicID(len(tenant)), Tenant: tenant, Namespace: "ns", Name: "more",
					Partitions: 1, ReplicationFactor: 1,
				}}}
			},
		},
		{
			"shards", func(b *metadata.Builder) {
				_ = b.PutTopic(&metadata.Topic{
					ID: topicID(1000), Tenant: "a", Namespace: "ns", Name: "s",
					Partitions: make([]metadata.Partition, metadata.MaxPartitions/8*7),
				})
			},
			stream,
		},
		{
			"configurations", func(b *metadata.Builder) {
				b.PutNamespace(metadata.Namespace{Tenant: "a", Name: "big"})
				addTopicWithLargeConfig(b, "a", strings.Repeat("x", (metadata.MaxOverrideBytes-metadata.MaxTopics*metadata.IncludedConfigBytes)/1024/8*7))
			},
			func(tenant string) metadata.Command {
				return metadata.CreateTopics{Topics: []metadata.NewTopic{{
					ID: topicID(len(tenant)), Tenant: tenant, Namespace: "ns", Name: "more",
					Partitions: 1, ReplicationFactor: 1, Overrides: map[string]string{
						"leader.replication.throttled.replicas": strings.Repeat("0:1,", 100) + "0:1",
					},
				}}}
			},
		},
		{
			"caches", func(b *metadata.Builder) {
				for i := range metadata.MaxCaches / 8 * 7 {
					b.PutCache(&metadata.Cache{
						ID: topicID(1000 + i), Tenant: "a", Namespace: "ns",
						Name: fmt.Sprintf("c%06d", i), Shards: 1, ReplicationFactor: 1,
					})
				}
			},
			func(tenant string) metadata.Command {
				return metadata.CreateResources{Caches: []metadata.NewCache{{
					TopicRef: metadata.TopicRef{ID: topicID(len(tenant)), Tenant: tenant, Namespace: "ns", Name: "more"},
					Shards:   1, ReplicationFactor: 1,
				}}}
			},
		},
		{
			"rules", func(b *metadata.Builder) {
				for i := 0; b.Current().RuleBytes() < metadata.MaxRuleBytes/8*7; i++ {
					b.PutGrouping(metadata.Grouping{
						Tenant: "a", User: fmt.Sprintf("%0*d", metadata.MaxSubjectLength, i),
						Role: strings.Repeat("r", 50_000),
					})
				}
			},
			func(tenant string) metadata.Command { return metadata.PutPolicy{Policy: rule(tenant, 1)} },
		},
	}
	for _, tt := range cases {
		t.Run(tt.name, func(t *testing.T) {
			s := newState(metadata.NewImage(nil))
			for _, cmd := range []metadata.Command{
				metadata.Bootstrap{ClusterID: "c", Tenant: "a", Namespace: "ns"},
				metadata.RegisterNode{ID: "n", KafkaHost: "h", KafkaPort: 1},
			} {
				if res := s.applyNext(cmd); res.Err != nil {
					t.Fatal(res.Err)
				}
			}
			b := metadata.NewBuilder(s.image)
			tt.fill(b)
			b.PutTenant(metadata.Tenant{Name: "other"})
			b.PutNamespace(metadata.Namespace{Tenant: "other", Name: "ns"})
			s = newState(b.Build(s.image.Version() + 1))
			guarded := func(tenant string, cmd metadata.Command) errcode.Kind {
				res := s.applyNext(metadata.Guarded{Tenant: tenant, Command: cmd})
				for _, item := range res.Items {
					if res.Err == nil {
						res.Err = item.Err
					}
				}
				return errcode.Of(res.Err)
			}
			had := EncodeSnapshot(s.image)
			if kind := guarded("a", tt.create("a")); kind != wantKind {
				t.Errorf("over fair share: %v, want PolicyViolation", kind)
			}
			b = metadata.NewBuilder(s.image)
			if now := EncodeSnapshot(b.Build(s.image.Version() - 1)); string(now) != string(had) {
				t.Error("a rejected command changed the metadata")
			}
			if kind := guarded("other", tt.create("other")); kind != errcode.OK {
				t.Errorf("the other tenant: %v", kind)
			}
			if res := s.applyNext(tt.create("a")); res.Err != nil || len(res.Items) > 0 && res.Items[0].Err != nil {
				t.Errorf("unguarded command: %+v", res)
			}
		})
	}
}

const testMetadataBytes = 256 << 20 / 10

// shareFixture is a controller whose metadata may use a tenth of 256 MiB.
type shareFixture struct {
	*testing.T
	s      *state
	topics int
}

func newShareFixture(t *testing.T, tenants ...string) *shareFixture {
	f := &shareFixture{T: t, s: &state{image: metadata.NewImage(nil), memory: budget.New(testMetadataBytes)}}
	f.must(metadata.FinalizeMetadataVersion{Version: metadata.MetadataLatest})
	f.must(metadata.RegisterNode{ID: "n", KafkaHost: "h", KafkaPort: 1})
	for _, name := range tenants {
		f.addTenant(name)
	}
	return f
}

func (f *shareFixture) addTenant(name string) {
	f.must(metadata.CreateTenant{Name: name})
	f.must(metadata.CreateNamespace{Tenant: name, Name: "ns"})
}

func (f *shareFixture) try(cmd metadata.Command) error {
	return commandOrFirstItemError(f.s.applyNext(cmd))
}

func (f *shareFixture) must(cmd metadata.Command) {
	f.Helper()
	if err := f.try(cmd); err != nil {
		f.Fatalf("%.200v: %v", cmd, err)
	}
}

// restart replaces the state with its snapshot, and checks that the holdings are the same.
func (f *shareFixture) restart() {
	f.Helper()
	m, err := DecodeSnapshot(EncodeSnapshot(f.s.image), nil)
	if err != nil {
		f.Fatal(err)
	}
	if diff := cmp.Diff(holdings(f.s.image), holdings(m)); diff != "" {
		f.Fatalf("holdings after a restart: %s", diff)
	}
	f.s.image = m
}

func holdings(m *metadata.Image) []*metadata.Holding {
	all, _ := metadata.DiffHoldings(metadata.NewImage(nil), m)
	return all
}

func as(caller metadata.Guarded, cmd metadata.Command) metadata.Command {
	caller.Command = cmd
	return caller
}

func (f *shareFixture) newTopic(caller metadata.Guarded, partitions int) metadata.Command {
	f.topics++
	return as(caller, metadata.CreateTopics{Topics: []metadata.NewTopic{{
		ID: topicID(f.topics), Tenant: caller.Tenant, Namespace: "ns", Name: fmt.Sprint("t", f.topics),
		Partitions: int32(partitions), ReplicationFactor: 1, KafkaSemantics: true,
	}}})
}

// fill creates topics until not even one partition is admitted. It returns the last error.
func (f *shareFixture) fill(caller metadata.Guarded) (err error) {
	for size := 1 << 14; size > 0; {
		if err = f.try(f.newTopic(caller, size)); err != nil {
			size /= 2
		}
	}
	return err
}

var (
	greedy    = metadata.Guarded{Tenant: "a", User: "greedy"}
	colleague = metadata.Guarded{Tenant: "a", User: "colleague"}
	neighbour = metadata.Guarded{Tenant: "b", User: "greedy"}
	operator  = metadata.Guarded{Tenant: "a", User: "admin", Operator: true}
)

func TestShareOfMetadataMemory(t *testing.T) {
	for _, tt := range []struct {
		name    string
		tenants []string
		caller  metadata.Guarded
		percent int64
		holder  string
	}{
		{"user", []string{"a", "b"}, greedy, 71, `user "greedy" of tenant a`},
		{"user of the only tenant", []string{"a"}, greedy, 71, `user "greedy" of tenant a`},
		{"anonymous", []string{"a", "b"}, metadata.Guarded{Tenant: "a"}, 82, "tenant a"},
		{"anonymous in the only tenant", []string{"a"}, metadata.Guarded{Tenant: "a"}, 82, "tenant a"},
		{"operator", []string{"a", "b"}, operator, 99, "the cluster"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			f := newShareFixture(t, tt.tenants...)
			err := f.fill(tt.caller)
			if errcode.Of(err) != errcode.PolicyViolation || !strings.HasPrefix(err.Error(), tt.holder+" would use") {
				t.Errorf("got %v, want a PolicyViolation that names %s", err, tt.holder)
			}
			if got := f.s.image.Footprint()[metadata.MemoryBytes] * 100 / testMetadataBytes; got != tt.percent {
				t.Errorf("the caller got %d%%, want %d%%", got, tt.percent)
			}
		})
	}
}

// Each kind of resource is charged to its creator, also after a restart, and deleting the tenant releases all of it.
func TestOneUserCannotExhaustMetadata(t *testing.T) {
	testutil.SlowWithRace(t)
	long := func(i int) string { return fmt.Sprintf("%01000d", i) }
	for name, create := range map[string]func(tenant string, i int) metadata.Command{
		"namespaces": func(tenant string, i int) metadata.Command {
			return metadata.CreateNamespace{Tenant: tenant, Name: fmt.Sprint("n", i)}
		},
		"streams": func(tenant string, i int) metadata.Command {
			return metadata.CreateStreams{Streams: []metadata.NewStream{{
				TopicRef: metadata.TopicRef{ID: topicID(i), Tenant: tenant, Namespace: "ns", Name: fmt.Sprint("s", i)},
				Shards:   8, ReplicationFactor: 1,
			}}}
		},
		"caches": func(tenant string, i int) metadata.Command {
			return metadata.CreateResources{Caches: []metadata.NewCache{{
				TopicRef: metadata.TopicRef{ID: topicID(i), Tenant: tenant, Namespace: "ns", Name: fmt.Sprint("c", i)},
				Shards:   8, ReplicationFactor: 1,
			}}}
		},
		"client quotas": func(tenant string, i int) metadata.Command {
			return metadata.SetClientQuotas{Changes: []metadata.QuotaChange{{
				Entity: metadata.QuotaEntity{Tenant: tenant, User: metadata.QuotaName{Kind: metadata.QuotaNamed, Name: long(i)}},
				Rates:  []metadata.RateChange{{Rate: metadata.ProducerByteRate, Value: 1}},
			}}}
		},
		"group configs": func(tenant string, i int) metadata.Command {
			return metadata.SetGroupConfig{Tenant: tenant, Group: long(i), Changes: []kafkaconfig.ConfigChange{
				{Name: "consumer.session.timeout.ms", Value: "60000"},
			}}
		},
		"policies": func(tenant string, i int) metadata.Command {
			return metadata.PutPolicy{Policy: metadata.Policy{
				Tenant: tenant, Subject: long(i), Object: "tenant:" + tenant, Action: "tenant.manage",
			}}
		},
		"groupings": func(tenant string, i int) metadata.Command {
			return metadata.PutGrouping{Grouping: metadata.Grouping{Tenant: tenant, User: long(i), Role: "r"}}
		},
		"users": func(tenant string, i int) metadata.Command {
			return metadata.CreateUser{User: metadata.User{Tenant: tenant, Name: fmt.Sprint("u", i)}}
		},
		"revocations": func(tenant string, i int) metadata.Command {
			return metadata.RevokePrincipal{Revocation: metadata.Revocation{Tenant: tenant, Principal: long(i)}}
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := newShareFixture(t, "a", "b")
			f.s.memory = budget.New(1 << 20)
			for _, tenant := range []string{"a", "b"} {
				f.must(metadata.PutIssuer{Tenant: tenant, Issuer: metadata.Issuer{URL: "i"}})
			}
			i := 1
			for i < 1000 && f.try(as(greedy, create("a", i))) == nil {
				i++
			}
			f.restart()
			if err := f.try(as(greedy, create("a", i))); i == 1 || errcode.Of(err) != errcode.PolicyViolation {
				t.Fatalf("after %d creations: %v, want PolicyViolation", i-1, err)
			}
			f.must(as(colleague, create("a", i+1)))
			f.must(as(neighbour, create("b", i+2)))
			f.must(metadata.DeleteTenant{Name: "a"})
			f.must(metadata.DeleteTenant{Name: "b"})
			if left := holdings(f.s.image); len(left) > 0 || f.s.image.Footprint() != (metadata.Footprint{}) {
				t.Errorf("%d holdings and %v remain", len(left), f.s.image.Footprint())
			}
		})
	}
}

func TestOneUserCannotExhaustTheTenantsPolicies(t *testing.T) {
	testutil.Slow(t)
	f := newShareFixture(t, "a")
	policy := func(i int) metadata.Command {
		return metadata.PutPolicy{Policy: metadata.Policy{
			Tenant: "a", Subject: fmt.Sprint(i), Object: "tenant:a", Action: "tenant.manage",
		}}
	}
	i := 0
	for f.try(as(greedy, policy(i))) == nil {
		i++
	}
	f.must(as(colleague, policy(i)))
}

func TestUserOfTheOnlyTenantLeavesCapacityForASecond(t *testing.T) {
	f := newShareFixture(t, "a")
	_ = f.fill(greedy)
	f.addTenant("b")
	f.must(f.newTopic(neighbour, 1000))
	f.must(f.newTopic(colleague, 100))
}

func TestDeletingATopicFreesTheShare(t *testing.T) {
	f := newShareFixture(t, "a", "b")
	f.must(f.newTopic(greedy, 100))
	_ = f.fill(greedy)
	f.must(as(greedy, metadata.SetTopicConfigs{Topics: []metadata.TopicConfigChange{{
		Topic: metadata.TopicRef{ID: topicID(1)}, Changes: []kafkaconfig.ConfigChange{{Name: "retention.ms", Value: "1"}},
	}}}))
	f.must(as(greedy, metadata.DeleteTopics{Topics: []metadata.TopicRef{{ID: topicID(1)}}}))
	f.must(f.newTopic(greedy, 100))
}

func TestAddedPartitionsAreNotChargedToTheTopicsCreator(t *testing.T) {
	f := newShareFixture(t, "a", "b")
	f.must(f.newTopic(colleague, 1))
	grow := func(count int32) metadata.Command {
		return as(greedy, metadata.CreatePartitions{Topics: []metadata.NewPartitions{
			{Topic: metadata.TopicRef{ID: topicID(1)}, Count: count},
		}})
	}
	if err := f.try(grow(10_000)); errcode.Of(err) != errcode.PolicyViolation {
		t.Errorf("beyond the share: %v, want PolicyViolation", err)
	}
	f.must(grow(9000))
	f.must(f.newTopic(colleague, 1000))
}

func TestFullMetadataAdmitsOperatorsAndSystemTopics(t *testing.T) {
	f := newShareFixture(t, "a", "b")
	f.must(as(greedy, metadata.CreateResources{Caches: []metadata.NewCache{{
		TopicRef: metadata.TopicRef{ID: topicID(9999), Tenant: "a", Namespace: "ns", Name: "c"}, Shards: 8, ReplicationFactor: 1,
	}}}))
	_ = f.fill(operator)
	f.s.memory = budget.New(testMetadataBytes / 2)
	f.must(as(operator, metadata.CreateUser{User: metadata.User{Tenant: "b", Name: "u"}, Roles: []string{"r"}}))
	f.must(as(neighbour, metadata.RevokePrincipal{Revocation: metadata.Revocation{Tenant: "b", Principal: "user:u"}}))
	f.must(as(colleague, metadata.PlaceCache{Tenant: "a", Namespace: "ns", Name: "c"}))
	f.must(metadata.CreateTopics{Topics: []metadata.NewTopic{metadata.TransactionsTopic()}})
	f.restart()
}

func TestControllerLimitsMetadataToItsBudget(t *testing.T) {
	c := openController(t)
	c.memory = budget.New(1 << 20)
	for _, dryRun := range []bool{true, false} {
		small, large := newTestTopic(1, "small"), newTestTopic(2, "large")
		large.Partitions = 1000
		cmd := metadata.CreateTopics{Topics: []metadata.NewTopic{large, small}, ValidateOnly: dryRun}
		res, err := c.Propose(t.Context(), metadata.Guarded{Tenant: "default", Command: cmd})
		if err != nil || len(res.Items) != 2 || errcode.Of(res.Items[0].Err) != errcode.PolicyViolation ||
			res.Items[1].Err != nil {
			t.Errorf("dry run %t: got %+v, %v; want only the large topic rejected", dryRun, res, err)
		}
	}
}
