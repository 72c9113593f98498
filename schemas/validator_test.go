package schemas

import (
	"context"
	"encoding/hex"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/internal/schemaid"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/metadata/kafkaconfig"
)

// validatorFixture is a Validator whose calls to the registry are counted, and can fail.
type validatorFixture struct {
	*fixture
	*Validator
	topics byte
	served atomic.Int32
	down   atomic.Bool
	delay  time.Duration
	sync   func() error
	// truncates makes each response lack a result.
	truncates bool
}

func withValidator(t *testing.T, test func(f *validatorFixture)) {
	withFixture(t, func(registry *fixture) {
		f := &validatorFixture{fixture: registry}
		endpoint := rpc.NewEndpoint("n", nil)
		defer checkMethod.Handle(endpoint, func(ctx context.Context, from ids.NodeID, req checkRequest) ([]bool, error) {
			f.served.Add(1)
			time.Sleep(f.delay)
			if f.down.Load() {
				return nil, errcode.New(errcode.NoLeader, "down")
			}
			if f.truncates {
				req.Queries = req.Queries[1:]
			}
			return registry.serveCheck(ctx, from, req)
		})()
		f.Validator = NewValidator(ValidatorOptions{
			RPC: endpoint, Image: f.image.Load, Sync: func(context.Context) error { return f.sync() }, Logger: zap.NewNop(),
		})
		go f.Run(f.t.Context())
		test(f)
	})
}

func (f *validatorFixture) edit(change func(*metadata.Builder)) {
	b := metadata.NewBuilder(f.image.Load())
	change(b)
	f.image.Store(b.Build(f.image.Load().Version() + 1))
}

// topic adds a topic that validates keys and values.
func (f *validatorFixture) topic(tenant, name, valueStrategy string) *metadata.Topic {
	f.topics++
	t := &metadata.Topic{
		ID: ids.TopicID{1, f.topics}, Tenant: tenant, Namespace: ids.DefaultNamespace, Name: name,
		Overrides: map[string]string{
			kafkaconfig.KeySchemaValidation: "true", kafkaconfig.ValueSchemaValidation: "true",
			kafkaconfig.ValueSubjectStrategy: valueStrategy,
		},
	}
	return f.put(t)
}

func (f *validatorFixture) put(t *metadata.Topic) *metadata.Topic {
	f.edit(func(b *metadata.Builder) {
		if err := b.PutTopic(t); err != nil {
			f.t.Fatal(err)
		}
	})
	return f.image.Load().TopicByID(t.ID)
}

func valueUse(id int32) schemaid.Use {
	return schemaid.Use{ID: schemaid.ID{Number: id}, Part: schemaid.Value}
}

// expect checks that the outcome is "accepted", "unavailable" or the rejected ID.
func (f *validatorFixture) expect(want string, t *metadata.Topic, uses ...schemaid.Use) {
	f.t.Helper()
	got := "accepted"
	switch rejected, err := f.FindUnregistered(t, uses); {
	case errcode.Of(err) == errcode.Overloaded:
		got = "unavailable"
	case err != nil:
		got = err.Error()
	case len(rejected) > 0:
		got = rejected[0].ID.String()
	}
	if got != want {
		f.t.Errorf("%v on %s: got %s, want %s", uses, t.Name, got, want)
	}
}

func TestStrategySelectsTheSubjects(t *testing.T) {
	withValidator(t, func(f *validatorFixture) {
		subjects := []string{"orders-value", "orders-key", "orders-value2", "orders-shop.Order", "orders2-value", "shop.Order"}
		var registered []versionInfo
		for i, subject := range subjects {
			registered = append(registered, f.register(subject, record("R"+string(rune('a'+i)), "")))
		}
		topic := f.topic("t", "orders", "TopicNameStrategy")
		// The topic stays the same, so a wider strategy must not leave its IDs in the cache.
		for _, c := range []struct {
			strategy string
			accepted int
		}{
			{"RecordNameStrategy", 6},
			{"io.confluent.kafka.serializers.subject.TopicRecordNameStrategy", 4},
			{"TopicNameStrategy", 1},
		} {
			topic = topic.Clone()
			topic.Overrides = map[string]string{kafkaconfig.ValueSchemaValidation: "true", kafkaconfig.ValueSubjectStrategy: c.strategy}
			topic = f.put(topic)
			for i, info := range registered {
				guid, _ := hex.DecodeString(strings.ReplaceAll(info.GUID, "-", ""))
				for _, id := range []schemaid.ID{{Number: info.ID}, {GUID: [16]byte(guid)}} {
					want := id.String()
					if i < c.accepted {
						want = "accepted"
					}
					f.expect(want, topic, schemaid.Use{ID: id, Part: schemaid.Value})
				}
			}
			f.expect("7", topic, valueUse(1), valueUse(7), valueUse(8))
		}
		f.expect("1", topic, schemaid.Use{ID: schemaid.ID{Number: 1}, Part: schemaid.Key})
		f.expect("accepted", topic, schemaid.Use{ID: schemaid.ID{Number: 2}, Part: schemaid.Key})
		f.expect("1", f.topic("t", "payments", "TopicNameStrategy"), valueUse(1))
	})
}

func TestIDsOfAnotherTenantOrIncarnationAreRejected(t *testing.T) {
	withValidator(t, func(f *validatorFixture) {
		f.register("orders-value", record("Order", ""))
		f.expect("accepted", f.topic("t", "orders", "RecordNameStrategy"), valueUse(1))
		f.expect("1", f.topic("other", "orders", "RecordNameStrategy"), valueUse(1))
		f.edit(func(b *metadata.Builder) { b.PutTenant(metadata.Tenant{Name: "t", Incarnation: 5}) })
		f.expect("1", f.topic("t", "later", "RecordNameStrategy"), valueUse(1))
	})
}

func TestOnlyAcceptedIDsAreCached(t *testing.T) {
	withValidator(t, func(f *validatorFixture) {
		topic := f.topic("t", "orders", "TopicNameStrategy")
		f.expect("1", topic, valueUse(1))
		f.register("orders-value", record("Order", ""))
		f.delay = time.Millisecond
		var producers sync.WaitGroup
		for range 10 {
			producers.Go(func() { f.expect("accepted", topic, valueUse(1)) })
		}
		producers.Wait()
		if got := f.served.Load(); got != 2 {
			t.Errorf("the registry got %d calls, want 2", got)
		}
	})
}

func TestOnlyAPermanentDeletionRevokesAnID(t *testing.T) {
	withValidator(t, func(f *validatorFixture) {
		topic := f.topic("t", "orders", "TopicNameStrategy")
		f.script(`
			POST /subjects/orders-value/versions {$int} => "id":1
			DELETE /subjects/orders-value => [1]
			PUT /mode?force=true {"mode":"IMPORT"} => IMPORT
			POST /subjects/orders-value/archive {"id":7,$long} => "id":7
			PUT /mode {"mode":"READWRITE"} => READWRITE`)
		f.expect("accepted", topic, valueUse(1), valueUse(7))
		f.script(`DELETE /subjects/orders-value/versions/1?permanent=true => 1`)
		time.Sleep(time.Minute)
		f.expect("1", topic, valueUse(7), valueUse(1))
	})
}

func TestCachedIDsOutlastAnOutageOfTheRegistry(t *testing.T) {
	withValidator(t, func(f *validatorFixture) {
		topic := f.topic("t", "orders", "RecordNameStrategy")
		f.register("a", record("A", ""))
		f.register("b", record("B", ""))
		f.expect("accepted", topic, valueUse(1))
		f.down.Store(true)
		time.Sleep(time.Hour)
		takes := func(want time.Duration, outcome string, id int32) {
			t.Helper()
			start := time.Now()
			f.expect(outcome, topic, valueUse(id))
			if got := time.Since(start); got != want {
				t.Errorf("ID %d took %v, want %v", id, got, want)
			}
		}
		takes(0, "accepted", 1)
		takes(2*time.Second, "unavailable", 2)
		takes(0, "unavailable", 2) // the next partition of the same request
		takes(0, "accepted", 1)

		time.Sleep(time.Second)
		time.AfterFunc(time.Second, func() { f.down.Store(false) })
		f.expect("accepted", topic, valueUse(2))
	})
}

func TestRegistryIsEmptyOnlyAccordingToCurrentMetadata(t *testing.T) {
	withValidator(t, func(f *validatorFixture) {
		topic := f.topic("t", "orders", "TopicNameStrategy")
		f.register("orders-value", record("Order", ""))
		current := f.image.Load()
		f.edit(func(b *metadata.Builder) { b.DeleteTopic(current.TopicByID(shardID.Topic)) })
		f.sync = func() error { return nil }
		f.expect("1", topic, valueUse(1))
		f.sync = func() error { return errors.New("no controller") }
		f.expect("unavailable", topic, valueUse(1))
		time.Sleep(outagePause)
		f.sync = func() error {
			f.image.Store(current)
			return nil
		}
		f.expect("accepted", topic, valueUse(1))
	})
}

func TestInvalidIDsDelayNeitherCachedOnesNorAnotherTenant(t *testing.T) {
	withValidator(t, func(f *validatorFixture) {
		topic, other := f.topic("t", "orders", "TopicNameStrategy"), f.topic("other", "orders", "TopicNameStrategy")
		f.register("orders-value", record("Order", ""))
		f.expect("accepted", topic, valueUse(1))
		f.delay = 10 * time.Millisecond
		var producers sync.WaitGroup
		for producer := range int32(20) {
			producers.Go(func() {
				var uses []schemaid.Use
				for i := range int32(schemaid.MaxUses) {
					uses = append(uses, valueUse(2+producer*schemaid.MaxUses+i))
				}
				f.expect(uses[0].ID.String(), topic, uses...)
			})
		}
		synctest.Wait()
		start := time.Now()
		f.expect("accepted", topic, valueUse(1))
		f.expect("1", other, valueUse(1))
		if got := time.Since(start); got != f.delay {
			t.Errorf("the other writes took %v", got)
		}
		producers.Wait()
		if got := time.Since(start); got != 20*f.delay || len(f.accepted) != 1 {
			t.Errorf("the invalid writes took %v, and %d IDs are cached", got, len(f.accepted))
		}
	})
}

func TestWaitingWritesShareTheNextLookup(t *testing.T) {
	withValidator(t, func(f *validatorFixture) {
		topic, deleted := f.topic("t", "orders", "TopicNameStrategy"), f.topic("t", "old", "TopicNameStrategy")
		f.register("orders-value", record("Order", ""))
		f.delay = checkTimeout * 3 / 4
		var producers sync.WaitGroup
		for range 700 {
			producers.Go(func() { f.expect("9", topic, valueUse(9)) })
			synctest.Wait()
		}
		producers.Go(func() { f.expect("accepted", topic, valueUse(1)) })
		producers.Go(func() { f.expect("unavailable", deleted, valueUse(1)) })
		synctest.Wait()
		f.edit(func(b *metadata.Builder) { b.DeleteTopic(deleted) })
		producers.Wait()
		// The first call had started before the other writes arrived, so its rejection does not apply to them.
		if got := f.served.Load(); got != 2 {
			t.Errorf("the registry got %d calls, want 2", got)
		}
		time.Sleep(recheckInterval)
		synctest.Wait()
		if len(f.lookups) != 0 {
			t.Errorf("%d tenants are remembered", len(f.lookups))
		}
		time.Sleep(f.delay) // for the check of the cached ID
	})
}

func TestPauseAppliesToOneTenant(t *testing.T) {
	withValidator(t, func(f *validatorFixture) {
		topic, other := f.topic("t", "orders", "TopicNameStrategy"), f.topic("other", "orders", "TopicNameStrategy")
		f.register("orders-value", record("Order", ""))
		f.down.Store(true)
		f.expect("unavailable", other, valueUse(1))
		f.down.Store(false)
		f.expect("accepted", topic, valueUse(1))
		f.expect("unavailable", other, valueUse(1))
	})
}

func TestBacklogOfLookupsIsLimitedAndStartsNoPause(t *testing.T) {
	withValidator(t, func(f *validatorFixture) {
		topic := f.topic("t", "orders", "TopicNameStrategy")
		f.register("orders-value", record("Order", ""))
		f.delay = checkTimeout * 3 / 4
		var producers sync.WaitGroup
		for producer, want := range []string{"2", "1002", "unavailable"} {
			uses := make([]schemaid.Use, schemaid.MaxUses)
			for i := range uses {
				uses[i] = valueUse(int32(2 + producer*schemaid.MaxUses + i))
			}
			producers.Go(func() { f.expect(want, topic, uses...) })
			synctest.Wait()
		}
		producers.Wait()
		f.expect("accepted", topic, valueUse(1))
	})
}

func TestMalformedChecksAcceptNothing(t *testing.T) {
	withValidator(t, func(f *validatorFixture) {
		for extra, want := range []errcode.Kind{errcode.OK, errcode.InvalidRequest} {
			req := checkRequest{Tenant: "t", Queries: make([]checkQuery, schemaid.MaxUses+extra)}
			if _, err := f.serveCheck(f.t.Context(), "n", req); errcode.Of(err) != want {
				t.Errorf("%d queries: got %v", len(req.Queries), err)
			}
		}
		f.truncates = true
		f.expect("unavailable", f.topic("t", "orders", "TopicNameStrategy"), valueUse(1))
	})
}

func TestEveryCachedIDIsCheckedAgain(t *testing.T) {
	withValidator(t, func(f *validatorFixture) {
		for _, tenant := range []string{"t", "other"} {
			topic := f.topic(tenant, "orders", "TopicNameStrategy")
			for id := range int32(schemaid.MaxUses + 1) {
				f.update([]topicSchema{topicSchemaOf(topic, new(valueUse(id+1)))}, []bool{true})
			}
		}
		time.Sleep(recheckInterval)
		synctest.Wait()
		if len(f.accepted) != 0 {
			t.Errorf("%d unregistered IDs are still cached", len(f.accepted))
		}
	})
}

func TestCacheOfIDsIsLimitedAndPruned(t *testing.T) {
	withValidator(t, func(f *validatorFixture) {
		f.register("a", record("A", ""))
		f.capacity = 3
		var topics []*metadata.Topic
		for _, name := range []string{"a", "b", "c", "d"} {
			topics = append(topics, f.topic("t", name, "RecordNameStrategy"))
			f.expect("accepted", topics[len(topics)-1], valueUse(1))
		}
		if len(f.accepted) != 3 {
			t.Errorf("%d IDs are cached, want 3", len(f.accepted))
		}
		for i, topic := range topics {
			if i%2 == 0 {
				f.edit(func(b *metadata.Builder) { b.DeleteTopic(topic) })
			} else {
				topic = topic.Clone()
				topic.Overrides = nil
				f.put(topic)
			}
		}
		time.Sleep(recheckInterval)
		synctest.Wait()
		if len(f.accepted) != 0 {
			t.Errorf("%d IDs are still cached", len(f.accepted))
		}
		f.expect("unavailable", topics[0], valueUse(1))
	})
}
