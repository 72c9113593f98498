package service

import (
	"testing"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
)

func TestSQSClientOfADeletedTenantFindsNoQueueOfItsSuccessor(t *testing.T) {
	b, topic := metadata.NewBuilder(metadata.NewImage(nil)), &metadata.Topic{
		ID: [16]byte{1}, Tenant: "acme", Namespace: "default", Name: "jobs",
	}
	b.PutTenant(metadata.Tenant{Name: "acme", Incarnation: 2})
	testutil.Must(t, b.PutTopic(topic))
	b.PutGroupConfig(&metadata.GroupConfig{
		Tenant: "acme", Topic: topic.ID, Group: metadata.SQSGroup, Values: map[string]string{metadata.SQSKey: "x"},
	})
	for incarnation, want := range map[uint64]bool{1: false, 2: true} {
		if q := lookup(b.Current(), &auth.Identity{Tenant: "acme", Incarnation: incarnation}, "jobs"); (q != nil) != want {
			t.Errorf("incarnation %d has found %v", incarnation, q)
		}
	}
}
