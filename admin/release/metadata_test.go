package release

import (
	"fmt"
	"testing"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

func TestListsOnlyTheMetadataOfOneUser(t *testing.T) {
	b := metadata.NewBuilder(metadata.NewImage(nil))
	for i, o := range [][2]string{{"acme", "shop"}, {"acme", "billing"}, {"acme", ""}, {"other", "shop"}} {
		tenant, owner, name := o[0], o[1], fmt.Sprint("n", i)
		b.PutPolicy(metadata.Policy{Tenant: tenant, Subject: name, Object: "o", Action: "a", Owner: owner})
		topic := &metadata.Topic{ID: ids.TopicID{9, byte(i)}, Tenant: tenant, Namespace: "ns", Name: name, Owner: owner}
		if err := b.PutTopic(topic); err != nil {
			t.Fatal(err)
		}
	}
	var all items
	all.addMetadata(b.Build(1), "acme", "shop")
	const want = "[{stream use felixctl topic delete 1 [ns.n0]} {policy use felixctl rbac policy rm 1 [n0 o a]}]"
	if got := fmt.Sprint(all); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
