package api

import (
	"context"
	"testing"

	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/metadata"
)

func TestAdministratorsCannotRaiseTheirOwnQuota(t *testing.T) {
	const tenant, namespace = "/v1/tenants/acme/quota", "/v1/tenants/acme/namespaces/ns/quota"
	r := newFixture(t)
	r.expect(204, "PATCH", tenant, r.operatorToken(), `{"storage_bytes":1}`)
	r.expect(400, "PATCH", tenant, r.operatorToken(), `{"storage_bytes":-1}`)
	r.expect(403, "PATCH", tenant, r.adminToken(acme), `{"storage_bytes":2}`)
	r.expect(403, "DELETE", tenant, r.adminToken(acme), "")
	r.expect(204, "PATCH", namespace, r.adminToken(acme), `{"storage_bytes":2}`)
	r.expect(403, "PATCH", namespace, r.token(acme, permNS), `{"storage_bytes":3}`)
	r.expect(403, "DELETE", namespace, r.token(acme, permNS), "")
}

// unfinalizedController executes commands as a cluster at metadata version 1 does, and discards their changes.
type unfinalizedController struct{ Controller }

func (c unfinalizedController) Propose(_ context.Context, cmd metadata.Command) (metadata.Result, error) {
	b := metadata.NewBuilder(c.Image())
	b.SetMetadataVersion(metadata.MetadataV1)
	_, res := controller.Execute(b.Build(c.Image().Version()), cmd)
	return res, nil
}

func TestQuotasRequireFinalizedUpgrade(t *testing.T) {
	r := newFixture(t, func(o *Options) { o.Controller = unfinalizedController{o.Controller} })
	for _, path := range []string{"/v1/tenants/acme/quota", "/v1/tenants/acme/namespaces/ns/quota"} {
		r.expect(409, "PATCH", path, r.operatorToken(), `{"storage_bytes":1}`)
		r.expect(409, "DELETE", path, r.operatorToken(), "")
	}
}
