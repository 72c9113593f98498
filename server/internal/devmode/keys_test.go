package devmode

import (
	"context"
	"fmt"
	"testing"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/metadata"
)

func TestOnlyTheFirstProductionStartNamesTheRemainingUsers(t *testing.T) {
	imageWith := func(keys ...metadata.SigningKey) *metadata.Image {
		b := metadata.NewBuilder(metadata.NewImage(nil))
		b.PutTenant(metadata.Tenant{Name: "acme", Keys: keys, Issuers: []metadata.Issuer{{URL: "https://idp"}}})
		b.PutTenant(metadata.Tenant{Name: "unused"})
		b.PutUser(&metadata.User{Tenant: "acme", Name: "shopper"})
		return b.Build(1)
	}
	image := imageWith(metadata.SigningKey{ID: auth.DevelopmentKeyPrefix + "1", State: metadata.KeyPrevious})
	core, logs := observer.New(zap.WarnLevel)
	keyring := Keyring{
		Image: func() *metadata.Image { return image }, Logger: zap.New(core),
		Propose: func(context.Context, metadata.Command) (metadata.Result, error) {
			image = imageWith()
			return metadata.Result{}, nil
		},
	}
	for range 2 {
		if err := keyring.Revoke(t.Context(), Files{t.TempDir()}); err != nil {
			t.Fatal(err)
		}
	}
	const want = "map[issuers:[https://idp] tenant:acme user_count:1 users:[shopper]]"
	if got := logs.All(); len(got) != 1 || fmt.Sprint(got[0].ContextMap()) != want {
		t.Errorf("got %v, want one warning with %s", got, want)
	}
}
