package auth

import "testing"

func TestShareConsumerNeedsReadOnTheTopicAndTheGroup(t *testing.T) {
	for _, tt := range []struct {
		want  bool
		rules []string
	}{
		{true, []string{"stream.subscribe on stream:t/n/s", "kafka.read on kafka-group:t/g"}},
		{false, []string{"stream.subscribe on stream:t/n/s", "group.consume on group:t/n/s/g"}},
		{false, []string{"stream.subscribe on stream:t/n/s", "stream.manage on stream:t/n/s"}},
	} {
		g := grantsOf(t, tt.rules...)
		if got := g.MayConsumeQueue(ShareProtocol, "t", "n", "s", "g"); got != tt.want {
			t.Errorf("%q: got %t, want %t", tt.rules, got, tt.want)
		}
		if !g.MayConsumeQueue(FelixProtocol, "t", "n", "s", "g") {
			t.Errorf("%q: a native worker is denied", tt.rules)
		}
	}
}
