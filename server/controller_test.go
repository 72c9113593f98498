package server

import (
	"errors"
	"net/http"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/metadata"
)

// A tenant recreated under the same name inherits no connections, tokens, groups or committed offsets, even after a
// restart.
func TestRecreatedTenantInheritsNothing(t *testing.T) {
	dir := t.TempDir()
	settings := []string{
		"FELIX_KAFKA_TLS=false", "FELIX_KAFKA_SASL_PLAIN_USERS=static:secret",
		"FELIX_CONTROLPLANE_BIND=127.0.0.1:0",
	}
	n := startTestNode(t, dir, settings...)
	old := createTenant(t, n, "acme", 1)
	connect := func(token string) *kgo.Client {
		return newKafkaClient(t, n.Addrs().Kafka, kgo.SASL(plain.Auth{User: "acme", Pass: token}.AsMechanism()),
			kgo.RetryTimeout(testTimeout))
	}
	rights := "tenant.manage:tenant:acme"
	token := mintToken(t, old, auth.Claims{Tenant: "acme"}, rights)
	previous := connect(token)
	produce(t, previous, "orders", 3)
	var offsets kadm.Offsets
	offsets.AddOffset("orders", 0, 2, -1)
	if err := kadm.NewClient(previous).CommitAllOffsets(t.Context(), "g", offsets); err != nil {
		t.Fatal(err)
	}

	if _, err := n.seeder.Propose(t.Context(), metadata.DeleteTenant{Name: "acme"}); err != nil {
		t.Fatal(err)
	}
	fresh := createTenant(t, n, "acme", 2)
	// The first attempts may hit connections that are being closed.
	for err := error(nil); !errors.Is(err, kerr.SaslAuthenticationFailed); {
		if err = previous.Ping(t.Context()); err == nil {
			t.Fatal("a client of the deleted tenant reconnected")
		}
	}
	api := mintToken(t, old, auth.Claims{Tenant: "acme", Audience: auth.AudienceControlPlane}, rights)
	if status, _ := apiCall(t, http.MethodGet, "http://"+n.Addrs().API+"/v1/tenants/acme/signing-keys", "",
		"Authorization", "Bearer "+api); status != http.StatusUnauthorized {
		t.Errorf("the old tenant's token for the API: status %d", status)
	}
	for range 2 {
		now := connect(mintToken(t, fresh, auth.Claims{Tenant: "acme"}, rights))
		produce(t, now, "orders", 1)
		adm := kadm.NewClient(now)
		if groups, err := adm.ListGroups(t.Context()); err != nil || len(groups) != 0 {
			t.Errorf("the new tenant has groups %v, %v", groups.Groups(), err)
		}
		if got, err := adm.FetchOffsets(t.Context(), "g"); err != nil || len(got) != 0 {
			t.Errorf("the new tenant has committed %v, %v", got, err)
		}
		now.Close()
		if err := n.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		n = startTestNode(t, dir, settings...)
	}
}
