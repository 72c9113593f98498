package api

import (
	"context"
	"testing"

	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// leaderlessController fails every read barrier. Of its members, only node-2 can be removed.
type leaderlessController struct{ Controller }

func (leaderlessController) Sync(context.Context) error { return controller.ErrNotController }

func (leaderlessController) RemoveMember(_ context.Context, id ids.NodeID) error {
	if id != "node-2" {
		return metadata.Conflictf(metadata.ConflictNodeLive, "running")
	}
	return nil
}

func TestOnlyTenantRoutesNeedTheReadBarrier(t *testing.T) {
	r := newFixture(t, func(o *Options) { o.Controller = leaderlessController{o.Controller} })
	operator := r.operatorToken()
	for i := range apiRoutes {
		if rt := &apiRoutes[i]; rt.method == "GET" && rt.responses != nil && rt.needsSync() {
			e := endpoints["GET "+rt.path]
			path, _ := e.expand(rt.path, stagedKey.ID, false)
			r.expect(503, "GET", path, r.tokenFor(rt), "")
		}
	}
	r.expect(200, "GET", "/v1/controllers", operator, "")
	r.expect(409, "DELETE", "/v1/controllers/node-1", operator, "")
	r.expect(204, "DELETE", "/v1/controllers/node-2", operator, "")
}
