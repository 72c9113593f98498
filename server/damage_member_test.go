package server

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
)

func TestMemberReplacesJournalOnlyIfPeersHaveItsRecords(t *testing.T) {
	testutil.SlowWithRace(t)
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		plan := planMembers(t, 3, 1)
		check := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		first := startMember(t, plan[0])
		produce(t, newKafkaClient(t, first.Addrs().Kafka), "orders", 10)
		check(first.Close(t.Context()))
		aside := filepath.Join(t.TempDir(), "journal")
		check(os.Rename(first.data.path("journal"), aside))
		expectStartError(t, plan[0], "the journal is missing")
		check(os.Rename(aside, first.data.path("journal")))

		startMember(t, plan[0])
		startMember(t, plan[1])
		third := startMember(t, plan[2])
		ref := metadata.TopicRef{Tenant: "default", Namespace: "default", Name: "orders"}
		_, err := third.seeder.Propose(t.Context(), metadata.UpdateStream{Stream: ref, ReplicationFactor: 3})
		check(err)
		awaitReplicas(t, third, 3)
		check(third.Close(t.Context()))
		files, err := filepath.Glob(third.data.path("journal/*.journal"))
		check(err)
		check(os.WriteFile(files[0], make([]byte, 100), 0o600))
		third = startMember(t, plan[2])
		awaitReplicas(t, third, 3)
		if kept, _ := filepath.Glob(third.data.path("quarantine/*/journal")); len(kept) != 1 {
			t.Errorf("the quarantine has journals %v, want one", kept)
		}
	})
}
