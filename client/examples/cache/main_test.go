package main

import (
	"net/http"
	"testing"
	"time"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/server/servertest"
)

func TestAllow(t *testing.T) {
	s := servertest.Start(t)
	s.CallAPI(http.MethodPost, "/v1/tenants/default/namespaces/default/caches", map[string]any{"cache": "c"})
	c, err := client.Connect(t.Context(), s.ClientConfig())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	for i := range limit + 2 {
		if ok, err := allow(t.Context(), c.Cache("c"), "carl", time.Unix(0, 0)); ok != (i < limit) || err != nil {
			t.Errorf("request %d: got %v, %v", i, ok, err)
		}
	}
}
