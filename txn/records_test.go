package txn

import (
	"errors"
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

func TestMalformedKeyIsRejected(t *testing.T) {
	valid := encodeKey(Key{Tenant: "t"})
	for name, c := range map[string]struct {
		key  []byte
		want error
	}{
		"valid":                 {valid, nil},
		"empty":                 {nil, errBadRecord},
		"version 0":             {append([]byte{0}, valid[1:]...), errBadRecord},
		"truncated incarnation": {valid[:keyPrefixBytes-1], errBadRecord},
		"no zero byte":          {valid[:len(valid)-1], errBadRecord},
	} {
		if _, err := parseKey(c.key); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
	}
}

func TestMalformedValueIsRejected(t *testing.T) {
	valid := encodeValue(&Transaction{Partitions: partitions, User: "user"})
	afterUser := valid[userPrefixBytes+len("user"):]
	for name, c := range map[string]struct {
		value []byte
		want  error
	}{
		"valid":                 {valid, nil},
		"empty":                 {[]byte{}, errBadRecord},
		"version 0":             {append([]byte{0}, valid[1:]...), errBadRecord},
		"version 3":             {append([]byte{3}, valid[1:]...), errUnknownRecord},
		"truncated user length": {valid[:userPrefixBytes-1], errBadRecord},
		"empty user":            {append([]byte{userVersion, 0, 0, 0, 0}, afterUser...), errBadRecord},
		"truncated user":        {valid[:userPrefixBytes+1], errBadRecord},
		"truncated status":      {valid[:len(valid)-len(afterUser)+partitionBytes], errBadRecord},
		"truncated partition":   {valid[:len(valid)-1], errBadRecord},
	} {
		if _, err := parseValue(c.value); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
	}
}
