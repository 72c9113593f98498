package controller

import (
	"strings"
	"testing"

	"github.com/felixlog/felix/controller/internal/metadatapb"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/metadata/kafkaconfig"
)

func TestMetadataVersionRisesOnlyToASupportedOne(t *testing.T) {
	s := newState(metadata.NewImage(nil))
	for _, step := range []struct {
		cmd  metadata.Command
		want errcode.Kind
	}{
		{metadata.FinalizeMetadataVersion{Version: metadata.MetadataLatest + 1}, errcode.InvalidRequest},
		{metadata.FinalizeMetadataVersion{Version: metadata.MetadataLatest}, errcode.OK},
		{metadata.FinalizeMetadataVersion{Version: metadata.MetadataNone}, errcode.InvalidRequest},
	} {
		if err := s.applyNext(step.cmd).Err; errcode.Of(err) != step.want {
			t.Errorf("%#v: got %v, want %v", step.cmd, err, step.want)
		}
	}
	b := metadata.NewBuilder(s.image)
	b.SetMetadataVersion(metadata.MetadataLatest + 1)
	if applyRegisterNode(b, metadata.RegisterNode{ID: "old", MaxMetadataVersion: metadata.MetadataLatest}).Err == nil {
		t.Error("a node registered without supporting the finalized version")
	}
}

// newStateAt is like newTestState, with the topic "old", at an earlier metadata version.
func newStateAt(t *testing.T, v metadata.MetadataVersion) *state {
	t.Helper()
	s := newTestState(t)
	s.applyNext(createWithOverrides("old", nil))
	b := metadata.NewBuilder(s.image)
	b.SetMetadataVersion(v)
	return newState(b.Build(s.image.Version()))
}

func createWithOverrides(name string, overrides map[string]string) metadata.Command {
	return metadata.CreateTopics{Topics: []metadata.NewTopic{{
		ID: topicID(int(name[0])), Tenant: "default", Namespace: "default", Name: name, Partitions: 1, ReplicationFactor: 1,
		Durable: true, Overrides: overrides,
	}}}
}

func firstError(res metadata.Result) error {
	if res.Err == nil && len(res.Items) > 0 {
		return res.Items[0].Err
	}
	return res.Err
}

// pretendConfigIsNew makes a topic config require metadata version 4, which no real one does. The test must not be
// parallel.
func pretendConfigIsNew(t *testing.T, name string) {
	def := kafkaconfig.TopicConfigByName(name)
	def.Since = uint32(metadata.MetadataV4)
	t.Cleanup(func() { def.Since = 0 })
}

func TestNewConfigsAreRejectedUntilTheirVersionIsFinalized(t *testing.T) {
	for _, name := range []string{kafkaconfig.RetentionJobsBytes, kafkaconfig.IDWindowMs} {
		pretendConfigIsNew(t, name)
		synonym := kafkaconfig.TopicConfigByName(name).Synonyms[0].Name
		for _, cmd := range []metadata.Command{
			createWithOverrides("new", map[string]string{name: "5"}),
			metadata.SetTopicConfigs{Topics: []metadata.TopicConfigChange{{
				Topic:   metadata.TopicRef{Tenant: "default", Namespace: "default", Name: "old"},
				Changes: []kafkaconfig.ConfigChange{{Name: name, Value: "5"}},
			}}},
			metadata.SetTopicDefaults{Changes: []kafkaconfig.ConfigChange{{Name: synonym, Value: "5"}}},
		} {
			s := newStateAt(t, metadata.MetadataV3)
			err := firstError(s.applyNext(cmd))
			if err == nil || !strings.Contains(err.Error(), "felixctl features finalize metadata_v4") {
				t.Errorf("%T with %s: got %v, want an error that names the command", cmd, name, err)
			}
			s.applyNext(metadata.FinalizeMetadataVersion{Version: metadata.MetadataV4})
			if err := firstError(s.applyNext(cmd)); err != nil {
				t.Errorf("%T with %s after finalizing: %v", cmd, name, err)
			}
		}
	}
}

func TestRejectionByAnOlderLeaderNamesTheCommand(t *testing.T) {
	pretendConfigIsNew(t, kafkaconfig.RetentionJobsBytes)
	c := new(Controller)
	c.image.Store(newStateAt(t, metadata.MetadataV3).image)
	res := metadata.Result{Items: []metadata.ItemResult{{Err: errcode.New(errcode.InvalidConfig, "unknown topic config")}}}
	c.explainRejections(createWithOverrides("new", map[string]string{kafkaconfig.RetentionJobsBytes: "5"}), &res)
	if !metadata.IsNotFinalized(res.Items[0].Err) {
		t.Errorf("got %v, want the error of the version check", res.Items[0].Err)
	}
}

func TestChangeAboveTheFinalizedVersionIsNotLogged(t *testing.T) {
	pretendConfigIsNew(t, kafkaconfig.RetentionJobsBytes)
	from := newStateAt(t, metadata.MetadataV3).image
	for name, change := range map[string]func(*metadata.Builder) error{
		"topic config": func(b *metadata.Builder) error {
			topic := from.Topic("default", "default", "old").Clone()
			topic.Overrides = map[string]string{kafkaconfig.RetentionJobsBytes: "5"}
			return b.PutTopic(topic)
		},
		"topic default": func(b *metadata.Builder) error {
			return b.SetTopicDefaults(map[string]string{kafkaconfig.RetentionJobsBytes: "5"})
		},
	} {
		b := metadata.NewBuilder(from)
		if err := change(b); err != nil {
			t.Fatal(err)
		}
		if _, err := encodeEntry(from, b.Build(from.Version()+1)); !metadata.IsNotFinalized(err) {
			t.Errorf("%s: got %v, want the error of the version check", name, err)
		}
	}
	field := &metadatapb.Delta{MetadataVersion: 3, ShelfPeriods: []*metadatapb.ShelfPeriod{{ToMs: 1}}}
	if err := checkVersion(field); !metadata.IsNotFinalized(err) {
		t.Errorf("a field of version 4: got %v, want the error of the version check", err)
	}
	field.MetadataVersion = 4
	if err := checkVersion(field); err != nil {
		t.Errorf("a field of version 4 after finalizing: %v", err)
	}
	// The owner has a field number of version 1.
	nested := &metadatapb.Delta{Caches: []*metadatapb.Cache{{}, {Owner: "a"}}}
	if checkFields(nested.ProtoReflect(), metadata.MetadataNone) == nil || checkFields(nested.ProtoReflect(), 1) != nil {
		t.Error("a nested field was not compared with the finalized version")
	}
}

func TestVersionIsNotFinalizedWhileANodeIsDown(t *testing.T) {
	s := newStateAt(t, metadata.MetadataV3)
	s.applyNext(metadata.StopNode{Broker: 2, Incarnation: 1, Surrender: true})
	err := s.applyNext(metadata.FinalizeMetadataVersion{Version: metadata.MetadataV4}).Err
	if err == nil || !strings.Contains(err.Error(), "node b is down") {
		t.Errorf("got %v, want an error that names the node", err)
	}
}
