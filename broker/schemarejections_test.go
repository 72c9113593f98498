package broker

import (
	"fmt"
	"testing"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

func TestRejectionsOfDeletedTopicsAreForgotten(t *testing.T) {
	runWithRegistry(t, func(t *testing.T, tb *testBroker, _ *stubRegistry) {
		reject := func(topic *metadata.Topic) {
			wantKind(t, topic.Name, tb.b.Schemas().Check(topic, valueRecord("tea")), errcode.InvalidRecord)
		}
		kept := tb.meta.addStream(t, "t", "kept", true, 0, validatesValues)
		reject(kept)
		for i := range byte(20) {
			topic := tb.meta.addStream(t, "t", "brief", true, 0, validatesValues, func(topic *metadata.Topic) {
				topic.ID = ids.TopicID{3, i}
			})
			reject(topic)
			tb.meta.update(func(b *metadata.Builder) { b.DeleteTopic(topic) })
		}
		const metric = "felix_topic_schema_rejections_total"
		if got := fmt.Sprint(tb.counter(t, metric, "ns.kept"), tb.counter(t, metric, "ns.brief")); got != "1 0" {
			t.Errorf("the metrics are %s", got)
		}
		if n := len(tb.b.schemas.rejections.byTopic); n > 4 {
			t.Errorf("%d topics are remembered", n)
		}
	})
}
