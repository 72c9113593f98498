package client

import (
	"errors"
	"maps"
	"testing"
)

var testPosition = savedPosition{
	Scope: "topic orders", Shards: map[uint32]shardPosition{0: {Next: 7, History: "h", ID: "id"}, 3: {Next: NoOffset}},
}

func TestEveryDamageToAPositionIsAnError(t *testing.T) {
	good := testPosition.encode()
	if got, err := (good + "\n").decode(testPosition.Scope); err != nil || !maps.Equal(got, testPosition.Shards) {
		t.Fatalf("got %v, %v", got, err)
	}
	for i := 1; i < len(good); i++ {
		changed := []byte(good)
		changed[i] ^= 1
		for _, damaged := range []Position{good[:i], good[i:], Position(changed)} {
			if _, err := damaged.decode(testPosition.Scope); !errors.Is(err, ErrInvalidPosition) {
				t.Fatalf("%s: got %v", damaged, err)
			}
		}
	}
}

func FuzzDecodePosition(f *testing.F) {
	f.Add(string(testPosition.encode()))
	f.Fuzz(func(t *testing.T, text string) {
		shards, err := Position(text).decode(testPosition.Scope)
		if text != "" && (err == nil) != (len(shards) > 0) {
			t.Errorf("got %v, %v", shards, err)
		}
	})
}
