package broker

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/schemaid"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/metadata/kafkaconfig"
)

const (
	registeredValue   = "\x00\x00\x00\x00\x01tea"
	unregisteredValue = "\x00\x00\x00\x00\x02tea"
)

var validatesValues = withOverride(kafkaconfig.ValueSchemaValidation, "true")

// stubRegistry has only the ID 1.
type stubRegistry struct {
	err     error
	blocked chan struct{} // if not nil, lookups of other IDs wait for it
}

func (r *stubRegistry) FindUnregistered(_ *metadata.Topic, uses []schemaid.Use) ([]schemaid.Use, error) {
	if !slices.ContainsFunc(uses, func(u schemaid.Use) bool { return u.ID.Number != 1 }) {
		return nil, r.err
	}
	if r.blocked != nil {
		<-r.blocked
	}
	return slices.DeleteFunc(slices.Clone(uses), func(u schemaid.Use) bool { return u.ID.Number == 1 }), r.err
}

func runWithRegistry(t *testing.T, test func(t *testing.T, tb *testBroker, registry *stubRegistry)) {
	synctest.Test(t, func(t *testing.T) {
		registry := new(stubRegistry)
		test(t, newTestBroker(t, newStubMetadata(), vfstest.NewMem(), log.SyncNone, func(o *Options) {
			o.SchemaRegistry, o.MaxDecompressions = registry, 1
		}), registry)
	})
}

func batchOf(t *testing.T, options recordbatch.BuilderOptions, records ...NewRecord) []byte {
	t.Helper()
	b := recordbatch.NewBuilder(nil, options)
	for _, r := range records {
		b.Append(time.Now().UnixMilli(), r.Key, r.Value, r.Headers...)
	}
	batch, err := b.Build()
	if err != nil {
		t.Fatal(err)
	}
	return batch
}

func valueRecord(value string) NewRecord { return NewRecord{Value: []byte(value)} }

func TestEveryWriterValidatesSchemaIDs(t *testing.T) {
	withHeader := func(value string, header []byte) NewRecord {
		return NewRecord{
			Value: []byte(value), Headers: []recordbatch.RecordHeader{{Key: []byte(schemaid.ValueHeader), Value: header}},
		}
	}
	var many []NewRecord
	for id := range uint32(3000) {
		many = append(many, NewRecord{Value: binary.BigEndian.AppendUint32([]byte{0}, id+2)})
	}
	const subject = " ns.s requires one of the subject ns.s-value"
	cases := []struct {
		records []NewRecord // they follow a valid one
		want    string
	}{
		{[]NewRecord{{}, {Key: []byte(registeredValue)}, withHeader("tea", []byte(registeredValue))}, "<nil>"},
		{[]NewRecord{valueRecord("tea")}, "record 1: the value has no schema ID, but" + subject},
		{[]NewRecord{valueRecord("")}, "record 1: the value has no schema ID, but" + subject},
		{[]NewRecord{valueRecord("\x00\x00")}, "record 1: the value is too short for a schema ID, but" + subject},
		{[]NewRecord{withHeader(registeredValue, nil)}, "<nil>"},
		{[]NewRecord{withHeader(registeredValue, []byte{})}, "record 1: the value has a malformed schema ID header, but" + subject},
		{[]NewRecord{{Key: []byte{}}}, "record 1: the key has no schema ID, but ns.s requires one of the subject ns.s-key"},
		{
			[]NewRecord{{}, withHeader(registeredValue, []byte(unregisteredValue))},
			"record 2: the value has the schema ID 2, but ns.s requires one that is registered under the subject ns.s-value",
		},
		{many, "record 1000: the value exceeds the limit of 1000 different schema IDs in one batch: " +
			"check the serializer, or send smaller batches"},
	}
	runWithRegistry(t, func(t *testing.T, tb *testBroker, _ *stubRegistry) {
		s := tb.shard(t, tb.meta.addStream(t, "t", "s", true, 1, func(topic *metadata.Topic) {
			topic.Overrides = map[string]string{kafkaconfig.KeySchemaValidation: "true", kafkaconfig.ValueSchemaValidation: "true"}
		}), 0)
		produce := func(codec recordbatch.Codec) func([]NewRecord) error {
			return func(records []NewRecord) error {
				_, err := s.Append(AppendInput{Records: batchOf(t, recordbatch.BuilderOptions{Codec: codec}, records...)})
				return err
			}
		}
		publish := func(mode PublishMode) func([]NewRecord) error {
			return func(records []NewRecord) error {
				return tb.publishWith(t, s, mode, func(p *Publication) {
					p.Batch.Release()
					batch := batchOf(t, recordbatch.BuilderOptions{}, records...)
					p.Batch, p.Records = tb.pool.Get(len(batch)), len(records)
					copy(p.Batch.Bytes(), batch)
				}).Err
			}
		}
		rejections, reason := int64(0), ""
		for name, write := range map[string]func([]NewRecord) error{
			"Kafka": produce(recordbatch.CodecNone), "compressed": produce(recordbatch.CodecSnappy),
			"on commit": publish(OnCommit), "on accept": publish(OnAccept), "fire and forget": publish(FireAndForget),
			"check": func(records []NewRecord) error { return tb.b.Schemas().Check(s.Topic(), records...) },
		} {
			for _, c := range cases {
				end := s.Bounds().End
				err := write(append([]NewRecord{valueRecord(registeredValue)}, c.records...))
				if fmt.Sprint(err) != c.want {
					t.Errorf("%s: got %v, want %s", name, err, c.want)
				}
				if stored := s.Bounds().End > end; stored != (err == nil && name != "check") {
					t.Errorf("%s: stored is %t after %v", name, stored, err)
				}
				if err != nil {
					wantKind(t, name, err, errcode.InvalidRecord)
					_, reason, _ = strings.Cut(err.Error(), ": ")
					rejections++
				}
			}
		}
		if got := tb.b.schemas.rejections.of(s.Topic().ID); got != (SchemaRejections{rejections, time.Now().UnixMilli(), reason}) {
			t.Errorf("got %+v, want %d rejections", got, rejections)
		}
		if got := tb.counter(t, "felix_topic_schema_rejections_total", "t", "ns.s"); got != float64(rejections) {
			t.Errorf("the metric is %v, want %d", got, rejections)
		}
		wantKind(t, "other topic", tb.b.Schemas().Check(tb.meta.addStream(t, "t", "other", true, 1), valueRecord("tea")), errcode.OK)
	})
}

func TestQueuedPublishIsValidatedBeforeItIsAcknowledged(t *testing.T) {
	runWithRegistry(t, func(t *testing.T, tb *testBroker, _ *stubRegistry) {
		s := tb.shard(t, tb.meta.addStream(t, "t", "s", true, 1, validatesValues), 0)
		if !tb.b.writes.scheduler.TryBegin(&s.queue) {
			t.Fatal("the shard is busy")
		}
		valid, invalid := tb.publish(t, s, OnAccept, registeredValue), tb.publish(t, s, OnAccept, "tea")
		tb.b.writes.scheduler.End(&s.queue)
		wantKind(t, "valid", (<-valid).Err, errcode.OK)
		wantKind(t, "invalid", (<-invalid).Err, errcode.InvalidRecord)
	})
}

func TestRetryOfStoredRecordsSucceedsWithoutValidation(t *testing.T) {
	unavailable := errcode.New(errcode.Overloaded, "unavailable")
	for want, registryErr := range map[errcode.Kind]error{errcode.InvalidRecord: nil, errcode.Overloaded: unavailable} {
		runWithRegistry(t, func(t *testing.T, tb *testBroker, registry *stubRegistry) {
			durable, ephemeral := tb.meta.addStream(t, "t", "d", true, 1), tb.meta.addStream(t, "t", "e", false, 1)
			s := tb.shard(t, durable, 0)
			produce := func(sequence int32) error {
				options := recordbatch.BuilderOptions{Producer: &recordbatch.Producer{ID: 7, BaseSequence: sequence}}
				_, err := s.Append(AppendInput{Records: batchOf(t, options, valueRecord(unregisteredValue))})
				return err
			}
			publish := func(topic *metadata.Topic, sequence uint64) error {
				done := newResultChan()
				p := tb.newPublication(t, tb.shard(t, topic, 0), OnCommit, done.complete, unregisteredValue)
				p.Producer, p.Sequence = producerID(testCaller, 1), sequence
				tb.b.Publish(p)
				return (<-done).Err
			}
			writeFirst := func() {
				t.Helper()
				if err := errors.Join(produce(0), publish(durable, 0), publish(ephemeral, 0)); err != nil {
					t.Error(err)
				}
			}
			const withID = unregisteredValue + "=1"
			writeFirst()
			tb.expectOutcomes(t, s, "new:2", withID)
			for _, id := range []ids.TopicID{durable.ID, ephemeral.ID} {
				tb.meta.changeTopic(t, id, validatesValues)
			}
			synctest.Wait()
			registry.err = registryErr

			writeFirst()
			tb.expectOutcomes(t, s, "repeat:2", withID)
			if got := tb.b.schemas.rejections.of(durable.ID).Count; got != 0 {
				t.Errorf("%d retries were counted as rejections", got)
			}
			wantKind(t, "Kafka", produce(1), want)
			wantKind(t, "durable", publish(durable, 1), want)
			wantKind(t, "ephemeral", publish(ephemeral, 1), want)
			tb.expectOutcomes(t, s, "repeat:2 "+want.String(), withID, unregisteredValue+"2=1")
			wantCount := map[errcode.Kind]int64{errcode.InvalidRecord: 3}[want]
			if got := tb.b.schemas.rejections.of(durable.ID).Count; got != wantCount || s.Bounds().End != 3 {
				t.Errorf("got %d rejections and %d records, want %d and 3", got, s.Bounds().End, wantCount)
			}
		})
	}
}

func TestRecordsWithIDsAreValidatedOneByOne(t *testing.T) {
	runWithRegistry(t, func(t *testing.T, tb *testBroker, _ *stubRegistry) {
		topic := tb.meta.addStream(t, "t", "s", true, 1)
		s := tb.shard(t, topic, 0)
		tb.expectOutcomes(t, s, "new:0 new:1", "old=1", unregisteredValue+"old=1")
		tb.meta.changeTopic(t, topic.ID, validatesValues)
		synctest.Wait()
		tb.expectOutcomes(t, s, "repeat:0 repeat:1 new:2", "old=1", unregisteredValue+"old=1", registeredValue+"a=1")

		p, done := tb.publishWithIDs(t, s, "old=1", registeredValue+"b=1", unregisteredValue+"c=1", registeredValue+"d=1")
		wantKind(t, "publish", (<-done).Err, errcode.OK)
		// The last one fails too, so that the sender's retry keeps the order.
		for i, want := range []string{"<nil>", "<nil>", "record 2: ", "record 2: "} {
			if got := fmt.Sprint(p.Outcomes[i].Err); !strings.HasPrefix(got, want) {
				t.Errorf("record %d: got %s, want %s", i, got, want)
			}
		}
		if got := tb.b.schemas.rejections.of(topic.ID).Count; got != 1 {
			t.Errorf("got %d rejections, want 1", got)
		}
	})
}

func TestWaitForTheRegistryBlocksNoOtherProducer(t *testing.T) {
	runWithRegistry(t, func(t *testing.T, tb *testBroker, registry *stubRegistry) {
		s := tb.shard(t, tb.meta.addStream(t, "t", "s", true, 1, validatesValues), 0)
		produce := func(value string) error {
			batch := batchOf(t, recordbatch.BuilderOptions{Codec: recordbatch.CodecSnappy}, valueRecord(value))
			_, err := s.Append(AppendInput{Records: batch})
			return err
		}
		registry.blocked = make(chan struct{})
		results := make(chan error)
		go func() { results <- produce(unregisteredValue) }()
		go func() { results <- (<-tb.publish(t, s, OnCommit, unregisteredValue)).Err }()
		synctest.Wait()
		wantKind(t, "Kafka", produce(registeredValue), errcode.OK)
		wantKind(t, "native", (<-tb.publish(t, s, OnCommit, registeredValue)).Err, errcode.OK)
		close(registry.blocked)
		for range 2 {
			wantKind(t, "blocked write", <-results, errcode.InvalidRecord)
		}
	})
}

func TestValidationFailsClosedWithoutARegistry(t *testing.T) {
	runWithFakeTime(t, log.SyncNone, func(t *testing.T, tb *testBroker) {
		s := tb.shard(t, tb.meta.addStream(t, "t", "s", true, 1, validatesValues), 0)
		wantKind(t, "publish", (<-tb.publish(t, s, OnCommit, registeredValue)).Err, errcode.Overloaded)
	})
}

func TestValidationConfigNeedsARegistryAndAKafkaName(t *testing.T) {
	const name = kafkaconfig.ValueSchemaValidation
	for _, off := range []bool{false, true} {
		f := newAdminFixture(t, func(o *Options) { o.SchemaRegistryOff = off })
		wantOn := map[bool]errcode.Kind{true: errcode.InvalidConfig}[off]
		topic := func(namespace, stream, value string) NewTopic {
			return NewTopic{
				Namespace: namespace, Stream: stream, Partitions: 1, ReplicationFactor: 1, Configs: map[string]string{name: value},
			}
		}
		created := f.b.Admin().CreateTopics(t.Context(), f.admin, []NewTopic{
			topic("default", "on", " TRUE"), topic("default", "off", "false"),
			topic("a.b", "unnamed", "true"), topic("a.b", "unnamed-off", "false"),
		}, false)
		for i, want := range []errcode.Kind{wantOn, errcode.OK, errcode.InvalidConfig, errcode.OK} {
			wantKind(t, fmt.Sprint("topic ", i), created[i].Err, want)
		}
		change := func(op kafkaconfig.ConfigOp, name string) error {
			return f.b.Admin().AlterTopicConfigs(t.Context(), f.admin, []ConfigChanges{{
				Topic:   TopicName{Namespace: "default", Stream: "off"},
				Changes: []kafkaconfig.ConfigChange{{Name: name, Op: op, Value: "true"}},
			}}, false)[0].Err
		}
		wantKind(t, "value", change(kafkaconfig.ConfigSet, name), wantOn)
		wantKind(t, "key", change(kafkaconfig.ConfigSet, kafkaconfig.KeySchemaValidation), wantOn)
		wantKind(t, "delete", change(kafkaconfig.ConfigDelete, name), errcode.OK)
		wantKind(t, "other config", change(kafkaconfig.ConfigSet, "preallocate"), errcode.OK)
		f.execute(t, metadata.CreateTopics{Topics: []metadata.NewTopic{metadata.SchemasTopic()}})
		wantKind(t, "with schemas from another node", change(kafkaconfig.ConfigSet, name), errcode.OK)
	}
}
