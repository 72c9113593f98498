package goclient

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"

	"github.com/felixlog/felix/client"
)

func TestConditionalPublishHasOneWinner(t *testing.T) {
	s := newNativeClient(t, shared)
	name := shared.createStream(t, streamConfig{})
	c := s.c
	const writers, rounds = 4, 25
	for round := range int64(rounds) {
		var wg sync.WaitGroup
		won := make([]bool, writers)
		for i := range writers {
			wg.Go(func() {
				ack, err := c.PublishIf(timeoutContext(t), stream(name), round, nil, []byte(fmt.Sprint(round)))
				var mismatch *client.OffsetMismatchError
				switch {
				case err == nil && ack.Offset == round:
					won[i] = true
				case errors.As(err, &mismatch) && mismatch.Tail == round+1:
				default:
					t.Errorf("round %d: %+v, %v", round, ack, err)
				}
			})
		}
		wg.Wait()
		if n := len(slices.DeleteFunc(won, func(w bool) bool { return !w })); n != 1 {
			t.Fatalf("round %d: %d writers succeeded", round, n)
		}
	}
	wantSequence(t, readN(s.subscribe(t, name, 0, fromEarliest), rounds), 0)
}

func TestCommitUpdatesStateAtomically(t *testing.T) {
	s := newNativeClient(t, shared)
	name := shared.createStream(t, streamConfig{})
	c := s.c
	entity := []byte("e")
	ack, err := c.Commit(timeoutContext(t), stream(name), client.Commit{EntityKey: entity, Event: []byte("0"), Changes: []client.Change{{Key: "k", Value: []byte("v")}}})
	must(t, err)
	state, err := c.State(timeoutContext(t), stream(name), entity, "k")
	if err != nil || string(state.Value) != "v" || state.Version != ack.Offset || state.AsOf < ack.Offset {
		t.Errorf("got %+v, %v", state, err)
	}
	s.publish(t, name, nil, "1")
	expected := ack.Offset + 1
	_, err = c.Commit(timeoutContext(t), stream(name), client.Commit{
		EntityKey: entity, Event: []byte("never"), Changes: []client.Change{{Key: "k", Value: []byte("w")}}, Expected: &expected,
	})
	var mismatch *client.OffsetMismatchError
	if !errors.As(err, &mismatch) || mismatch.Tail != expected+1 {
		t.Errorf("got %v", err)
	}
	if state, err := c.State(timeoutContext(t), stream(name), entity, "k"); err != nil || string(state.Value) != "v" {
		t.Errorf("got %+v, %v", state, err)
	}
	wantSequence(t, readN(s.subscribe(t, name, 0, fromEarliest), 2), 0)
}
