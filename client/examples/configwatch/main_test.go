package main

import (
	"context"
	"errors"
	"net/http"
	"testing"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/server/servertest"
)

func TestWatch(t *testing.T) {
	s := servertest.Start(t)
	s.CallAPI(http.MethodPost, "/v1/tenants/default/namespaces/default/caches", map[string]any{"cache": "c"})
	c, err := client.Connect(t.Context(), s.ClientConfig())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	ctx, stop := context.WithCancelCause(t.Context())
	defer stop(nil)
	err = watch(ctx, c.Cache("c"), func(settings map[string]string) {
		if settings["shop/theme"] == "dark" {
			stop(nil)
		} else if err := c.Cache("c").Put(ctx, "shop/theme", []byte("dark"), 0); err != nil {
			stop(err)
		}
	})
	if !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
}
