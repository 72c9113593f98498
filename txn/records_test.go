package txn

import (
	"testing"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
)

func TestRecordFormats(t *testing.T) {
	k := Key{Tenant: "tenant", Incarnation: 11, ID: "id"}
	states := map[string]State{
		"empty": Empty, "ongoing": Ongoing, "prepare-commit": PrepareCommit, "prepare-abort": PrepareAbort,
		"complete-commit": CompleteCommit, "complete-abort": CompleteAbort,
	}
	for name, state := range states {
		want := Transaction{
			Status: Status{
				State: state, Producer: Producer{ID: 12, Epoch: 13}, Previous: Producer{ID: 14, Epoch: 15},
				Marker: Producer{ID: 16, Epoch: 17}, Bumped: true, TimeoutMs: 18, StartedAt: 19, UpdatedAt: 20,
			},
			Partitions: []ids.ShardID{{Topic: ids.TopicID{21, 15: 22}, Partition: 23}},
		}
		if state == Ongoing {
			want.User = "user" // version 2
		}
		key, value := testutil.RecordFixture(t, name, encodeKey(k), encodeValue(&want))
		gotKey, err := parseKey(key)
		testutil.ExpectDecoded(t, k, gotKey, err)
		got, err := parseValue(value)
		testutil.ExpectDecoded(t, want, got, err)
	}
	if _, err := parseValue(encodeValue(&Transaction{Status: Status{State: State(len(states))}})); err == nil {
		t.Errorf("state %d has no fixture", len(states))
	}
}

func TestLaterFormatIsNotDamage(t *testing.T) {
	_, err := parseKey([]byte{99})
	testutil.ExpectNewerFormat(t, err)
	_, err = parseValue([]byte{99})
	testutil.ExpectNewerFormat(t, err)
	_, err = parseValue(encodeValue(&Transaction{Status: Status{State: 99}}))
	testutil.ExpectNewerFormat(t, err)
}
