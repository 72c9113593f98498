package metadata

import (
	"testing"

	"github.com/felixlog/felix/metadata/kafkaconfig"
)

func TestUnknownGroupConfigCanOnlyBeDeleted(t *testing.T) {
	for op, want := range map[kafkaconfig.ConfigOp]bool{kafkaconfig.ConfigDelete: true, kafkaconfig.ConfigSet: false} {
		err := new(GroupConfig).change(kafkaconfig.ConfigChange{Name: "streams.num.warmup.replicas", Op: op, Value: "1"})
		if (err == nil) != want {
			t.Errorf("operation %d: got %v, want success %t", op, err, want)
		}
	}
}

func TestStreamsConfigsNeedVersion4AndValidValues(t *testing.T) {
	for _, tc := range []struct {
		name, value string
		valid       bool
	}{
		{streamsStandbys, "2", true},
		{streamsStandbys, "3", false},
		{disconnectDetection, "false", true},
		{StreamsInitialDelayMs, "0", true},
		{streamsHeartbeatMs, "44999", true},
		{streamsHeartbeatMs, "45000", false},
		{"streams.assignor.name", "other", false},
		{"streams.rack.aware.assignment.tags", "zone", false},
	} {
		for _, version := range []MetadataVersion{MetadataV3, MetadataV4} {
			b := NewBuilder(NewImage(nil))
			b.SetMetadataVersion(version)
			changes := []kafkaconfig.ConfigChange{{Name: tc.name, Op: kafkaconfig.ConfigSet, Value: tc.value}}
			c, err := SetGroupConfig{Tenant: "t", Group: "g", Changes: changes}.Resolve(b.Current())
			if (err == nil) != (tc.valid && version == MetadataV4) || err == nil && c.Streams(1) == new(GroupConfig).Streams(1) {
				t.Errorf("%s=%s in version %d: got %v, %v", tc.name, tc.value, version, c, err)
			}
		}
	}
}

func TestQueueConfigIsSeparateAndEndsWithItsTopic(t *testing.T) {
	b, topic := NewBuilder(NewImage(nil)), &Topic{ID: [16]byte{1}, Tenant: "t", Namespace: "n", Name: "jobs"}
	if err := b.PutTopic(topic); err != nil {
		t.Fatal(err)
	}
	for name, id := range map[string][16]byte{ShareDeliveryLimit: {}, QueueMaxInFlight: topic.ID} {
		changes := []kafkaconfig.ConfigChange{{Name: name, Op: kafkaconfig.ConfigSet, Value: "7"}}
		c, err := SetGroupConfig{Tenant: "t", Group: "g", Topic: id, Changes: changes}.Resolve(b.Current())
		if err != nil {
			t.Fatal(err)
		}
		b.PutGroupConfig(c)
	}
	if got := QueueConfig(b.Current(), topic, "g").QueueSettings(); got != (QueueSettings{MaxInFlight: 7}) {
		t.Errorf("the queue has %+v", got)
	}
	b.DeleteTopic(topic)
	if m := b.Current(); QueueConfig(m, topic, "g").IsSet() || m.GroupConfig("t", "g").QueueSettings().MaxAttempts != 7 {
		t.Error("deleting the topic must delete only the queue's config")
	}
}

func FuzzShareStart(f *testing.F) {
	valid := map[string]float64{"latest": 0, "by_duration:PT1H": 3600, "by_duration:P1DT1M0.5S": 86460.5}
	for value := range valid {
		f.Add(value)
	}
	f.Add("by_duration:P9999DT99999H9999999M999999999S")
	f.Fuzz(func(t *testing.T, value string) {
		start, err := parseShareStart(value)
		if want, ok := valid[value]; start.MaxAge < 0 || ok && (err != nil || start.MaxAge.Seconds() != want) {
			t.Errorf("%q: got %v, %v", value, start, err)
		}
	})
}
