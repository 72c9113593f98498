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

func TestQueueActionNeedsItsWholeRoleInTheQueuesTenant(t *testing.T) {
	const publish, read, describe = "stream.publish:stream:t/ns/s", "kafka.read:kafka-topic:t/ns.s", "kafka.describe:kafka-group:t/g"
	for _, tt := range []struct {
		action      QueueAction
		permissions []string
	}{{PublishToQueue, []string{publish}}, {SizeQueue, []string{publish}}, {WatchQueue, []string{read, describe}}} {
		allowed := func(tenant string, permissions ...string) bool {
			list, err := ParsePermissions(permissions)
			if err != nil {
				t.Fatal(err)
			}
			queue := Object{Tenant: tenant, Namespace: "ns", Name: "s", Leaf: "g"}
			return NewGrants("t", Expand(list)).CheckQueue(tt.action, queue) == nil
		}
		if !allowed("t", tt.permissions...) || allowed("other", tt.permissions...) || allowed("t", tt.permissions[1:]...) {
			t.Errorf("%+v is misjudged", tt)
		}
	}
}
