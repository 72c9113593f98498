package goclient

import (
	"errors"
	"testing"
	"time"

	"github.com/felixlog/felix/client"
)

func TestUnknownStreamAndWrongTenant(t *testing.T) {
	s := newNativeClient(t, shared)
	c := s.c
	_, err := c.Shards(timeoutContext(t), client.Stream{Name: "nowhere"})
	if !errors.Is(err, client.ErrNotFound) {
		t.Errorf("an unknown stream: %v", err)
	}
	_, err = client.Connect(timeoutContext(t), client.Config{
		Addrs: []string{shared.nodes[0].ListenerAddr("native")}, CAFile: shared.devFile("ca.pem"), Token: client.TokenFile(shared.devFile("token")), Tenant: "another",
	})
	if !errors.Is(err, client.ErrUnauthenticated) && !errors.Is(err, client.ErrForbidden) {
		t.Errorf("another tenant: %v", err)
	}
}

func TestInvalidRequestsAreRejected(t *testing.T) {
	s := newNativeClient(t, shared)
	c, ephemeral, log := s.c, stream(shared.createStream(t, streamConfig{ephemeral: true})), stream(shared.createStream(t, streamConfig{}))
	_, conditional := c.PublishIf(timeoutContext(t), ephemeral, 0, nil, []byte("v"))
	_, empty := c.PublishIf(timeoutContext(t), log, 0, nil)
	_, commit := c.Commit(timeoutContext(t), ephemeral, client.Commit{EntityKey: []byte("e"), Event: []byte("v")})
	_, read := c.Read(timeoutContext(t), ephemeral, 0, client.ReadOptions{})
	_, lookup := c.OffsetForTime(timeoutContext(t), ephemeral, 0, time.Now())
	for i, err := range []error{conditional, empty, commit, read, lookup} {
		if !errors.Is(err, client.ErrInvalidRequest) {
			t.Errorf("%d: %v", i, err)
		}
	}
}
