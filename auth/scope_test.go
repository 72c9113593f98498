package auth

import "testing"

func TestRestrictingToAStreamDoesNotAddItsOtherGroups(t *testing.T) {
	held, err := ParsePermissions([]string{"stream.subscribe:stream:t/n/s", "group.consume:group:t/n/s/mine"})
	if err != nil {
		t.Fatal(err)
	}
	g := NewGrants("t", Restrict(held, held[:1]))
	if !g.Allowed(StreamSubscribe, "t", "n", "s") || g.AllowedGroup(GroupConsume, "t", "n", "s", "other") {
		t.Errorf("got %v", g.Permissions())
	}
}
