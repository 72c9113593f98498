package groups

import (
	"reflect"
	"testing"

	"github.com/felixlog/felix/groups/share"
	"github.com/felixlog/felix/internal/ids"
)

func FuzzParseShareValue(f *testing.F) {
	f.Add(encodeShareHeader(share.Header{Epoch: 2, Used: []ids.TopicID{topicA}, Deleting: []ids.TopicID{topicA}}))
	f.Add(encodeShareMember(&share.Profile{RackID: "r", ClientID: "c", Topics: []string{"a"}, Epoch: 2}))
	f.Fuzz(func(t *testing.T, b []byte) {
		if h, err := parseShareHeader(b); err == nil {
			if again, err := parseShareHeader(encodeShareHeader(h)); err != nil || !reflect.DeepEqual(h, again) {
				t.Fatalf("%+v became %+v, %v", h, again, err)
			}
		}
		if m, err := parseShareMember("m", b); err == nil {
			if again, err := parseShareMember("m", encodeShareMember(&m)); err != nil || !reflect.DeepEqual(m, again) {
				t.Fatalf("%+v became %+v, %v", m, again, err)
			}
		}
	})
}
