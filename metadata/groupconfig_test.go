package metadata

import (
	"testing"

	"github.com/felixlog/felix/metadata/kafkaconfig"
)

func TestUnknownGroupConfigCanOnlyBeDeleted(t *testing.T) {
	for op, want := range map[kafkaconfig.ConfigOp]bool{kafkaconfig.ConfigDelete: true, kafkaconfig.ConfigSet: false} {
		err := new(GroupConfig).change(kafkaconfig.ConfigChange{Name: "streams.num.standby.replicas", Op: op, Value: "1"})
		if (err == nil) != want {
			t.Errorf("operation %d: got %v, want success %t", op, err, want)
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
