package kafkaproto

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/metadata"
)

func TestResponseWithOverlongFieldClosesOnlyItsConnection(t *testing.T) {
	h := newHarness(t, nil)
	h.backend.update(func(b *metadata.Builder) {
		b.PutNode(metadata.Node{ID: "long", Broker: 9, Live: true, KafkaHost: "h", Rack: strings.Repeat("r", 1<<15)})
	})
	other := h.dial()
	for _, version := range []int16{8, 9} { // the last with int16 lengths, and the first with varints
		c := h.dial()
		c.send(newMetadataRequest(version))
		c.wantClosed()
		other.roundTrip(kmsg.NewPtrApiVersionsRequest())
	}
}
