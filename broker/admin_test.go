package broker

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/controller/storetest"
	"github.com/felixlog/felix/internal/buf"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/journal"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/metadata/kafkaconfig"
)

// adminFixture is a broker connected to a real controller with an in-memory store.
type adminFixture struct {
	b     *Broker
	store *storetest.Memory
	admin *Caller // has all permissions in the default tenant
}

func newAdminFixture(t *testing.T, change func(*Options)) *adminFixture {
	t.Helper()
	f := &adminFixture{admin: &Caller{Tenant: "default"}}
	meta, err := controller.Open(t.Context(), controller.Options{Store: func(ctx context.Context, m controller.Machine,
		first [][]byte,
	) (controller.Store, error) {
		st, err := storetest.OpenMemory(ctx, m, first)
		f.store = st.(*storetest.Memory)
		return st, err
	}})
	if err != nil {
		t.Fatal(err)
	}
	res, err := meta.Propose(t.Context(), metadata.RegisterNode{ID: "n", KafkaHost: "127.0.0.1", KafkaPort: 9092})
	if err != nil || res.Err != nil {
		t.Fatal(err, res.Err)
	}
	fs := vfstest.NewMem()
	j, err := journal.Open(fs, "data/journal", journal.Options{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = j.Close() })
	opts := Options{
		Metadata: meta, Self: res.Node.Broker, Dir: "data/shards", AutoCreateNamespaces: true, DefaultPartitions: 4,
		Shared: &log.Shared{FS: fs, Journal: j, Pool: buf.NewPool(1 << 20), Syncer: log.NewSyncer(log.SyncNone, 0, 0)},
	}
	if change != nil {
		change(&opts)
	}
	if f.b, err = New(opts); err != nil {
		t.Fatal(err)
	}
	return f
}

// execute commits a command without the broker.
func (f *adminFixture) execute(t *testing.T, cmd metadata.Command) {
	t.Helper()
	res, err := f.b.opts.Metadata.Propose(t.Context(), cmd)
	err = errors.Join(err, res.Err)
	for _, item := range res.Items {
		err = errors.Join(err, item.Err)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// createTopic creates a topic with the broker's defaults in the default tenant.
func (f *adminFixture) createTopic(t *testing.T, name string) *metadata.Topic {
	t.Helper()
	if err := f.b.Admin().CreateTopic(t.Context(), f.admin, "default", name); err != nil {
		t.Fatal(err)
	}
	return f.b.Image().Topic("default", "default", name)
}

// createCache creates a cache in the default tenant.
func (f *adminFixture) createCache(t *testing.T, name string) *metadata.Cache {
	t.Helper()
	f.execute(t, metadata.CreateResources{Caches: []metadata.NewCache{{
		TopicRef: metadata.TopicRef{ID: ids.NewTopicID(), Tenant: "default", Namespace: "default", Name: name},
		Shards:   1, ReplicationFactor: 1,
	}}})
	return f.b.Image().Cache("default", "default", name)
}

// permissionSet holds a caller's permissions, keyed by "action namespace/stream".
type permissionSet map[string]bool

func (r permissionSet) Allowed(a Action, namespace, stream string) bool {
	has := func(action string) bool { return r[action+" "+namespace+"/"+stream] }
	switch a {
	case TopicCreate, TopicDelete, TopicAlter, TopicAlterConfigs:
		return has("stream.manage")
	case TopicDescribe:
		return has("stream.manage") || has("stream.subscribe")
	default:
		return has(a.String())
	}
}

func kinds(results []TopicResult) []errcode.Kind {
	out := make([]errcode.Kind, len(results))
	for i, r := range results {
		out[i] = errcode.Of(r.Err)
	}
	return out
}

func wantKinds(t *testing.T, desc string, results []TopicResult, want ...errcode.Kind) {
	t.Helper()
	if got := kinds(results); !cmp.Equal(got, want) {
		t.Errorf("%s: %v, want %v", desc, got, want)
		for _, r := range results {
			t.Log(r.Err)
		}
	}
}

func TestCreateTopics(t *testing.T) {
	f := newAdminFixture(t, nil)
	list := []NewTopic{
		{Namespace: "default", Stream: "defaults", Partitions: -1, ReplicationFactor: -1},
		{
			Namespace: "ns", Stream: "counted", Partitions: 2, ReplicationFactor: 1,
			Configs: map[string]string{"cleanup.policy": "compact"},
		},
		{Namespace: "ns", Stream: "placed", Assignment: [][]ids.BrokerID{{1}, {1}, {1}}},
		{Namespace: "ns", Stream: "too.replicated", Partitions: 1, ReplicationFactor: 2},
		{Namespace: "ns", Stream: "counted", Partitions: 2, ReplicationFactor: 1},
	}
	want := []errcode.Kind{errcode.OK, errcode.OK, errcode.OK, errcode.InvalidReplicationFactor, errcode.TopicExists}
	dry := f.b.Admin().CreateTopics(t.Context(), f.admin, list, true)
	wantKinds(t, "validate only", dry, want...)
	if f.b.Image().TopicCount() != 0 || f.b.Image().Namespace("default", "ns") != nil {
		t.Error("validateOnly created a topic or namespace")
	}
	if len(dry[0].Topic.Partitions) != 4 {
		t.Errorf("validated topic has %d partitions, want 4", len(dry[0].Topic.Partitions))
	}
	wantKinds(t, "create", f.b.Admin().CreateTopics(t.Context(), f.admin, list, false), want...)
	for name, partitions := range map[string]int{"counted": 2, "placed": 3} {
		topic := f.b.Image().Topic("default", "ns", name)
		if topic == nil || len(topic.Partitions) != partitions || !topic.KafkaSemantics || !topic.Durable {
			t.Errorf("%s is %+v", name, topic)
		} else if topic.ID[6]>>4 != 4 {
			t.Errorf("%s has id %s, not a random UUID", name, topic.ID)
		}
	}
	wantKinds(t, "again", f.b.Admin().CreateTopics(t.Context(), f.admin, list[:1], false), errcode.TopicExists)
}

func TestAuthorizationPrecedesExistenceCheck(t *testing.T) {
	f := newAdminFixture(t, func(o *Options) { o.AutoCreateNamespaces = false })
	if err := f.b.Admin().CreateTopic(t.Context(), f.admin, "default", "have"); err != nil {
		t.Fatal(err)
	}
	have := f.b.Image().Topic("default", "default", "have")
	if _, err := f.b.opts.Metadata.Propose(t.Context(), metadata.CreateTenant{Name: "elsewhere"}); err != nil {
		t.Fatal(err)
	}
	limited := &Caller{Tenant: "default", Permissions: permissionSet{
		"stream.manage default/mine": true, "stream.manage other/mine": true, "stream.manage made/mine": true,
		"ns.manage made/": true,
	}}
	reader := &Caller{Tenant: "default", Permissions: permissionSet{"stream.subscribe default/have": true}}
	otherTenant := &Caller{Tenant: "elsewhere"}
	anonymous := &Caller{}
	create := func(c *Caller, namespace, stream string) []TopicResult {
		return f.b.Admin().CreateTopics(t.Context(), c, []NewTopic{
			{Namespace: namespace, Stream: stream, Partitions: 1, ReplicationFactor: 1},
		}, false)
	}
	wantKinds(t, "existing, forbidden", create(limited, "default", "have"), errcode.UnauthorizedTopic)
	wantKinds(t, "missing, forbidden", create(limited, "default", "have not"), errcode.UnauthorizedTopic)
	wantKinds(t, "allowed", create(limited, "default", "mine"), errcode.OK)
	wantKinds(t, "no namespace", create(limited, "other", "mine"), errcode.PolicyViolation)
	wantKinds(t, "namespace created with ns.manage", create(limited, "made", "mine"), errcode.OK)
	wantKinds(t, "unknown", create(anonymous, "default", "x"), errcode.UnauthorizedTopic)
	byName, byID := TopicName{Namespace: "default", Stream: "have"}, TopicName{ID: have.ID}
	remove := func(c *Caller, names ...TopicName) []TopicResult {
		return f.b.Admin().DeleteTopics(t.Context(), c, names)
	}
	wantKinds(t, "delete, forbidden", remove(limited, byName, TopicName{Namespace: "default", Stream: "none"}),
		errcode.UnauthorizedTopic, errcode.UnauthorizedTopic)
	wantKinds(t, "delete by id, not visible", remove(limited, byID), errcode.UnknownTopicID)
	wantKinds(t, "delete by id, visible but forbidden", remove(reader, byID), errcode.UnauthorizedTopic)
	wantKinds(t, "delete, other tenant", remove(otherTenant, byName, byID), errcode.UnknownShard, errcode.UnknownTopicID)
	wantKinds(t, "delete, unauthenticated", remove(anonymous, byName, byID), errcode.UnauthorizedTopic,
		errcode.UnknownTopicID)
	if f.b.Image().TopicByID(have.ID) == nil {
		t.Error("an unauthorized caller deleted the topic")
	}
	wantKinds(t, "delete, no caller", remove(nil, byName, byID), errcode.UnauthorizedTopic, errcode.UnknownTopicID)
	wantKinds(t, "delete, unknown id", remove(f.admin, TopicName{ID: ids.NewTopicID()}), errcode.UnknownTopicID)
	// An authorization error would reveal the name of another tenant's topic.
	wantKinds(t, "delete by id, reader in another tenant",
		remove(&Caller{Tenant: "elsewhere", Permissions: reader.Permissions}, byID), errcode.UnknownTopicID)
	wantKinds(t, "mixed", remove(f.admin, TopicName{Namespace: "default", Stream: "none"}, byID, byName),
		errcode.UnknownShard, errcode.OK, errcode.UnknownShard)
}

func TestCreateTopicIsIdempotent(t *testing.T) {
	f := newAdminFixture(t, nil)
	var wg sync.WaitGroup
	for range 20 {
		wg.Go(func() {
			if err := f.b.Admin().CreateTopic(t.Context(), f.admin, "auto", "made"); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	if n := f.b.Image().TopicCount(); n != 1 {
		t.Errorf("%d topics, want 1", n)
	}
	if err := f.b.Admin().CreateTopic(t.Context(), f.admin, "auto", "a b"); errcode.Of(err) != errcode.InvalidTopic {
		t.Errorf("bad name: %v", err)
	}
}

func TestCreatePartitionsAndAlterConfigs(t *testing.T) {
	f := newAdminFixture(t, nil)
	if err := f.b.Admin().CreateTopic(t.Context(), f.admin, "default", "t"); err != nil {
		t.Fatal(err)
	}
	name := TopicName{Namespace: "default", Stream: "t"}
	wantKinds(t, "grow", f.b.Admin().CreatePartitions(t.Context(), f.admin, []NewPartitions{
		{Topic: name, Count: 4}, {Topic: name, Count: 6}, {Topic: TopicName{Namespace: "default", Stream: "u"}, Count: 6},
	}, false), errcode.InvalidPartitions, errcode.OK, errcode.UnknownShard)
	wantKinds(t, "grow, validate",
		f.b.Admin().CreatePartitions(t.Context(), f.admin, []NewPartitions{{Topic: name, Count: 9}},
			true), errcode.OK)
	if n := len(f.b.Image().Topic("default", "default", "t").Partitions); n != 6 {
		t.Errorf("%d partitions, want 6", n)
	}
	set := func(replace, dry bool, changes ...kafkaconfig.ConfigChange) []TopicResult {
		return f.b.Admin().AlterTopicConfigs(t.Context(), f.admin, []ConfigChanges{
			{Topic: name, Replace: replace, Changes: changes},
		}, dry)
	}
	retention := kafkaconfig.ConfigChange{Name: "retention.ms", Value: "5"}
	wantKinds(t, "validate", set(false, true, retention), errcode.OK)
	if o := f.b.Image().Topic("default", "default", "t").Overrides; o != nil {
		t.Errorf("validateOnly set overrides %v", o)
	}
	wantKinds(t, "set", set(false, false, retention, kafkaconfig.ConfigChange{
		Name: "cleanup.policy", Op: kafkaconfig.ConfigAppend, Value: "compact",
	}), errcode.OK)
	wantKinds(t, "unknown", set(false, false, kafkaconfig.ConfigChange{Name: "x", Value: "1"}), errcode.InvalidConfig)
	topic := f.b.Image().Topic("default", "default", "t")
	if topic.Config.RetentionMs != 5 || !topic.Config.CleanupCompact || !topic.Config.CleanupDelete {
		t.Errorf("configured: %+v", topic.Overrides)
	}
	wantKinds(t, "replace", set(true, false, kafkaconfig.ConfigChange{Name: "segment.ms", Value: "7"}), errcode.OK)
	if diff := cmp.Diff(map[string]string{"segment.ms": "7"},
		f.b.Image().Topic("default", "default", "t").Overrides); diff != "" {
		t.Error(diff)
	}
}

// Deleting an unknown config succeeds, and a repeated element of a list value is stored once.
func TestRedundantConfigChangesAreAccepted(t *testing.T) {
	f := newAdminFixture(t, nil)
	if err := f.b.Admin().CreateTopic(t.Context(), f.admin, "default", "t"); err != nil {
		t.Fatal(err)
	}
	wantKinds(t, "change", f.b.Admin().AlterTopicConfigs(t.Context(), f.admin, []ConfigChanges{{
		Topic: TopicName{Namespace: "default", Stream: "t"},
		Changes: []kafkaconfig.ConfigChange{
			{Name: "message.format.version", Op: kafkaconfig.ConfigDelete},
			{Name: "cleanup.policy", Value: "delete,compact,delete"},
		},
	}}, false), errcode.OK)
	if o := f.b.Image().Topic("default", "default", "t").Overrides; len(o) != 1 || o["cleanup.policy"] != "delete,compact" {
		t.Errorf("configured: %v", o)
	}
	res := f.b.Admin().AlterTopicConfigs(t.Context(), f.admin, []ConfigChanges{{
		Topic:   TopicName{Namespace: "default", Stream: "t"},
		Changes: []kafkaconfig.ConfigChange{{Name: "cleanup.policy", Op: kafkaconfig.ConfigDelete}},
	}}, false)
	if res[0].Err != nil || len(res[0].Topic.Overrides) != 0 {
		t.Errorf("deleting a known config returned %+v, want no overrides", res[0])
	}
}

func TestCallerOfDeletedTenantCannotModifyRecreatedTenant(t *testing.T) {
	f := newAdminFixture(t, nil)
	for _, cmd := range []metadata.Command{metadata.DeleteTenant{Name: "default"}, metadata.CreateTenant{Name: "default"}} {
		if res, err := f.b.opts.Metadata.Propose(t.Context(), cmd); err != nil || res.Err != nil {
			t.Fatal(err, res.Err)
		}
	}
	now := &Caller{Tenant: "default", Incarnation: f.b.Image().Tenant("default").Incarnation}
	if err := f.b.Admin().CreateTopic(t.Context(), now, "default", "t"); err != nil {
		t.Fatal(err)
	}
	gone := errcode.ResourceNotFound
	name := TopicName{Namespace: "default", Stream: "t"}
	for _, dry := range []bool{true, false} {
		wantKinds(t, "create", f.b.Admin().CreateTopics(t.Context(), f.admin, []NewTopic{
			{Namespace: "default", Stream: "u", Partitions: 1, ReplicationFactor: 1},
		}, dry), gone)
		wantKinds(t, "grow",
			f.b.Admin().CreatePartitions(t.Context(), f.admin, []NewPartitions{{Topic: name, Count: 9}}, dry),
			gone)
		wantKinds(t, "configure", f.b.Admin().AlterTopicConfigs(t.Context(), f.admin, []ConfigChanges{
			{Topic: name, Changes: []kafkaconfig.ConfigChange{{Name: "retention.ms", Value: "5"}}},
		}, dry), gone)
		change := metadata.QuotaChange{
			Entity: metadata.QuotaEntity{User: metadata.QuotaName{Kind: metadata.QuotaDefault}},
			Rates:  []metadata.RateChange{{Rate: metadata.ProducerByteRate, Value: 1}},
		}
		if errs := f.b.Admin().AlterClientQuotas(t.Context(), f.admin, []metadata.QuotaChange{change},
			dry); errcode.Of(errs[0]) != gone {
			t.Errorf("quota: %v", errs[0])
		}
	}
	wantKinds(t, "delete", f.b.Admin().DeleteTopics(t.Context(), f.admin, []TopicName{name}), gone)
	topic := f.b.Image().Topic("default", "default", "t")
	if topic == nil || topic.Overrides != nil || len(topic.Partitions) != 4 || f.b.Image().TopicCount() != 1 ||
		f.b.Image().QuotaCount() != 0 {
		t.Errorf("topic %+v, %d topics, %d quotas", topic, f.b.Image().TopicCount(), f.b.Image().QuotaCount())
	}
}

func TestControllerFailureReachesEveryItem(t *testing.T) {
	f := newAdminFixture(t, nil)
	f.store.Fail(controller.ErrUnknownOutcome)
	some := &Caller{Tenant: "default", Permissions: permissionSet{"stream.manage default/b": true}}
	list := []NewTopic{{Namespace: "default", Stream: "a"}, {Namespace: "default", Stream: "b"}}
	wantKinds(t, "create", f.b.Admin().CreateTopics(t.Context(), some, list, false), errcode.UnauthorizedTopic,
		errcode.QuorumTimeout)
	if _, err := f.b.ProducerIDs().AllocateProducerID(t.Context()); !errors.Is(err, controller.ErrUnknownOutcome) {
		t.Errorf("producer id: %v", err)
	}
	f.store.Fail(nil)
	if _, err := f.b.ProducerIDs().AllocateProducerID(t.Context()); err != nil {
		t.Errorf("producer id after the failure: %v", err)
	}
	if got := f.b.Admin().CreateTopics(t.Context(), some, nil, false); len(got) != 0 {
		t.Errorf("an empty request has results %v", got)
	}
}

func TestCreateTopicErrorMessages(t *testing.T) {
	f := newAdminFixture(t, nil)
	for want, n := range map[string]NewTopic{
		"number of live brokers is 1": {Namespace: "default", Stream: "a", Partitions: 1, ReplicationFactor: 3},
		"must be positive":            {Namespace: "default", Stream: "a", Partitions: 0, ReplicationFactor: 1},
		"unknown topic config name: foo": {
			Namespace: "default", Stream: "a", Partitions: 1, ReplicationFactor: 1,
			Configs: map[string]string{"foo": "1"},
		},
	} {
		res := f.b.Admin().CreateTopics(t.Context(), f.admin, []NewTopic{n}, false)
		if res[0].Err == nil || !strings.Contains(res[0].Err.Error(), want) {
			t.Errorf("error = %v, want it to contain %q", res[0].Err, want)
		}
	}
}

func TestTopicsAreChargedToRestrictedCallers(t *testing.T) {
	f := newAdminFixture(t, nil)
	permissions := permissionSet{"stream.manage default/user": true, "stream.manage default/operator": true}
	for name, tt := range map[string]struct {
		caller Caller
		owner  string
	}{
		"user":      {Caller{Tenant: "default", Principal: "p", Permissions: permissions}, "p"},
		"operator":  {Caller{Tenant: "default", Principal: "p", Permissions: permissions, ManagesCluster: true}, ""},
		"anonymous": {Caller{Tenant: "default", Principal: "p"}, ""},
	} {
		if err := f.b.Admin().CreateTopic(t.Context(), &tt.caller, "default", name); err != nil {
			t.Fatal(err)
		}
		if got := f.b.Image().Topic("default", "default", name).Owner; got != tt.owner {
			t.Errorf("%s: the owner is %q, want %q", name, got, tt.owner)
		}
	}
}

func TestSingleNodeCreatesNamespacesForAnyCreatorOfATopic(t *testing.T) {
	for auto, want := range map[bool]errcode.Kind{true: errcode.OK, false: errcode.PolicyViolation} {
		f := newAdminFixture(t, func(o *Options) { o.AutoCreateNamespaces = auto })
		err := f.b.Admin().CreateTopic(t.Context(), kafkaUser(t, onCluster("kafka.create")), "new", "orders")
		wantKind(t, fmt.Sprint("with AutoCreateNamespaces ", auto), err, want)
	}
}

// A mirror never takes over an existing topic, so a consumer that starts early must not create it.
func TestTopicThatAMirrorReservesIsNotAutoCreated(t *testing.T) {
	runCluster(t, log.SyncNone, quorumStream, func(t *testing.T, c *testCluster) {
		c.update(func(b *metadata.Builder) {
			b.PutMirror(&metadata.Mirror{Name: "m", Tenant: "t", Reserved: []string{"ns.orders"}})
		})
		for name, want := range map[string]errcode.Kind{"orders": errcode.NoLeader, "bills": errcode.OK} {
			wantKind(t, name, c.nodes[1].b.Admin().CreateTopic(t.Context(), &Caller{Tenant: "t"}, "ns", name), want)
		}
	})
}

func TestTopicChangesRequireTheirOwnPermission(t *testing.T) {
	f := newAdminFixture(t, nil)
	a, ctx := f.b.Admin(), t.Context()
	remove := func(c *Caller, name TopicName) []TopicResult { return a.DeleteTopics(ctx, c, []TopicName{name}) }
	grow := func(c *Caller, name TopicName) []TopicResult {
		return a.CreatePartitions(ctx, c, []NewPartitions{{Topic: name, Count: 5}}, true)
	}
	configure := func(c *Caller, name TopicName) []TopicResult {
		return a.AlterTopicConfigs(ctx, c, []ConfigChanges{{Topic: name, Replace: true}}, false)
	}
	reassign := func(c *Caller, name TopicName) []TopicResult {
		return a.ReassignPartitions(ctx, c, []metadata.Reassignment{{Topic: name.ID, Replicas: []ids.BrokerID{1}}})
	}
	onTopic := func(operation string) string { return operation + " kafka-topic:default/t" }
	const manageAll, ok, denied = "stream.manage:stream:default/*/*", errcode.OK, errcode.UnauthorizedTopic
	for _, tt := range []struct {
		name    string
		request func(*Caller, TopicName) []TopicResult
		rules   []string
		want    errcode.Kind
	}{
		{"delete", remove, []string{manageAll}, ok},
		{"delete", remove, []string{manageAll, onTopic("deny kafka.delete")}, denied},
		{"delete", remove, []string{onTopic("kafka.delete"), onTopic("deny kafka.describe")}, ok},
		{"delete", remove, []string{onCluster("kafka.delete")}, ok},
		{"grow", grow, []string{onTopic("kafka.alter")}, ok},
		{"grow", grow, []string{onTopic("kafka.describe"), onCluster("kafka.delete")}, denied},
		{"configure", configure, []string{onTopic("kafka.alter_configs")}, ok},
		{"configure", configure, []string{onTopic("kafka.alter")}, denied},
		{"reassign", reassign, []string{onCluster("kafka.alter")}, ok},
		{"reassign", reassign, []string{onTopic("kafka.alter")}, denied},
	} {
		results := tt.request(kafkaUser(t, tt.rules...), TopicName{ID: f.createTopic(t, "t").ID})
		wantKinds(t, fmt.Sprint(tt.name, " with ", tt.rules), results, tt.want)
	}

	cache, err := a.CacheTopic(ctx, f.admin, f.createCache(t, "c"))
	if err != nil {
		t.Fatal(err)
	}
	wantKinds(t, "delete the topic of a cache", remove(f.admin, TopicName{ID: cache.ID}), errcode.UnknownTopicID)
	viewer := &Caller{Tenant: "default", Permissions: permissionSet{
		"stream.subscribe " + cache.Namespace + "/" + cache.Name: true,
	}}
	wantKinds(t, "a denial must not name it", remove(viewer, TopicName{ID: cache.ID}), errcode.UnknownTopicID)
	wantKinds(t, "reassign the topic of a cache", reassign(f.admin, TopicName{ID: cache.ID}), errcode.UnknownTopicID)
}

func TestDeniedItemIsLeftOutOfTheRequest(t *testing.T) {
	f := newAdminFixture(t, nil)
	var request []ConfigChanges
	for _, name := range []string{"denied", "allowed"} {
		request = append(request, ConfigChanges{
			Topic:   TopicName{Namespace: "default", Stream: f.createTopic(t, name).Name},
			Changes: []kafkaconfig.ConfigChange{{Name: "retention.ms", Value: "5"}},
		})
	}
	caller := kafkaUser(t, "kafka.alter_configs kafka-topic:default/allowed")
	wantKinds(t, "configure", f.b.Admin().AlterTopicConfigs(t.Context(), caller, request, false),
		errcode.UnauthorizedTopic, errcode.OK)
}

// During an upgrade, the controller may run a release that rejects the name of a newer config.
func TestDeletionOfAConfigIsProposedOnceTheClusterKnowsIt(t *testing.T) {
	// No config needs the latest version, so this one stands in.
	const name = kafkaconfig.RetentionJobsBytes
	def := kafkaconfig.TopicConfigByName(name)
	def.Since = uint32(metadata.MetadataV4)
	defer func() { def.Since = 0 }()
	for version, want := range map[metadata.MetadataVersion]int{metadata.MetadataV3: 0, metadata.MetadataV4: 1} {
		meta, got := newStubMetadata(), -1
		meta.update(func(b *metadata.Builder) { b.SetMetadataVersion(version) })
		f := newAdminFixture(t, func(o *Options) {
			o.Metadata = hookedMetadata{meta, func(_ context.Context, cmd metadata.Command) (metadata.Result, error) {
				got = len(cmd.(metadata.Guarded).Command.(metadata.SetTopicConfigs).Topics[0].Changes)
				return metadata.Result{Items: make([]metadata.ItemResult, 1)}, nil
			}}
		})
		f.b.Admin().AlterTopicConfigs(t.Context(), f.admin, []ConfigChanges{{
			Topic:   TopicName{Namespace: "default", Stream: "t"},
			Changes: []kafkaconfig.ConfigChange{{Name: name, Op: kafkaconfig.ConfigDelete}},
		}}, false)
		if got != want {
			t.Errorf("at metadata version %d, %d changes were proposed, want %d", version, got, want)
		}
	}
}

// The fixture's broker does not watch the metadata, like one whose watcher has not been scheduled yet.
func TestConfigChangeIsInEffectOnReturn(t *testing.T) {
	f := newAdminFixture(t, nil)
	t.Cleanup(func() { _ = f.b.Close(context.Background()) })
	s, err := f.b.Shard(f.createTopic(t, "t"), 0)
	if err != nil {
		t.Fatal(err)
	}
	set := func(name, value string) []kafkaconfig.ConfigChange {
		return []kafkaconfig.ConfigChange{{Name: name, Value: value}}
	}
	f.admin.ManagesCluster = true
	err = f.b.Admin().AlterTopicDefaults(t.Context(), f.admin,
		metadata.SetTopicDefaults{Changes: set("log.retention.ms", "7")})
	if got := s.Topic().Config.RetentionMs; err != nil || got != 7 {
		t.Errorf("after a new default, the shard has retention.ms %d, %v; want 7", got, err)
	}
	res := f.b.Admin().AlterTopicConfigs(t.Context(), f.admin,
		[]ConfigChanges{{Topic: TopicName{ID: s.ID().Topic}, Changes: set("retention.ms", "5")}}, false)
	if got := s.Topic().Config.RetentionMs; res[0].Err != nil || got != 5 {
		t.Errorf("after an override, the shard has retention.ms %d, %v; want 5", got, res[0].Err)
	}
}

func TestOnlyAManagerOfTheClusterThrottlesANode(t *testing.T) {
	f := newAdminFixture(t, nil)
	manager := &Caller{Tenant: "default", ManagesCluster: true}
	for _, tt := range []struct {
		name         string
		caller       *Caller
		validateOnly bool
		want         errcode.Kind
		wantRate     int64
	}{
		{"no caller", nil, false, errcode.UnauthorizedCluster, 0},
		{"administrator of a tenant", f.admin, false, errcode.UnauthorizedCluster, 0},
		{"validation by an administrator of a tenant", f.admin, true, errcode.UnauthorizedCluster, 0},
		{"validation by a manager", manager, true, errcode.OK, 0},
		{"manager", manager, false, errcode.OK, 1000},
	} {
		cmd := metadata.ThrottleNode{Broker: f.b.Self(), SendRate: new(int64(1000))}
		wantKind(t, tt.name, f.b.Admin().ThrottleNode(t.Context(), tt.caller, cmd, tt.validateOnly), tt.want)
		if node, _ := f.b.Image().Node(f.b.Self()); node.SendRate != tt.wantRate {
			t.Errorf("%s: the rate is %d, want %d", tt.name, node.SendRate, tt.wantRate)
		}
	}
}

func TestGroupConfigAppliesOnlyToTopicsThatItsAuthorMayRead(t *testing.T) {
	runCluster(t, log.SyncNone, quorumStream, func(t *testing.T, c *testCluster) {
		add := func(name string) *metadata.Topic {
			return c.addStream(t, "default", name, true, 1, withOverride(metadata.ConfigAcceptsDeadLetters, "true"))
		}
		jobs, secret, _ := add("jobs"), add("secret"), add("dlq")
		id := identityWith(t, "kafka.alter_configs kafka-group:default/g", "kafka.read kafka-topic:default/ns.jobs",
			"kafka.write kafka-topic:default/ns.dlq")
		id.Origin = &auth.Origin{}
		set := func(group, name, value string, validateOnly bool) error {
			return c.nodes[1].b.Admin().AlterGroupConfig(t.Context(), KafkaCallerOf(id), metadata.SetGroupConfig{
				Group: group, Changes: []kafkaconfig.ConfigChange{{Name: name, Value: value}},
			}, validateOnly)
		}
		wantOrder := func(topic *metadata.Topic, want string) {
			t.Helper()
			if got := metadata.QueueOrderOf(c.Image(), topic, "g"); got != want {
				t.Errorf("the queue on %s has the order %s, want %s", topic.Name, got, want)
			}
		}
		wantKind(t, "another group", set("h", metadata.GroupOrder, "key", false), errcode.UnauthorizedGroup)
		wantKind(t, "validation of a bad value", set("g", metadata.GroupOrder, "x", true), errcode.InvalidConfig)
		wantKind(t, "validation", set("g", metadata.GroupOrder, "key", true), errcode.OK)
		wantOrder(jobs, metadata.OrderNone)
		wantKind(t, "order", set("g", metadata.GroupOrder, "key", false), errcode.OK)
		wantOrder(jobs, metadata.OrderKey)
		wantOrder(secret, metadata.OrderNone)

		// The author is stored so that the copies stop when the author loses the permission to read.
		wantKind(t, "dead letters", set("g", metadata.ShareDeadLetterTopic, "ns.dlq", false), errcode.OK)
		got, err := metadata.DeadLetterTargetOf(c.Image(), jobs, "g")
		if err != nil || !strings.HasSuffix(got.Author, id.Principal) {
			t.Errorf("the dead-letter setting has the author %q, %v; want %s", got.Author, err, id.Principal)
		}
	})
}

func TestClientQuotasRequirePermissionsOnTheClustersConfigs(t *testing.T) {
	f := newAdminFixture(t, nil)
	viewer, editor := kafkaUser(t, onCluster("kafka.describe_configs")), kafkaUser(t, onCluster("kafka.alter_configs"))
	alter := func(caller *Caller, rate int64) error {
		return f.b.Admin().AlterClientQuotas(t.Context(), caller, []metadata.QuotaChange{{
			Entity: metadata.QuotaEntity{User: metadata.QuotaName{Kind: metadata.QuotaDefault}},
			Rates:  []metadata.RateChange{{Rate: metadata.ProducerByteRate, Value: rate}},
		}}, false)[0]
	}
	wantKind(t, "change by a viewer", alter(viewer, 1), errcode.UnauthorizedCluster)
	wantKind(t, "negative rate", alter(editor, -1), errcode.InvalidRequest)
	wantKind(t, "change by an editor", alter(editor, 1), errcode.OK)
	if list, err := f.b.Admin().ClientQuotas(viewer); err != nil || len(list) != 1 {
		t.Errorf("a viewer got %v, %v; want one quota", list, err)
	}
	_, err := f.b.Admin().ClientQuotas(kafkaUser(t, onCluster("kafka.describe")))
	wantKind(t, "listing without permission", err, errcode.UnauthorizedCluster)
}

// A malformed response must neither crash the broker nor look like a success.
func TestResponseOfTheControllerWithoutItemsIsAnInternalError(t *testing.T) {
	f := newAdminFixture(t, func(o *Options) {
		o.Metadata = hookedMetadata{o.Metadata, func(context.Context, metadata.Command) (metadata.Result, error) {
			return metadata.Result{}, nil
		}}
	})
	wantKind(t, "topic", f.b.Admin().CreateTopic(t.Context(), f.admin, "default", "t"), errcode.Internal)
	errs := f.b.Admin().AlterClientQuotas(t.Context(), f.admin, make([]metadata.QuotaChange, 1), false)
	wantKind(t, "quota", errs[0], errcode.Internal)
}

func TestCacheTopicIsCreatedOnFirstUse(t *testing.T) {
	proposals := 0
	f := newAdminFixture(t, func(o *Options) {
		meta := o.Metadata
		o.Metadata = hookedMetadata{meta, func(ctx context.Context, cmd metadata.Command) (metadata.Result, error) {
			proposals++
			return meta.Propose(ctx, cmd)
		}}
	})
	f.createTopic(t, "t") // creates the namespace
	cache := f.createCache(t, "c")
	use := func(desc string, want errcode.Kind) {
		t.Helper()
		topic, err := f.b.Admin().CacheTopic(t.Context(), f.admin, cache)
		if wantKind(t, desc, err, want); err == nil && (topic == nil || topic.ID != cache.ID) {
			t.Errorf("%s: got the topic %+v, want the cache's", desc, topic)
		}
	}
	f.store.Fail(controller.ErrUnknownOutcome)
	use("without a controller", errcode.QuorumTimeout)
	f.store.Fail(nil)
	use("first use", errcode.OK)
	proposals = 0
	if use("second use", errcode.OK); proposals != 0 {
		t.Error("a cache that has its topic depends on the controller")
	}
	f.execute(t, metadata.DeleteCache{Tenant: "default", Namespace: "default", Name: "c", ID: cache.ID})
	use("deleted", errcode.UnknownShard)
	f.createCache(t, "c")
	use("deleted, with a new cache of that name", errcode.UnknownShard)
}
