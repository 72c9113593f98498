package devmode

import (
	"context"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
)

func TestDevelopmentTokensAreRenewed(t *testing.T) {
	dir := t.TempDir()
	files := Files{dir}
	var published []string
	synctest.Test(t, func(t *testing.T) {
		var ahead time.Duration // offset of the wall clock
		var mu sync.Mutex
		d := &Issuer{files: files, tenant: "default", now: func() time.Time {
			mu.Lock()
			defer mu.Unlock()
			return time.Now().Add(ahead)
		}}
		d.isPublished = func(key metadata.NewSigningKey) bool { return true }
		d.publish = func(_ context.Context, key metadata.NewSigningKey) error {
			published = append(published, key.ID)
			return nil
		}
		if err := d.Mint(t.Context()); err != nil {
			t.Fatal(err)
		}
		ends := func() time.Time {
			u, err := auth.ParseUnverified(strings.TrimSpace(testutil.ReadFile(t, files.Token())))
			if err != nil {
				t.Fatal(err)
			}
			return u.Expires
		}
		go d.Renew(t.Context(), zap.NewNop())
		first := ends()
		time.Sleep(TokenLifetime/2 - time.Second)
		synctest.Wait()
		if !ends().Equal(first) {
			t.Error("the token was renewed before half of its lifetime")
		}
		time.Sleep(renewCheckInterval)
		synctest.Wait()
		if got := ends(); got.Sub(first) != TokenLifetime/2 {
			t.Errorf("renewed token expires at %v, want half a lifetime after %v", got, first)
		}
		// A failed renewal is retried.
		if err := os.Rename(dir, dir+".away"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(TokenLifetime / 2)
		synctest.Wait()
		if err := os.Rename(dir+".away", dir); err != nil {
			t.Fatal(err)
		}
		second := ends()
		time.Sleep(renewCheckInterval + time.Second)
		synctest.Wait()
		if got := ends(); !got.After(second) {
			t.Error("the failed renewal was not retried")
		}
		// Simulate a suspended machine: the wall clock advances but timers do not.
		third := ends()
		mu.Lock()
		ahead = TokenLifetime
		mu.Unlock()
		time.Sleep(renewCheckInterval + time.Second)
		synctest.Wait()
		if got := ends(); got.Sub(third) < TokenLifetime {
			t.Errorf("after a suspend of %v the token still expires at %v", TokenLifetime, got)
		}
		if slices.ContainsFunc(published, func(id string) bool { return id != published[0] }) {
			t.Errorf("keys %v were published, want one", published)
		}
	})
}
